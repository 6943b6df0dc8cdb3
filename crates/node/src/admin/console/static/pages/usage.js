// A license's usage against its quota over time, with the projected day of exhaustion.

import { get } from '../lib/api.js';
import * as format from '../lib/format.js';
import { cumulative, project } from '../lib/projection.js';
import { chart } from '../ui/chart.js';
import { card, empty, stat, stats } from '../ui/parts.js';

/** @import { Content } from '../lib/dom.js' */
/** @import { QuotaUsage } from '../lib/quotas.js' */
/** @import { UsageSeries } from '../lib/types.js' */

/** How far back the cluster has usage by day, and by hour. */
const HISTORY_MS = 34 * format.DAY_MS;
const HOURLY_MS = 2 * format.DAY_MS;

/**
 * @param {string[]} licenses
 * @param {number} step
 * @returns {Promise<UsageSeries['meters']>}
 */
async function readHistory(licenses, step) {
  const all = await Promise.all(licenses.map((license) => get('/usage/series', { license, step: step < format.DAY_MS ? 'hour' : 'day' })));
  return all.flatMap((series) => series.meters);
}

/**
 * The figures and the chart of one quota.
 * @param {QuotaUsage} usage
 * @param {{ licenses: string[], now: number, switcher: Content }} context `licenses` are those whose
 *   history makes up the quota's count. If there are none, only the count itself is known.
 */
export async function quotaUsage(usage, { licenses, now, switcher }) {
  const { limit, zone, span, used, capacity } = usage;
  const start = Math.max(span?.start ?? 0, now - HISTORY_MS);
  const step = now - start <= HOURLY_MS ? format.HOUR_MS : format.DAY_MS;
  const history = (await readHistory(licenses, step)).filter(({ meter }) => meter === limit.meter).flatMap(({ points }) => points);
  const points = licenses.length > 0 ? cumulative({ start, now, used, step }, history) : [{ time: now, used }];
  if (span && span.start < now && (span.start === start || points.length === 1)) points.unshift({ time: span.start, used: 0 });
  const { perMs, exhaustedAt } = project(points, capacity, span);
  const end = Math.min(span?.end ?? Infinity, now + HISTORY_MS);
  /** @param {number} time */
  const projected = (time) => Math.round(used + perMs * (time - now));
  // Usage stops at a quota that refuses what is beyond it.
  const last = usage.quota.overage === 'reject' && exhaustedAt !== null ? Math.min(Math.max(exhaustedAt, now), end) : end;
  const future = [...new Set([last, end])].filter((time) => time > now);
  const times = [...points.map(({ time }) => time), ...future];
  const isShort = span !== null && span.end - span.start <= HOURLY_MS;
  /** @param {number} time */
  const when = (time) => (isShort ? format.clock(time, zone) : span ? format.day(time, zone) : format.date(time, zone));

  let outlook = stat('Runs out', 'Not expected', span ? `About ${format.compact(projected(span.end))} by the reset` : 'There is no recent usage', 'good');
  if (used >= capacity) {
    outlook = stat('Runs out', 'Used up', usage.quota.overage === 'reject' ? 'Requests are refused' : 'Further usage is overage', 'bad');
  } else if (exhaustedAt !== null) {
    outlook = stat('Runs out', when(exhaustedAt), 'Projected from the recent pace', 'warn');
  }
  return [
    stats(
      stat('Used', format.number(used), `${format.percent(used, capacity)} of ${format.number(capacity)} ${limit.meter}`),
      usage.overage > 0
        ? stat('Overage', format.number(usage.overage), 'beyond the quota')
        : stat('Remaining', format.number(Math.max(capacity - used, 0)), `Using about ${format.compact(Math.round(perMs * (isShort ? format.HOUR_MS : format.DAY_MS)))} ${isShort ? 'an hour' : 'a day'}`),
      outlook,
      stat('Resets', span ? when(span.end) : 'Never', span && `Time zone ${zone}`)),
    card({
      title: 'Usage against quota',
      about: [
        `The limit “${limit.name}”, counted per ${limit.per}`,
        usage.credits > 0 && `, with ${format.number(usage.credits)} from credits`,
      ],
      actions: switcher,
    }, chart({
      description: `${format.number(used)} of ${format.number(capacity)} ${limit.meter} used`,
      zone,
      times,
      series: [
        { name: 'Used', tone: 'info', shape: 'area', values: times.map((_, index) => points[index]?.used ?? null) },
        { name: 'Projected', tone: 'info', shape: 'dashed', values: times.map((time) => (time >= now && time <= last ? projected(time) : null)) },
        { name: 'Quota', tone: 'bad', shape: 'dashed', values: times.map(() => capacity) },
      ],
    })),
  ];
}

/**
 * The usage per day of a license that has no quota of its own.
 * @param {string} license
 * @param {number} now
 */
export async function dailyUsage(license, now) {
  const today = now - (now % format.DAY_MS);
  // The axis ends tomorrow, so that today's bar is not cut in half.
  const times = Array.from({ length: HISTORY_MS / format.DAY_MS + 2 }, (_, index) => today - HISTORY_MS + index * format.DAY_MS);
  const meters = await readHistory([license], format.DAY_MS);
  if (meters.length === 0) return [card({ title: 'Usage' }, empty('No recent usage'))];
  return meters.map(({ meter, points }) => card({ title: `Usage of ${meter}`, about: 'Per day in UTC' }, chart({
    description: `Daily usage of ${meter}`,
    zone: 'UTC',
    times,
    series: [{ name: meter, tone: 'info', shape: 'bars', values: times.map((time) => points.find((point) => point.time_ms === time)?.units ?? 0) }],
  })));
}
