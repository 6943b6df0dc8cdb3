// The list of customers, the page of one customer, and the dialog that signs one up.

import { describe, get, path } from '../lib/api.js';
import { h } from '../lib/dom.js';
import { calendarOf, planOf, readQuotas } from '../lib/quotas.js';
import { may } from '../lib/session.js';
import { askForChange, field, showSecret, toast } from '../ui/dialog.js';
import { Pager } from '../ui/pager.js';
import { addButton, card, code, customerLink, empty, facts, licenseLink, muted, pageHeader, searchBox, table, twoLines } from '../ui/parts.js';
import { keyTable } from './keys.js';
import { licenseStatus } from './license.js';
import { planOptions, readPlans } from './plans.js';
import { usageBar } from './usage.js';

/** @import { Customer, License, Page } from '../lib/types.js' */

/**
 * The list shows the customers' licenses only if one request returns all licenses, because the API
 * would have to search all of them for each customer.
 */
const LICENSES_MAX = 1000;
const LICENSES_PER_ROW_MAX = 3;

/** @type {Page} */
export function customersPage(refresh) {
  const pager = new Pager(refresh);
  let query = '';
  let hasFewLicenses = true;
  const search = searchBox('Search by name or id', (text) => {
    query = text;
    pager.restart();
  });
  return async () => {
    const [{ rows, buttons }, all] = await Promise.all([
      pager.load('/customers', 'customers', { q: query }),
      hasFewLicenses && get('/licenses', { limit: LICENSES_MAX }),
    ]);
    hasFewLicenses = all.next === null;
    /** @type {(customer: Customer, show: (license: License) => import('../lib/dom.js').Content) => import('../lib/dom.js').Content} */
    const eachLicense = (customer, show) => {
      const own = /** @type {License[]} */ (all.licenses).filter((license) => license.customer === customer.id);
      const lines = own.slice(0, LICENSES_PER_ROW_MAX).map((license) => h('div.line', {}, show(license)));
      return [lines, own.length === 0 && muted('–'), own.length > lines.length && muted('…')];
    };
    return [
      pageHeader({
        title: 'Customers',
        about: 'Who pays for your API, and on which plans.',
        actions: [search, may('catalog') && addButton('New customer', () => signUp(refresh))],
      }),
      h('section.card', {},
        table(/** @type {Customer[]} */ (rows), (customer) => customer.id, [
          { title: 'Customer', cell: (customer) => twoLines(customerLink(customer.id, customer.name), customer.name && customer.id) },
          hasFewLicenses && { title: 'License', cell: (customer) => eachLicense(customer, (license) => licenseLink(license.id)) },
          hasFewLicenses && { title: 'Plan', cell: (customer) => eachLicense(customer, (license) => license.plan) },
          hasFewLicenses && { title: 'Status', cell: (customer) => eachLicense(customer, licenseStatus) },
          { title: 'Time zone', cell: (customer) => calendarOf(customer).zone },
          { title: 'Billing day', class: 'number', cell: (customer) => calendarOf(customer).billingDay },
        ], query ? empty('No customer matches', `No name or id contains “${query}”.`) : empty('No customers yet')),
        buttons),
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
      pageHeader({ title: customer.name ?? customer.id, trail: [h('a', { href: '#/customers' }, 'Customers')] }),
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
      card({ title: 'Keys' }, keyTable(keys.rows, refresh, { showsLicense: true }), keys.buttons),
    ];
  };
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
