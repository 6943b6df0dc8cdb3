// The audit log, newest entry first.

import { get, list } from '../lib/api.js';
import { h } from '../lib/dom.js';
import * as format from '../lib/format.js';
import { openDialog } from '../ui/dialog.js';
import { diff } from '../ui/diff.js';
import { PAGE_ROWS, pageButtons } from '../ui/pager.js';
import { badge, button, code, empty, facts, muted, pageHeader, searchBox, table } from '../ui/parts.js';

/** @import { AuditEntry, Page } from '../lib/types.js' */
/** @import { Tone } from '../ui/parts.js' */

/** How many entries the filter looks through for one page. */
const FILTERED_AT_ONCE = 2000;

/** @type {Record<string, Tone | undefined>} */
const TONES = { create: 'good', update: 'info', rotate: 'info', revoke: 'bad', remove: 'bad', write_off: 'warn' };

/** @param {string} action */
export const actionBadge = (action) => badge(format.label(action), TONES[action]);

/**
 * Reads the entries up to number `last`, or up to the newest, in descending order.
 * @param {number | null} last
 * @param {number} count
 * @returns {Promise<{ entries: AuditEntry[], newest: number }>}
 */
export async function readAudit(last, count) {
  const { newest } = await get('/audit', { limit: 1 });
  const end = last ?? newest;
  const { rows } = await list('/audit', 'entries', { after: Math.max(end - count, 0) }, Math.min(count, end));
  return { entries: rows.reverse(), newest };
}

/**
 * Reads one page of the entries that contain `text`, from number `top` down to number `last`.
 * @param {number | null} top
 * @param {string} text
 */
async function readMatches(top, text) {
  const { entries: read, newest } = await readAudit(top, text ? FILTERED_AT_ONCE : PAGE_ROWS);
  const entries = read
    .filter((entry) => [entry.principal, format.label(entry.action), entry.resource, entry.reason].join(' ').toLowerCase().includes(text))
    .slice(0, PAGE_ROWS);
  return { entries, newest, first: read.at(0)?.seq ?? 0, last: (entries.length < PAGE_ROWS ? read : entries).at(-1)?.seq ?? 0 };
}

/** @type {Page} */
export function auditPage(refresh) {
  /**
   * The number of the top entry of each page after the first, up to the current one.
   * @type {number[]}
   */
  let tops = [];
  let text = '';
  /** @param {number[]} chosen */
  const show = (chosen) => () => {
    tops = chosen;
    refresh();
  };
  const filter = searchBox('Filter the entries', (typed) => {
    [text, tops] = [typed.toLowerCase(), []];
    refresh();
  });
  return async () => {
    const { entries, newest, first, last } = await readMatches(tops.at(-1) ?? null, text);
    return [
      pageHeader({
        title: 'Audit log',
        about: ['Who changed what, and why. ', code('tollgate audit verify'), ' checks its hash chain.'],
        actions: filter,
      }),
      h('section.card', {},
        table(entries, (entry) => entry.seq, [
          { title: 'Entry', cell: (entry) => muted(entry.seq) },
          { title: 'Time', cell: (entry) => h('time', {}, format.dateTime(entry.time)) },
          { title: 'Who', cell: (entry) => entry.principal },
          { title: 'Action', cell: (entry) => actionBadge(entry.action) },
          { title: 'Resource', cell: (entry) => code(entry.resource) },
          { title: 'Reason', cell: (entry) => entry.reason },
          {
            title: 'Details',
            class: 'controls',
            cell: (entry) => button('Details', () => showEntry(entry), { class: 'small', 'aria-label': `Details of entry ${entry.seq}` }),
          },
        ], empty(text ? 'None of these entries matches' : 'Nothing has been changed yet')),
        pageButtons(
          `Entries ${format.number(last)} to ${format.number(first)} of ${format.number(newest)}`,
          tops.length > 0 && show(tops.slice(0, -1)),
          last > 1 && show([...tops, last - 1]),
          ['Newer', 'Older'])),
    ];
  };
}

/**
 * The log shortens a very long value, which is then no longer JSON.
 * @param {string | null} text
 */
function parse(text) {
  try {
    return JSON.parse(text ?? 'null');
  } catch {
    return text;
  }
}

/** @param {AuditEntry} entry */
function showEntry(entry) {
  openDialog(`Audit entry ${entry.seq}`, (close) => [
    facts([
      ['Change', [actionBadge(entry.action), ' ', code(entry.resource)]],
      ['Who', entry.principal],
      ['Time', format.dateTime(entry.time)],
      ['Reason', entry.reason],
      ['Hash', code(entry.hash)],
    ]),
    diff(parse(entry.before), parse(entry.after)),
    h('footer.actions', {}, button('Close', close)),
  ], 'wide');
}
