// The plans and routes of the catalog. They are changed with `tollgate apply` or the API.

import { list } from '../lib/api.js';
import { h } from '../lib/dom.js';
import * as format from '../lib/format.js';
import { beyond } from '../ui/limits.js';
import { PAGE_ROWS, Pager, pageButtons } from '../ui/pager.js';
import { badge, card, code, empty, facts, muted, pageHeader, table, tags } from '../ui/parts.js';

/** @import { Limit, Page, Plan, Route } from '../lib/types.js' */

/**
 * Every version of every plan, in ascending order.
 * @returns {Promise<Plan[]>}
 */
export async function readPlans() {
  return (await list('/plans', 'plans')).rows;
}

/** @param {Plan[]} plans */
function newestVersions(plans) {
  return [...new Map(plans.map((plan) => [plan.id, plan])).values()];
}

/**
 * The choices of a drop-down list of plans.
 * @param {Plan[]} plans
 * @returns {[string, string][]}
 */
export function planOptions(plans) {
  return newestVersions(plans).map(({ id }) => [id, id]);
}

/**
 * The choices of a drop-down list of meters.
 * @returns {Promise<[string, string][]>}
 */
export async function readMeterOptions() {
  const { rows } = await list('/meters', 'meters');
  return [...new Set(['requests', ...rows.map(({ id }) => id)])].map((id) => [id, id]);
}

/** @param {string} window */
function windowText(window) {
  return window === 'open' ? 'in total' : `/ ${window.replace('_', ' ')}`;
}

/** @param {Limit} limit */
function allowance({ allowance: { quota, rate, permits } }) {
  if (quota) return [h('span.strong', {}, format.number(quota.units)), muted(` ${windowText(quota.window)}`)];
  if (rate) return [h('span.strong', {}, format.rate(rate.rate)), muted(`, burst ${format.number(rate.burst)}`)];
  return [h('span.strong', {}, format.number(permits ?? 0)), muted(' at the same time')];
}

/**
 * @param {Plan} plan
 * @param {(import('../ui/parts.js').Column<Limit> | false)[]} [more] Further columns.
 */
export function limitTable(plan, more = []) {
  /** @param {Limit} limit */
  const terms = (limit) => plan.terms.limits?.[limit.name] ?? {};
  // The tables of several plans line up with each other.
  const isPlain = more.length === 0;
  return h('div', { class: isPlain && 'even-columns' }, table(plan.limits, (limit) => limit.name, [
    { title: 'Limit', cell: (limit) => [limit.name, terms(limit).routes && h('div', {}, tags(terms(limit).routes ?? []))] },
    { title: 'Meter', cell: (limit) => limit.meter },
    { title: 'Allowance', class: isPlain ? 'wide' : undefined, cell: allowance },
    { title: 'Per', cell: (limit) => terms(limit).attribute ?? limit.per },
    { title: 'If exceeded', cell: (limit) => beyond({ ...terms(limit), overage: limit.allowance.quota?.overage }) },
    ...more,
  ], empty('No limits', 'Usage is unlimited, and is still metered.')));
}

/** @param {Plan} plan */
function planCard(plan) {
  const { scopes, features = {}, seats } = plan.terms;
  const offered = Object.entries(features).map(([name, value]) => (value === true ? name : `${name}: ${value}`));
  return card({ title: plan.id, key: plan.id, actions: badge(`Version ${plan.version}`) },
    (scopes || seats || offered.length > 0) && facts([
      ['Scopes', scopes && tags(scopes)],
      ['Features', offered.length > 0 && tags(offered)],
      ['Seats', seats && format.number(seats.count)],
    ]),
    limitTable(plan));
}

/** @type {Page} */
export function plansPage(refresh) {
  let first = 0;
  /** @param {number} index */
  const show = (index) => () => {
    first = index;
    refresh();
  };
  return async () => {
    const plans = newestVersions(await readPlans());
    const end = Math.min(first + PAGE_ROWS, plans.length);
    return [
      pageHeader({ title: 'Plans', about: ['The newest version of each plan. Change them with ', code('tollgate apply'), '.'] }),
      plans.length === 0 && h('section.card', {}, empty('No plans yet', 'Apply a catalog file to create some.')),
      plans.slice(first, end).map(planCard),
      pageButtons(`Plans ${first + 1} to ${end} of ${plans.length}`, first > 0 && show(first - PAGE_ROWS), end < plans.length && show(end)),
    ];
  };
}

/** @param {Route} route */
function cost(route) {
  const parts = [
    ...Object.entries(route.cost ?? {}).map(([meter, units]) => `${meter}: ${format.number(units)}`),
    ...Object.entries(route.reserve ?? {}).map(([meter, units]) => `${meter}: ${format.number(units)} reserved`),
    ...Object.entries(route.measure ?? {}).map(([meter, source]) => `${meter}: from ${source}`),
  ];
  if (parts.length === 0) return muted('Free');
  return [...parts.map((part) => h('div', {}, part)), route.charge_on === 'success' && h('div.muted.small', {}, 'only on success')];
}

/** @param {Route} route */
function needs({ public: isPublic, scopes, feature }) {
  if (isPublic) return badge('Public', 'good');
  if (!scopes && !feature) return muted('Any credential');
  return [scopes && tags(scopes), ' ', feature && badge(`Feature ${feature}`, 'info')];
}

/** @type {Page} */
export function routesPage(refresh) {
  const pager = new Pager(refresh);
  return async () => {
    const { rows, buttons } = await pager.load('/routes', 'routes');
    return [
      pageHeader({ title: 'Routes', about: 'What each request needs and what it costs. The most specific match wins.' }),
      h('section.card', {},
        table(/** @type {Route[]} */ (rows), (route) => route.id, [
          { title: 'Route', cell: (route) => h('span.strong', {}, route.id) },
          { title: 'Methods', cell: (route) => tags(route.match.split(' ')[0].replace('*', 'Any').split(',')) },
          { title: 'Path', cell: (route) => code(route.match.slice(route.match.indexOf(' ') + 1)) },
          { title: 'Needs', cell: needs },
          { title: 'Cost', cell: cost },
        ], empty('No routes', 'Without routes, every request needs a credential and costs one request.')),
        buttons),
    ];
  };
}
