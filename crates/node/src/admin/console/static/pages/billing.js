// The statements of all licenses in one month, and their totals.

import { describe, get, list, listAll } from '../lib/api.js';
import { saveStatements } from '../lib/csv.js';
import { h } from '../lib/dom.js';
import * as format from '../lib/format.js';
import { toast } from '../ui/dialog.js';
import { icon } from '../ui/icons.js';
import { Pager } from '../ui/pager.js';
import { button, card, empty, pageHeader, picker, table } from '../ui/parts.js';
import { PARTS, PART_COLUMNS, statementTable } from '../ui/statements.js';
import { ownerColumn } from './keys.js';
import { statementChanges } from './statement-forms.js';

/** @import { Query } from '../lib/api.js' */
/** @import { Content, View } from '../lib/dom.js' */
/** @import { Page, Statement, UsageParts } from '../lib/types.js' */

const MONTHS_OFFERED = 36;
/** How long the totals of a month with several pages are shown before they are read again. */
const TOTALS_KEPT_MS = 60_000;

/** @param {Date} time */
const periodOf = (time) => time.toISOString().slice(0, 7);

/**
 * The months up to tomorrow's, which has begun in some time zones.
 * @param {number} now
 * @returns {[string, string][]}
 */
function months(now) {
  const newest = new Date(now + format.DAY_MS);
  return Array.from({ length: MONTHS_OFFERED }, (_, back) => {
    const start = new Date(Date.UTC(newest.getUTCFullYear(), newest.getUTCMonth() - back));
    return [periodOf(start), start.toLocaleString('en-US', { month: 'long', year: 'numeric', timeZone: 'UTC' })];
  });
}

/**
 * Adds up the usage and the adjustments of each meter.
 * @param {Statement[]} statements
 */
function sumsOf(statements) {
  /** @type {Map<string, UsageParts>} */
  const sums = new Map();
  for (const line of statements.flatMap(({ meters, adjustments }) => [...meters, ...adjustments])) {
    const sum = sums.get(line.meter) ?? { meter: line.meter, units: 0, included: 0, credits: 0, grace: 0, overage: 0 };
    for (const part of PARTS) sum[part] += line[part];
    sums.set(line.meter, sum);
  }
  return [...sums.values()].sort((one, other) => one.meter.localeCompare(other.meter));
}

/** @type {(about: string, ...content: Content[]) => View} */
const totalsCard = (about, ...content) => card({ title: 'Totals', about }, ...content);

/** @param {Statement[]} statements All statements of the month. */
function totalsOf(statements) {
  const drafts = statements.filter(({ status }) => status === 'draft').length;
  const [closed, open] = [statements.length - drafts, drafts].map((count) => format.number(count));
  return totalsCard(`All statements of this month with their adjustments: ${closed} closed, ${open} in draft.`,
    table(sumsOf(statements), (sum) => sum.meter, [{ title: 'Meter', cell: (sum) => sum.meter }, ...PART_COLUMNS], empty('No usage')));
}

/**
 * Reads the totals of a month that has several pages.
 * @param {Query} query
 */
async function readTotals(query) {
  try {
    const { rows, next } = await list('/statements', 'statements', query);
    return next === null ? totalsOf(rows) : totalsCard('There are too many statements to add up here. The CSV has them all.');
  } catch (error) {
    return totalsCard(`The totals could not be read. ${describe(error)}`);
  }
}

/** @type {Page} */
export function billingPage(refresh) {
  const pager = new Pager(refresh);
  const query = { period: '', include_empty: 'true' };
  let [isSaving, metadata] = [false, ''];
  /** @type {{ card: View, staleAt: number } | null} */
  let totals = null;
  /** @type {(name: keyof query) => (value: string) => void} */
  const choose = (name) => (value) => {
    query[name] = value;
    totals = null;
    pager.restart();
  };
  const changes = statementChanges(() => {
    totals = null;
    refresh();
  });
  /** @param {Event & { target: HTMLInputElement }} event */
  const oninput = ({ target }) => {
    metadata = target.value;
  };

  /** The newest totals. They are read in the background, so that the page does not wait for them. */
  function latestTotals() {
    if (totals === null || totals.staleAt <= Date.now()) {
      const reading = { card: totals?.card ?? totalsCard('Adding up…'), staleAt: Infinity };
      totals = reading;
      readTotals({ ...query }).then((found) => {
        Object.assign(reading, { card: found, staleAt: Date.now() + TOTALS_KEPT_MS });
        refresh();
      });
    }
    return totals.card;
  }

  async function download() {
    if (isSaving) return;
    isSaving = true;
    refresh();
    const keys = [...new Set(metadata.split(',').map((key) => key.trim()).filter(Boolean))];
    const chosen = { ...query, metadata: keys.join(',') };
    try {
      saveStatements(`statements-${chosen.period}`, await listAll('/statements', 'statements', chosen), keys);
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
    const names = new Map(rows.map((statement) => [statement.customer, statement.customer_name]));
    const hasSeveralPages = Boolean(buttons);
    return [
      pageHeader({
        title: 'Billing',
        about: 'The statements of the periods that begin in one month. A draft can still change.',
        actions: [
          h('input.metadata-keys', { 'aria-label': 'Metadata columns', placeholder: 'Metadata columns, such as email,crm_id', autocomplete: 'off', spellcheck: 'false', oninput }),
          button([icon('download'), isSaving ? 'Collecting…' : 'Download CSV'], download, { class: 'primary', 'aria-disabled': String(isSaving) }),
        ],
      }),
      hasSeveralPages ? latestTotals() : totalsOf(rows),
      card({
        title: 'Statements',
        actions: [
          picker('Period', months(now), query.period, choose('period')),
          picker('Licenses', [['true', 'All licenses'], ['', 'Only with usage']], query.include_empty, choose('include_empty')),
        ],
      }, statementTable(rows, changes, ownerColumn(names)), buttons),
    ];
  };
}
