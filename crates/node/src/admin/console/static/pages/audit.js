// The audit log, newest entry first.

import { get, list } from '../lib/api.js';
import { h } from '../lib/dom.js';
import * as format from '../lib/format.js';
import { openDialog } from '../ui/dialog.js';
import { diff } from '../ui/diff.js';
import { PAGE_ROWS, pageButtons } from '../ui/pager.js';
import { badge, button, code, empty, facts, muted, pageHeader, table } from '../ui/parts.js';

/** @import { AuditEntry, Page } from '../lib/types.js' */
/** @import { Tone } from '../ui/parts.js' */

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

/** @type {Page} */
export function auditPage(refresh) {
  /**
   * The number of the entry at the top, or `null` to follow the newest.
   * @type {number | null}
   */
  let top = null;
  return async () => {
    const { entries, newest } = await readAudit(top, PAGE_ROWS);
    const [first, last] = [entries.at(0)?.seq ?? 0, entries.at(-1)?.seq ?? 0];
    /** @param {number} entry */
    const show = (entry) => () => {
      top = entry >= newest ? null : entry;
      refresh();
    };
    return [
      pageHeader({ title: 'Audit log', about: ['Who changed what, and why. ', code('tollgate audit verify'), ' checks its hash chain.'] }),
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
        ], empty('Nothing has been changed yet')),
        pageButtons(
          `Entries ${format.number(last)} to ${format.number(first)} of ${format.number(newest)}`,
          top !== null && show(first + PAGE_ROWS),
          last > 1 && show(last - 1),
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
