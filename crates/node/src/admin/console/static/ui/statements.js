// Lists of statements, and the dialog that shows one.

import { saveStatements } from '../lib/csv.js';
import { h } from '../lib/dom.js';
import * as format from '../lib/format.js';
import { openDialog } from './dialog.js';
import { badge, button, card, code, empty, facts, muted, notice, rowButton, table, twoLines } from './parts.js';

/** @import { Content, View } from '../lib/dom.js' */
/** @import { Statement, UsageParts } from '../lib/types.js' */
/** @typedef {(statement: Statement, object: string) => (View | false)[] | false} Changes The buttons that change a statement. `object` names it for a screen reader. */

export const PARTS = /** @type {const} */ (['included', 'credits', 'grace', 'overage', 'units']);

/** The columns of a table of usage. */
export const PART_COLUMNS = PARTS.map((part) => ({
  title: part === 'units' ? 'Total' : format.label(part),
  class: /** @type {const} */ ('number'),
  cell: (/** @type {UsageParts} */ line) => format.number(line[part]),
}));

/** @param {Statement} statement */
const dates = ({ start_ms: start, end_ms: end, time_zone: zone }) => `${format.day(start, zone)} – ${format.date(end - 1, zone)}`;

/** @param {Statement} statement */
const statusBadge = ({ status }) => badge(format.label(status), status === 'closed' ? 'good' : 'neutral');

/**
 * One line for each meter, with the statement's adjustments added.
 * @param {Statement} statement
 * @param {'units' | 'overage'} part
 */
function totals(statement, part) {
  /** @type {Map<string, number>} */
  const sums = new Map();
  for (const line of [...statement.meters, ...statement.adjustments]) sums.set(line.meter, (sums.get(line.meter) ?? 0) + line[part]);
  const lines = [...sums].filter(([, units]) => units !== 0).map(([meter, units]) => h('div', {}, format.number(units), muted(` ${meter}`)));
  return lines.length > 0 ? lines : muted('None');
}

/** @param {Statement} statement */
const download = (statement) => saveStatements(`statement-${statement.license}-${statement.period}`, [statement]);

/**
 * @param {Statement[]} rows
 * @param {Changes} [changes]
 * @param {import('./parts.js').Column<Statement> | false} [owner] A column that says whose statement it is.
 */
export function statementTable(rows, changes, owner = false) {
  /** @param {Statement} statement */
  const controls = (statement) => {
    const object = `statement ${statement.period} of ${statement.license}`;
    return [
      rowButton('View', object, () => showStatement(statement)),
      rowButton('Download', object, () => download(statement)),
      changes?.(statement, object),
    ];
  };
  return table(rows, (statement) => `${statement.license}/${statement.start_ms}`, [
    owner,
    { title: 'Period', cell: (statement) => twoLines(statement.period, dates(statement)) },
    { title: 'Status', cell: statusBadge },
    { title: 'Plan', cell: (statement) => [...new Set([...statement.segments.map(({ plan }) => plan), statement.plan])].join(', ') },
    { title: 'Usage', class: 'number', cell: (statement) => totals(statement, 'units') },
    { title: 'Billable overage', class: 'number', cell: (statement) => totals(statement, 'overage') },
    { title: 'Actions', class: 'controls', cell: controls },
  ], empty('No statements', 'A statement begins with the first live usage of a billing period.'));
}

/** @type {(page: { rows: Statement[], buttons: Content }, changes?: Changes) => View} */
export const statementsCard = ({ rows, buttons }, changes) => card({ title: 'Statements' }, statementTable(rows, changes), buttons);

/** @param {Statement['adjustments'][number]} adjustment */
const adjustmentNote = ({ period, plan, plan_version: version, reason }) =>
  `Adjustment of ${period}${plan ? `, on the plan ${plan} v${version}` : ''}${reason && `: ${reason}`}`;

/** @param {Pick<Statement['segments'][number], 'seats' | 'seats_bought'>} segment */
function seatsNote({ seats, seats_bought: bought }) {
  if (bought) return `, seats: ${seats} of ${bought}`;
  return seats > 0 ? `, seats: ${seats}` : '';
}

/** @param {Statement} statement */
function showStatement(statement) {
  const { closed, time_zone: zone, incomplete_before_ms: incomplete } = statement;
  /** @type {(UsageParts & { note?: string, key: number })[]} */
  const lines = [
    ...statement.meters,
    ...statement.adjustments.map((line) => ({ ...line, note: adjustmentNote(line) })),
  ].map((line, key) => ({ ...line, key }));
  const unused = { meter: '', units: 0, included: 0, credits: 0, grace: 0, overage: 0 };
  const segmentLines = statement.segments.flatMap((segment) =>
    (segment.meters.length > 0 ? segment.meters : [unused]).map((line) => ({ ...segment, ...line })));
  openDialog(`Statement ${statement.period}`, (close) => [
    facts([
      ['Customer', statement.customer_name ?? statement.customer],
      ['License', `${statement.license}, on the plan ${statement.plan}`],
      ['Period', `${dates(statement)} (${zone})`],
      ['Status', statusBadge(statement)],
      ['Closes', statement.closes_at_ms !== null && format.dateTime(statement.closes_at_ms, zone)],
      ['Closed', closed && `${format.dateTime(closed.time_ms, zone)} by ${closed.by}, in audit entry ${closed.audit_entry}`],
      ['Hash', closed && code(closed.hash)],
    ]),
    incomplete !== null && notice('warn', `Usage before ${format.dateTime(incomplete, zone)} is not on this statement.`),
    h('div.diff', {}, table(lines, (line) => line.key, [
      { title: 'Meter', cell: (line) => twoLines(line.meter, line.note) },
      ...PART_COLUMNS,
    ], empty('No usage in this period'))),
    segmentLines.length > 0 && h('div.diff', {}, table(segmentLines, (line) => `${line.from_ms}/${line.meter}`, [
      {
        title: 'Segment',
        cell: (line) => twoLines(
          `${line.plan} v${line.plan_version}, ${line.status.replace('_', ' ')}${seatsNote(line)}`,
          `From ${format.dateTime(line.from_ms, zone)}`),
      },
      { title: 'Meter', cell: (line) => line.meter || muted('None') },
      ...PART_COLUMNS,
    ], empty('No segments'))),
    h('footer.actions', {}, button('Download CSV', () => download(statement)), button('Done', close, { class: 'primary' })),
  ], 'wide');
}
