// Draws a quota's usage over time, and projects when it runs out.

import { DAY_MS, HOUR_MS } from './format.js';

/**
 * @typedef {{ time: number, used: number }} Point
 * @typedef {{ start: number, end: number }} Span
 */

/** The projection continues the average pace of this much recent time. */
const PACE_MS = 7 * DAY_MS;

/**
 * The usage so far at the start of each step of a window, and now.
 *
 * The quota's own count is exact, but the steps of the history do not begin with its window. So this
 * works backwards from the count, and only the first step is approximate.
 * @param {{ start: number, now: number, used: number, step: number }} window
 * @param {{ time_ms: number, units: number }[]} history The units in each step, in any order.
 * @returns {Point[]}
 */
export function cumulative({ start, now, used, step }, history) {
  const points = [{ time: now, used }];
  for (let time = Math.ceil(now / step) * step - step; time > start; time -= step) {
    const since = history.reduce((units, point) => units + (point.time_ms >= time ? point.units : 0), 0);
    points.unshift({ time, used: Math.max(used - since, 0) });
  }
  return points;
}

/**
 * Projects the usage at its recent pace.
 * @param {Point[]} points The usage so far, of which the last point is now.
 * @param {number} capacity
 * @param {Span | null} span The window, or `null` if the quota never resets.
 * @returns {{ perMs: number, exhaustedAt: number | null }} The time is `null` if the quota lasts.
 */
export function project(points, capacity, span) {
  const now = points[points.length - 1];
  // The time before the first use says nothing about the pace.
  const base = points.findLast((point) => point.time <= now.time - PACE_MS || point.used === 0) ?? points[0];
  // The first few requests of a window must not look like a trend.
  const shortest = Math.min(HOUR_MS, span ? (span.end - span.start) / 24 : HOUR_MS);
  const perMs = (now.used - base.used) / Math.max(now.time - base.time, shortest);
  const exhaustedAt = now.time + (capacity - now.used) / perMs;
  return { perMs, exhaustedAt: perMs > 0 && exhaustedAt < (span?.end ?? Infinity) ? exhaustedAt : null };
}
