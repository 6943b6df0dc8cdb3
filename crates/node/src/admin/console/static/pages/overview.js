// The overview: traffic and refusals of the last hour, who uses most, and what has happened lately.

import { describe, get } from '../lib/api.js';
import { h } from '../lib/dom.js';
import * as format from '../lib/format.js';
import { readNames } from '../lib/names.js';
import { chart } from '../ui/chart.js';
import { NEARLY_USED, usageBar, usageOf } from '../ui/limits.js';
import { badge, bar, card, customerLink, empty, licenseLink, muted, pageHeader, picker, segments, stat, stats, time, twoLines } from '../ui/parts.js';
import { readAudit } from './audit.js';
import { health } from './cluster.js';
import { readMeterOptions } from './plans.js';

/** @import { AuditEntry, LedgerEvent, Page, Status, Summary, Traffic, TrafficStep } from '../lib/types.js' */

const FEED_ROWS = 5;

/**
 * A ranking makes the node read all licenses. So it is read once a minute, and the page does not wait for it.
 * @param {import('../lib/api.js').Query} query
 * @param {() => void} refresh
 * @returns {() => Summary[] | string} Gives the rows, or says why there are none.
 */
function watchRanking(query, refresh) {
  /** @type {Summary[] | string} */
  let latest = 'Loading…';
  let due = 0;
  return () => {
    if (performance.now() >= due) {
      due = performance.now() + format.MINUTE_MS;
      get('/summaries', { ...query, limit: FEED_ROWS }).then((page) => page.summaries, describe).then((result) => {
        latest = result;
        refresh();
      });
    }
    return latest;
  };
}

/** @type {Page} */
export function overviewPage(refresh) {
  let [minutes, meter] = ['60', 'requests'];
  let busiest = watchRanking({ sort: 'usage', meter }, refresh);
  const fullest = watchRanking({ sort: 'quota' }, refresh);
  return async () => {
    /** @type {[Traffic, Status, LedgerEvent[], { entries: AuditEntry[] }]} */
    const [traffic, status, events, audit] = await Promise.all([
      get('/traffic'), get('/status'), newestEvents(), readAudit(null, FEED_ROWS),
    ]);
    const [names, meters] = await Promise.all([readNames(events), readMeterOptions()]);
    const meterPicker = meters.length > 1 && picker('Meter', meters, meter, (value) => {
      meter = value;
      busiest = watchRanking({ sort: 'usage', meter }, refresh);
      refresh();
    });
    const steps = traffic.steps
      .slice(-(Number(minutes) * format.MINUTE_MS) / traffic.step_ms)
      .filter((step) => step.time_ms + traffic.step_ms > traffic.since_ms);
    const allowed = format.sum(steps.map((step) => step.allowed));
    const refused = format.sum(steps.map((step) => step.refused));
    // The last step is still being filled, and would look like a drop in traffic.
    const complete = steps.slice(0, -1);
    const seconds = traffic.step_ms / 1000;
    const lastMinute = complete.slice(-format.MINUTE_MS / traffic.step_ms);
    const pace = format.sum(lastMinute.map((step) => step.allowed + step.refused)) / (lastMinute.length * seconds || 1);
    const { summary, tone } = health(status);
    const ranges = segments('Time range', [['5', '5 min'], ['15', '15 min'], ['60', '1 hour']], minutes, (value) => {
      minutes = value;
      refresh();
    });
    return [
      pageHeader({ title: 'Overview', about: `Checks at the edges of cluster ${status.cluster}.`, actions: ranges }),
      stats(
        stat('Allowed', format.number(allowed), `in the last ${minutes} minutes`),
        stat('Refused', format.number(refused), `${format.percent(refused, allowed + refused)} of all checks`),
        stat('Checks per second', format.number(pace), 'over the last minute'),
        stat('Cluster', summary, `${format.count(status.members.length, 'node')}, ${format.count(status.edges_connected, 'edge')}`, tone)),
      h('div.columns', {},
        card({ title: 'Traffic', about: 'Checks per second' }, complete.length < 2
          ? empty('Collecting data', 'The chart appears half a minute after the node has started.')
          : chart({
            description: `${format.number(allowed)} allowed and ${format.number(refused)} refused checks`,
            times: complete.map((step) => step.time_ms),
            series: [
              { name: 'Allowed', tone: 'info', shape: 'area', values: complete.map((step) => step.allowed / seconds) },
              { name: 'Refused', tone: 'bad', shape: 'area', values: complete.map((step) => step.refused / seconds) },
            ],
          })),
        refusals(steps, refused)),
      h('div.columns.even', {},
        card({ title: 'Most usage', about: 'In the last 30 days', actions: meterPicker },
          ranking(busiest(), ({ units }) => units > 0 && h('span.number', {}, format.number(units), muted(` ${meter}`)), 'No usage yet')),
        card({ title: 'About to run out', about: `At least ${format.percent(NEARLY_USED, 1)} of a quota is used` },
          ranking(fullest(), nearlyUsedQuota, 'Nobody is close to a quota')),
        card({ title: 'Customer events' }, events.length === 0
          ? empty('No events yet', 'Customers appear here when they approach a quota.')
          : h('ul.feed', {}, events.map((event) => eventLine(event, names)))),
        card({ title: 'Recent changes', actions: h('a.small', { href: '#/audit' }, 'View all') },
          h('ul.feed', {}, audit.entries.map((entry) => h('li', { key: entry.seq },
            twoLines(`${format.label(entry.action)} ${entry.resource}`, entry.reason), time(entry.time)))))),
    ];
  };
}

/** @param {Summary} summary */
function nearlyUsedQuota({ quota }) {
  const usage = quota && usageOf(quota);
  return usage && usage.used > 0 && usage.used >= NEARLY_USED * usage.capacity && usageBar(usage);
}

/**
 * Lists the licenses that have a figure.
 * @param {Summary[] | string} summaries
 * @param {(summary: Summary) => import('../lib/dom.js').Content} figure
 * @param {string} ifEmpty
 */
function ranking(summaries, figure, ifEmpty) {
  if (typeof summaries === 'string') return empty(summaries);
  const lines = summaries.filter(figure).map((row) => row.license && h('li', { key: row.license.id },
    twoLines(licenseLink(row.license.id, row.name), `${row.license.id} · ${row.license.plan}`), figure(row)));
  return lines.length > 0 ? h('ul.feed', {}, lines) : empty(ifEmpty);
}

async function newestEvents() {
  const { newest } = await get('/events', { limit: 1 });
  const { events } = await get('/events', { after: Math.max(newest - FEED_ROWS, 0), limit: FEED_ROWS });
  return events.reverse();
}

/**
 * @param {TrafficStep[]} steps
 * @param {number} total
 */
function refusals(steps, total) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const [reason, count] of steps.flatMap((step) => Object.entries(step.refused_by_reason))) {
    counts.set(reason, (counts.get(reason) ?? 0) + count);
  }
  const rows = [...counts].sort(([, one], [, other]) => other - one).map(([reason, count]) =>
    h('div.share', { key: reason },
      h('div', {}, format.label(reason), h('span.number.muted', {}, format.number(count))),
      bar(format.label(reason), count, total, 'bad')));
  return card({ title: 'Refusals', about: 'By reason' },
    rows.length === 0 ? empty('No refusals', 'No check was refused in this time.') : h('div.body', {}, rows));
}

/** @type {(event: LedgerEvent, names: Map<string, string | null>) => import('../lib/dom.js').View} */
function eventLine(event, names) {
  const usage = `${format.number(event.used ?? 0)} of ${format.number(event.quota ?? 0)} used · ${event.limit}`;
  let [mark, detail] = [badge(format.label(event.type), 'warn'), event.license ?? ''];
  if (event.type === 'quota_threshold') {
    [mark, detail] = [badge(`${event.percent}% of quota`, event.percent === 100 ? 'bad' : event.percent === 50 ? 'neutral' : 'warn'), usage];
  } else if (event.type === 'overage_started') {
    detail = usage;
  } else if (event.type === 'many_networks') {
    detail = `Key ${event.key} was used from ${event.networks} networks, and may have leaked`;
  }
  const who = event.customer ? [customerLink(event.customer, names.get(event.customer)), ' ', mark] : mark;
  return h('li', { key: event.number }, twoLines(who, detail), time(event.time_ms));
}
