// The dialogs that close and correct a statement.

import { path } from '../lib/api.js';
import { h } from '../lib/dom.js';
import * as format from '../lib/format.js';
import { may } from '../lib/session.js';
import { WHOLE_NUMBER, askForChange, field, toast } from '../ui/dialog.js';
import { rowButton } from '../ui/parts.js';

/** @import { Statement } from '../lib/types.js' */

/** @type {[string, string][]} */
const PART_OPTIONS = ['overage', 'included', 'credits', 'grace'].map((part) => [part, format.label(part)]);

/**
 * The buttons that the user's role has for a statement.
 * @param {() => void} refresh
 * @returns {import('../ui/statements.js').Changes}
 */
export const statementChanges = (refresh) => (statement, object) => may('statements') && [
  rowButton('Correct', object, () => correctStatement(statement, refresh)),
  statement.status === 'draft' && rowButton('Close', object, () => closeStatement(statement, refresh), 'bad'),
];

/** @type {(statement: Statement, refresh: () => void) => void} */
function closeStatement({ license, period, end_ms: end, time_zone: zone }, refresh) {
  askForChange({
    title: `Close statement ${period} of ${license}`,
    about: `The statement becomes final, and this cannot be undone. The end of its period is ${format.dateTime(end, zone)} (${zone}). `
      + 'Any further usage of the period is billed with the next statement.',
    verb: 'Close statement',
    destructive: true,
    request: () => ({ path: path`/licenses/${license}/statements/${period}/close` }),
    done: () => toast('The statement was closed.'),
    refresh,
  });
}

/** @type {(statement: Statement, refresh: () => void) => void} */
function correctStatement({ license, period, status, meters }, refresh) {
  const where = status === 'draft' ? 'The correction is billed with this statement.' : 'This statement is closed, so the next open one bills the correction.';
  askForChange({
    title: `Correct statement ${period} of ${license}`,
    about: `${where} Quotas and credit balances stay as they are.`,
    fields: [
      field('Units', 'units', { ...WHOLE_NUMBER, min: -WHOLE_NUMBER.max, required: true, hint: 'A negative number takes units off.' }),
      h('div.pair', {},
        field('Meter', 'meter', { value: meters[0]?.meter ?? 'requests', required: true }),
        field('Part', 'part', { options: PART_OPTIONS })),
    ],
    verb: 'Add correction',
    request: ({ units, meter, part }) => ({
      path: path`/licenses/${license}/statements/${period}/adjustments`,
      body: { meter, part, units: Number(units) },
    }),
    done: () => toast('The correction was added.'),
    refresh,
  });
}
