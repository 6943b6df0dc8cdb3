// Tests the console's arithmetic of windows and projections.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { windowAt } from '../../../crates/node/src/admin/console/static/lib/calendar.js';
import { cumulative, project } from '../../../crates/node/src/admin/console/static/lib/projection.js';

const DAY = 86_400_000;

test('a window follows the time zone and the billing day', () => {
  /** @type {[window: string, zone: string, billingDay: number, now: string, start: string, end: string][]} */
  const cases = [
    ['month', 'Europe/Berlin', 1, '2027-03-15T12:00Z', '2027-02-28T23:00Z', '2027-03-31T22:00Z'],
    ['month', 'America/New_York', 1, '2027-01-01T02:00Z', '2026-12-01T05:00Z', '2027-01-01T05:00Z'],
    ['billing_period', 'UTC', 31, '2027-03-05T00:00Z', '2027-02-28T00:00Z', '2027-03-31T00:00Z'],
    ['billing_period', 'UTC', 15, '2027-01-15T00:00Z', '2027-01-15T00:00Z', '2027-02-15T00:00Z'],
    ['week', 'UTC', 1, '2026-12-27T23:59Z', '2026-12-21T00:00Z', '2026-12-28T00:00Z'],
    ['year', 'Asia/Tokyo', 1, '2026-12-31T16:00Z', '2026-12-31T15:00Z', '2027-12-31T15:00Z'],
    ['hour', 'Asia/Kolkata', 1, '2027-01-05T10:10:10.5Z', '2027-01-05T09:30Z', '2027-01-05T10:30Z'],
    // This day has no midnight, because the clocks go forward.
    ['day', 'America/Santiago', 1, '2024-09-08T12:00Z', '2024-09-08T04:00Z', '2024-09-09T03:00Z'],
    ['15min', 'Asia/Tokyo', 1, '2027-01-05T10:20Z', '2027-01-05T10:15Z', '2027-01-05T10:30Z'],
  ];
  for (const [window, zone, billingDay, now, start, end] of cases) {
    const expected = { start: Date.parse(start), end: Date.parse(end) };
    assert.deepEqual(windowAt(window, { zone, billingDay }, Date.parse(now)), expected, `${window} in ${zone}`);
  }
  assert.equal(windowAt('open', { zone: 'UTC', billingDay: 1 }, 0), null);
});

test('periods and years follow an anchor, and other windows do not', () => {
  const calendar = { zone: 'Asia/Tokyo', billingDay: 1, anchor: Date.parse('2027-01-31T14:37Z') };
  for (const [window, now, start, end] of [
    ['billing_period', '2027-03-31T14:36Z', '2027-02-28T14:37Z', '2027-03-31T14:37Z'],
    ['year', '2028-01-05T00:00Z', '2027-01-31T14:37Z', '2028-01-31T14:37Z'],
    ['day', '2027-02-05T00:00Z', '2027-02-04T15:00Z', '2027-02-05T15:00Z'],
  ]) {
    assert.deepEqual(windowAt(window, calendar, Date.parse(now)), { start: Date.parse(start), end: Date.parse(end) }, window);
  }
});

test('the curve ends at the exact count and leaves out usage before the window', () => {
  const history = [0, 1, 2].map((day) => ({ time_ms: day * DAY, units: 100 }));
  const points = cumulative({ start: DAY / 2, now: 2.5 * DAY, used: 240, step: DAY }, history);
  assert.deepEqual(points.map(({ time, used }) => [time / DAY, used]), [[1, 40], [2, 140], [2.5, 240]]);
});

test('the projection continues the pace of the last week, or since the first use', () => {
  /** @type {(curve: number[][], capacity: number) => number | null} */
  const dayOfExhaustion = (curve, capacity) => {
    const points = curve.map(([day, used]) => ({ time: day * DAY, used }));
    const { exhaustedAt } = project(points, capacity, { start: 0, end: 30 * DAY });
    return exhaustedAt && Math.round(exhaustedAt / DAY);
  };
  assert.equal(dayOfExhaustion([[0, 0], [5, 500]], 2000), 20);
  assert.equal(dayOfExhaustion([[0, 0], [5, 500]], 4000), null);
  assert.equal(dayOfExhaustion([[0, 0], [10, 0], [12, 500]], 1000), 14);
  assert.equal(dayOfExhaustion([[0, 0], [8, 10], [15, 710]], 1010), 18);
  assert.equal(dayOfExhaustion([[0, 0], [1, 900], [9, 900]], 1000), null);
  assert.equal(dayOfExhaustion([[0, 0], [9, 0]], 1000), null);
});
