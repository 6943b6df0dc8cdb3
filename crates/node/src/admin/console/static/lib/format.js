// Formats numbers, times and the API's words for people.

export const MINUTE_MS = 60_000;
export const HOUR_MS = 60 * MINUTE_MS;
export const DAY_MS = 24 * HOUR_MS;

/** How far the server's clock may be ahead before a time is taken to be in the future. */
const CLOCK_SKEW_MS = 5000;
const LOCALE = 'en-US';
const EXACT = new Intl.NumberFormat(LOCALE, { maximumFractionDigits: 1 });
const COMPACT = new Intl.NumberFormat(LOCALE, { notation: 'compact', maximumSignificantDigits: 3 });
const PERCENT = new Intl.NumberFormat(LOCALE, { style: 'percent', maximumFractionDigits: 1 });
const RELATIVE = new Intl.RelativeTimeFormat(LOCALE);

/** @param {number} value */
export const number = (value) => EXACT.format(value);

/** @param {number} value */
export const compact = (value) => COMPACT.format(value);

/** @type {(part: number, whole: number) => string} */
export const percent = (part, whole) => PERCENT.format(whole > 0 ? part / whole : 0);

/** @type {(value: number, noun: string) => string} */
export const count = (value, noun) => `${number(value)} ${noun}${value === 1 ? '' : 's'}`;

/** @param {number[]} values */
export const sum = (values) => values.reduce((total, value) => total + value, 0);

/** @param {number} value */
export function bytes(value) {
  const units = ['B', 'kB', 'MB', 'GB', 'TB'];
  const power = Math.min(Math.floor(Math.log10(Math.max(value, 1)) / 3), units.length - 1);
  return `${number(value / 1000 ** power)} ${units[power]}`;
}

/**
 * Turns `quota_exceeded` into `Quota exceeded`.
 * @param {string} word
 */
export function label(word) {
  return word.charAt(0).toUpperCase() + word.slice(1).replaceAll(/[_-]/g, ' ');
}

/**
 * @param {number} ms
 * @param {Intl.DateTimeFormatOptions} options
 */
function formatTime(ms, options) {
  const time = new Date(ms);
  // The API allows times beyond the range of a `Date`.
  return Number.isNaN(time.getTime()) ? 'Never' : time.toLocaleString(LOCALE, { hourCycle: 'h23', ...options });
}

/** @type {(ms: number, timeZone?: string) => string} */
export const day = (ms, timeZone) => formatTime(ms, { month: 'short', day: 'numeric', timeZone });

/** @type {(ms: number, timeZone?: string) => string} */
export const date = (ms, timeZone) => formatTime(ms, { dateStyle: 'medium', timeZone });

/** @type {(ms: number, timeZone?: string) => string} */
export const clock = (ms, timeZone) => formatTime(ms, { hour: '2-digit', minute: '2-digit', timeZone });

/** @type {(ms: number, timeZone?: string) => string} */
export const clockWithSeconds = (ms, timeZone) => formatTime(ms, { timeStyle: 'medium', timeZone });

/** @type {(ms: number, timeZone?: string) => string} */
export const dateTime = (ms, timeZone) => formatTime(ms, { dateStyle: 'medium', timeStyle: 'medium', timeZone });

/**
 * Such as `5 minutes ago` or `in 3 days`.
 * @param {number} ms
 */
export function relative(ms) {
  const distance = ms - Date.now();
  if (Math.abs(distance) < MINUTE_MS) return distance > CLOCK_SKEW_MS ? 'within a minute' : 'just now';
  if (Math.abs(distance) < HOUR_MS) return RELATIVE.format(Math.trunc(distance / MINUTE_MS), 'minute');
  if (Math.abs(distance) < DAY_MS) return RELATIVE.format(Math.round(distance / HOUR_MS), 'hour');
  if (Math.abs(distance) < 30 * DAY_MS) return RELATIVE.format(Math.round(distance / DAY_MS), 'day');
  return date(ms);
}

/**
 * Shows a rate in the shortest period in which it is a whole number.
 * @param {number} perHour
 */
export function rate(perHour) {
  if (perHour % 3600 === 0) return `${number(perHour / 3600)} / second`;
  if (perHour % 60 === 0) return `${number(perHour / 60)} / minute`;
  return `${number(perHour)} / hour`;
}
