// The recent refusals of a license.

import { h } from '../lib/dom.js';
import * as format from '../lib/format.js';
import { openDialog } from './dialog.js';
import { badge, button, card, code, empty, muted, notice, table, time, twoLines } from './parts.js';

/** @import { Key, Refusal } from '../lib/types.js' */

const ROWS_SHOWN = 5;

/** @type {(refusals: Refusal[], keys: Key[]) => import('../lib/dom.js').View} */
function refusalTable(refusals, keys) {
  return table(refusals, (refusal) => refusals.indexOf(refusal), [
    { title: 'Reason', cell: ({ reason }) => badge(format.label(reason), 'bad') },
    { title: 'Limit', cell: ({ limit }) => limit },
    { title: 'Last', cell: (refusal) => time(refusal.time_ms) },
    { title: 'Requests', cell: ({ count, first_ms: first }) => h('span', { title: `Since ${format.dateTime(first)}` }, format.number(count)) },
    { title: 'Route', cell: ({ route }) => route },
    { title: 'Key', cell: ({ key }) => twoLines(keys.find(({ id }) => id === key)?.name, code(key)) },
    { title: 'Address', cell: ({ address }) => address ?? muted('Unknown') },
  ], empty('No recent refusals'));
}

/**
 * @param {{ refusals: Refusal[], edges?: number, edges_answered?: number }} answer
 * @param {Key[]} keys The keys whose names are known.
 */
export function refusalsCard({ refusals, edges = 0, edges_answered: answered = 0 }, keys) {
  const title = 'Recent refusals';
  const showAll = () => openDialog(title, (close) => [
    h('div.diff', {}, refusalTable(refusals, keys)),
    h('footer.actions', {}, button('Done', close)),
  ], 'wide');
  return card({ title, actions: refusals.length > ROWS_SHOWN && button(`Show all ${refusals.length}`, showAll, { class: 'small' }) },
    answered < edges && h('div.body', {}, notice('warn', `Only ${answered} of ${format.count(edges, 'edge')} answered, so refusals may be missing.`)),
    refusalTable(refusals.slice(0, ROWS_SHOWN), keys));
}
