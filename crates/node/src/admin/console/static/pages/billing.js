// The statements of all licenses in one period.

import { describe, get, listAll } from '../lib/api.js';
import { saveStatements } from '../lib/csv.js';
import { DAY_MS } from '../lib/format.js';
import { namesOf, readNames } from '../lib/names.js';
import { toast } from '../ui/dialog.js';
import { icon } from '../ui/icons.js';
import { Pager } from '../ui/pager.js';
import { button, card, pageHeader, picker } from '../ui/parts.js';
import { statementTable } from '../ui/statements.js';
import { ownerColumn } from './keys.js';

/** @import { Page } from '../lib/types.js' */

const MONTHS_OFFERED = 36;

/** @param {Date} time */
const periodOf = (time) => time.toISOString().slice(0, 7);

/**
 * The months up to tomorrow's, which has begun in some time zones.
 * @param {number} now
 * @returns {[string, string][]}
 */
function months(now) {
  const newest = new Date(now + DAY_MS);
  return Array.from({ length: MONTHS_OFFERED }, (_, back) => {
    const start = new Date(Date.UTC(newest.getUTCFullYear(), newest.getUTCMonth() - back));
    return [periodOf(start), start.toLocaleString('en-US', { month: 'long', year: 'numeric', timeZone: 'UTC' })];
  });
}

/** @type {Page} */
export function billingPage(refresh) {
  const pager = new Pager(refresh);
  const query = { period: '', include_empty: 'true' };
  let isSaving = false;
  /** @type {(name: keyof query) => (value: string) => void} */
  const choose = (name) => (value) => {
    query[name] = value;
    pager.restart();
  };

  async function download() {
    if (isSaving) return;
    isSaving = true;
    refresh();
    const chosen = { ...query };
    try {
      const statements = await listAll('/statements', 'statements', chosen);
      saveStatements(`statements-${chosen.period}`, statements, namesOf(await listAll('/customers', 'customers', {})));
    } catch (error) {
      toast(`Nothing was downloaded. ${describe(error)}`);
    }
    isSaving = false;
    refresh();
  }

  return async () => {
    const { ledger_time_ms: now } = await get('/status');
    query.period ||= periodOf(new Date(now));
    const { rows, buttons } = await pager.load('/statements', 'statements', query);
    const names = await readNames(rows);
    return [
      pageHeader({
        title: 'Billing',
        about: 'The statements of the periods that begin in one month. A draft can still change.',
        actions: button([icon('download'), isSaving ? 'Collecting…' : 'Download CSV'], download, { class: 'primary', 'aria-disabled': String(isSaving) }),
      }),
      card({
        title: 'Statements',
        actions: [
          picker('Period', months(now), query.period, choose('period')),
          picker('Licenses', [['true', 'All licenses'], ['', 'Only with usage']], query.include_empty, choose('include_empty')),
        ],
      }, statementTable(rows, names, ownerColumn(names)), buttons),
    ];
  };
}
