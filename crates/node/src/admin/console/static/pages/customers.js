// The list of customers, the page of one customer, and the dialog that signs one up.

import { describe, get, path } from '../lib/api.js';
import { h } from '../lib/dom.js';
import * as format from '../lib/format.js';
import { namesOf } from '../lib/names.js';
import { calendarOf, planOf, readQuotas } from '../lib/quotas.js';
import { may } from '../lib/session.js';
import { askForChange, field, openDialog, secretBox, showSecret, toast } from '../ui/dialog.js';
import { usageBar, usageOf } from '../ui/limits.js';
import { Pager } from '../ui/pager.js';
import {
  STATUS_OPTIONS, addButton, button, card, code, customerLink, empty, facts, licenseLink, licenseStatus, muted, pageHeader, picker, table, twoLines,
} from '../ui/parts.js';
import { managedKeys } from './keys.js';
import { planOptions, readMeterOptions, readPlans } from './plans.js';

/** @import { Customer, License, Page, Summary } from '../lib/types.js' */

/** @type {Page} */
export function customersPage(refresh) {
  const pager = new Pager(refresh);
  const query = { sort: 'name', plan: '', status: '', meter: 'requests' };
  /** @type {(text: string, name: keyof query, choices: [string, string][]) => import('../lib/dom.js').View} */
  const choice = (text, name, choices) => picker(text, choices, query[name], (value) => {
    query[name] = value;
    pager.restart();
  });
  return async () => {
    const [{ rows, buttons, total = 0 }, plans, meters] =
      await Promise.all([pager.load('/summaries', 'summaries', query), readPlans(), readMeterOptions()]);
    return [
      pageHeader({
        title: 'Customers',
        about: 'Who pays for your API, with one row for each license.',
        actions: may('customers') && addButton('New customer', () => signUp(refresh)),
      }),
      card({
        title: `${format.number(total)} in total`,
        actions: [
          choice('Filter by plan', 'plan', [['', 'All plans'], ...planOptions(plans)]),
          choice('Filter by status', 'status', [['', 'Any status'], ...STATUS_OPTIONS]),
          meters.length > 1 && choice('Meter', 'meter', meters),
          choice('Sort', 'sort', [['name', 'By name'], ['usage', 'Most usage first'], ['quota', 'Fullest quota first']]),
        ],
      }, table(/** @type {Summary[]} */ (rows), (row) => `${row.customer}/${row.license?.id}`, [
        { title: 'Customer', cell: ({ customer, name }) => twoLines(customerLink(customer, name), name && customer) },
        { title: 'License', cell: ({ license }) => (license ? licenseLink(license.id) : muted('None')) },
        { title: 'Plan', cell: ({ license }) => license?.plan },
        { title: 'Status', cell: ({ license }) => license && licenseStatus(license) },
        { title: 'Last 30 days', class: 'number', cell: ({ license, units }) => license && [format.number(units), muted(` ${query.meter}`)] },
        { title: 'Fullest quota', class: 'wide', cell: ({ quota }) => quota && usageBar(usageOf(quota)) },
      ], empty(query.plan || query.status ? 'No license matches' : 'No customers yet')), buttons),
    ];
  };
}

/** @type {Page} */
export function customerPage(refresh, id) {
  const [licensePager, keyPager] = [new Pager(refresh), new Pager(refresh)];
  return async () => {
    const [customer, licenses, keys, plans, { ledger_time_ms: now }] = await Promise.all([
      /** @type {Promise<Customer>} */ (get(path`/customers/${id}`)),
      licensePager.load('/licenses', 'licenses', { customer: id }),
      keyPager.load('/keys', 'keys', { customer: id }),
      readPlans(),
      get('/status'),
    ]);
    const rows = await Promise.all(licenses.rows.map(async (/** @type {License} */ license) => (
      { license, quotas: await readQuotas(customer, license, planOf(license, plans, now), now) })));
    const { zone, billingDay } = calendarOf(customer);
    return [
      pageHeader({
        title: customer.name ?? customer.id,
        trail: [h('a', { href: '#/customers' }, 'Customers')],
        actions: may('customers') && button('Create portal link', () => createPortalLink(customer, refresh)),
      }),
      h('div.columns', {},
        card({ title: 'Licenses' },
          table(rows, ({ license }) => license.id, [
            { title: 'License', cell: ({ license }) => licenseLink(license.id) },
            { title: 'Plan', cell: ({ license }) => license.plan },
            { title: 'Status', cell: ({ license }) => licenseStatus(license) },
            { title: 'Usage', class: 'wide', cell: ({ quotas }) => (quotas.length > 0 ? h('div.body', {}, quotas.map(usageBar)) : muted('No quota')) },
          ], empty('No licenses')),
          licenses.buttons),
        card({ title: 'Details' },
          facts([['Id', code(customer.id)], ['Time zone', zone], ['Billing day', billingDay], ...Object.entries(customer.metadata ?? {})]))),
      card({ title: 'Keys' }, managedKeys(keys.rows, refresh, namesOf([customer])), keys.buttons),
    ];
  };
}

/** @type {(customer: Customer, refresh: () => void) => void} */
function createPortalLink(customer, refresh) {
  askForChange({
    title: 'Create a portal link',
    about: `Whoever opens it acts as ${customer.name ?? customer.id}, and can manage their keys.`,
    verb: 'Create link',
    request: () => ({ path: '/portal-sessions', body: { customer: customer.id } }),
    done: ({ url, expires_ms: end }) => openDialog('Portal link', (close) => [
      h('p.muted', {}, `It works once, until ${format.clock(end)}.`),
      secretBox(url),
      h('footer.actions', {}, button('Done', close, { class: 'primary' })),
    ]),
    refresh,
  });
}

/** @param {() => void} refresh */
async function signUp(refresh) {
  const plans = await readPlans().catch((error) => toast(describe(error)));
  if (!plans) return;
  askForChange({
    title: 'New customer',
    about: 'This creates a customer, a license with the same id, and a first key.',
    fields: [
      h('div.pair', {}, field('Id', 'id', { required: true }), field('Name', 'name', { placeholder: 'Optional' })),
      h('div.pair', {},
        field('Plan', 'plan', { options: planOptions(plans), required: true }),
        field('Time zone', 'zone', { options: ['UTC', ...Intl.supportedValuesOf('timeZone')].map((zone) => [zone, zone]) })),
    ],
    verb: 'Create customer',
    request: ({ id, name, plan, zone }) => ({
      path: '/signups',
      body: { customer: { id, name: name || undefined, time_zone: zone === 'UTC' ? undefined : zone }, license: { plan }, key: {} },
    }),
    done: ({ key, credential }) => showSecret('Customer created', key.id, credential),
    refresh,
  });
}
