// Works out when a quota's window begins and ends in its owner's time zone.

import { DAY_MS, HOUR_MS, MINUTE_MS } from './format.js';

/**
 * @typedef {{ zone: string, billingDay: number, anchor?: number }} Calendar
 * @typedef {{ start: number, end: number }} Span
 */

/**
 * The zone's wall clock at an instant, written as if it were a time in UTC.
 * @param {number} ms
 * @param {string} timeZone
 */
function wallClock(ms, timeZone) {
  const digits = 'numeric';
  const parts = new Intl.DateTimeFormat('en-US', {
    timeZone, hourCycle: 'h23', year: digits, month: digits, day: digits, hour: digits, minute: digits, second: digits,
  }).formatToParts(ms);
  /** @param {string} type */
  const part = (type) => Number(parts.find((found) => found.type === type)?.value);
  return Date.UTC(part('year'), part('month') - 1, part('day'), part('hour'), part('minute'), part('second'));
}

/**
 * The first instant of a date in a zone. Months and days beyond their range carry over.
 * @type {(zone: string, year: number, month: number, day: number) => number}
 */
function midnight(zone, year, month, day) {
  const wall = Date.UTC(year, month, day);
  // The offset may change on that day, so both the earlier and the later one are tried.
  const candidates = [wall - DAY_MS, wall + DAY_MS].map((near) => wall - (wallClock(near, zone) - near));
  return Math.min(...candidates.filter((instant) => wallClock(instant, zone) >= wall));
}

/**
 * The day and the time of an anchor in another month, all in UTC. A shorter month uses its last day.
 * @type {(anchor: number, year: number, month: number) => number}
 */
function anchorIn(anchor, year, month) {
  const lastDay = new Date(Date.UTC(year, month + 1, 0)).getUTCDate();
  return Date.UTC(year, month, Math.min(new Date(anchor).getUTCDate(), lastDay)) + (anchor % DAY_MS);
}

/**
 * The window that contains `now`, or `null` for a quota that never resets.
 * @param {string} window A window as the API writes it, such as `month` or `15min`.
 * @param {Calendar} calendar
 * @param {number} now
 * @returns {Span | null}
 */
export function windowAt(window, { zone, billingDay, anchor }, now) {
  const local = new Date(wallClock(now, zone));
  const [year, month, day] = [local.getUTCFullYear(), local.getUTCMonth(), local.getUTCDate()];
  /** @type {(start: (index: number) => number) => Span} */
  const span = (start) => (start(0) <= now ? { start: start(0), end: start(1) } : { start: start(-1), end: start(0) });
  if (anchor !== undefined) {
    const [utcYear, utcMonth] = [new Date(now).getUTCFullYear(), new Date(now).getUTCMonth()];
    if (window === 'billing_period') return span((index) => anchorIn(anchor, utcYear, utcMonth + index));
    if (window === 'year') return span((index) => anchorIn(anchor, utcYear + index, new Date(anchor).getUTCMonth()));
  }
  switch (window) {
    case 'hour':
      return span((index) => now - (now % 1000) - (local.getTime() % HOUR_MS) + index * HOUR_MS);
    case 'day':
      return span((index) => midnight(zone, year, month, day + index));
    case 'week':
      return span((index) => midnight(zone, year, month, day - ((local.getUTCDay() + 6) % 7) + 7 * index));
    case 'month':
      return span((index) => midnight(zone, year, month + index, 1));
    case 'year':
      return span((index) => midnight(zone, year + index, 0, 1));
    case 'billing_period':
      return span((index) => {
        const lastDay = new Date(Date.UTC(year, month + index + 1, 0)).getUTCDate();
        return midnight(zone, year, month + index, Math.min(billingDay, lastDay));
      });
    default: {
      const fixed = /^(\d+)(min|h|d)$/.exec(window === 'minute' ? '1min' : window);
      if (fixed === null) return null;
      const length = Number(fixed[1]) * ({ min: MINUTE_MS, h: HOUR_MS }[fixed[2]] ?? DAY_MS);
      return span((index) => now - (now % length) + index * length);
    }
  }
}
