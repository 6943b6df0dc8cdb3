// Limits, and how much of them is used.

import { h } from '../lib/dom.js';
import * as format from '../lib/format.js';
import { bar, empty, muted, table, time, twoLines } from './parts.js';

/** @import { EntitledLimit } from '../lib/types.js' */

/** From this share of a quota on, a customer is about to run out. */
export const NEARLY_USED = 0.8;
/** An overage cap of this size means that there is none. */
const UNCAPPED = 2 ** 62;

/** @param {{ limit: { name: string, meter: string }, used: number, capacity: number }} usage */
export function usageBar({ limit, used, capacity }) {
  return h('div.share', {},
    h('div', {}, h('span', {}, `${format.number(used)} of ${format.number(capacity)} ${limit.meter}`), muted(format.percent(used, capacity))),
    bar(`Usage of ${limit.name}`, used, capacity, used >= capacity ? 'bad' : used >= NEARLY_USED * capacity ? 'warn' : 'info'));
}

/**
 * What is used of a limit. Credits that are left add to the capacity of a quota.
 * @param {EntitledLimit} limit
 */
export function usageOf(limit) {
  const remaining = limit.remaining ?? 0;
  const used = limit.used ?? Math.max(limit.limit - remaining, 0);
  return { limit, used, capacity: remaining > 0 ? Math.max(limit.limit, used + remaining) : limit.limit };
}

/**
 * Says what happens to requests beyond a limit.
 * @param {{ overage?: string, overage_cap?: number | null, shadow?: boolean }} limit
 */
export function beyond({ overage = '', overage_cap: cap, shadow }) {
  if (shadow) return 'Only count (shadow mode)';
  const text = { bill: 'Allow and bill', grace: 'Allow for free', throttle: 'Slow down' }[overage];
  return text ? [text, typeof cap === 'number' && cap < UNCAPPED && muted(`, up to ${format.compact(cap)}`)] : 'Refuse';
}

/** @param {EntitledLimit} limit */
function allowance(limit) {
  if (limit.rate_per_hour !== null) return [format.rate(limit.rate_per_hour), muted(`, burst ${format.number(limit.limit)}`)];
  if (limit.kind === 'permits') return `${format.number(limit.limit)} at the same time`;
  const credits = usageOf(limit).capacity - limit.limit;
  return [format.number(limit.limit), credits > 0 && muted(` and ${format.number(credits)} from credits`)];
}

/**
 * @param {EntitledLimit[]} limits
 * @param {string[]} known Whom a limit must count for, so that its usage is known.
 */
export function entitlementTable(limits, known) {
  /** @param {EntitledLimit} limit */
  const usage = (limit) => {
    if (!known.includes(limit.per)) return muted(`Counted for each ${limit.per === 'ip' ? 'address' : limit.per}`);
    return limit.remaining === null ? muted('Not known at the moment') : usageBar(usageOf(limit));
  };
  /** @param {EntitledLimit} limit */
  const reset = ({ kind, reset_ms: ms }) => {
    if (kind !== 'quota') return muted('Continuously');
    return ms === null ? muted('Never') : time(Date.now() + ms);
  };
  return table(limits, (limit) => limit.name, [
    { title: 'Limit', cell: (limit) => twoLines(limit.name, limit.routes.join(', ')) },
    { title: 'Allowance', cell: allowance },
    { title: 'Used', class: 'wide', cell: usage },
    { title: 'Resets', cell: reset },
    { title: 'If exceeded', cell: beyond },
  ], empty('No limits'));
}
