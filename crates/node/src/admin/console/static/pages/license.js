// One license: its usage, limits, keys and statements.

import { get, list, path } from '../lib/api.js';
import { h } from '../lib/dom.js';
import * as format from '../lib/format.js';
import { calendarOf, planOf, readQuotas } from '../lib/quotas.js';
import { may } from '../lib/session.js';
import { askForChange, field, toast } from '../ui/dialog.js';
import { Pager } from '../ui/pager.js';
import { addButton, badge, button, card, customerLink, pageHeader, segments } from '../ui/parts.js';
import { createKey, keyTable } from './keys.js';
import { limitTable, planOptions, readPlans } from './plans.js';
import { statementsCard } from './statements.js';
import { dailyUsage, quotaUsage } from './usage.js';

/** @import { QuotaUsage } from '../lib/quotas.js' */
/** @import { Customer, License, Page, Plan, Status } from '../lib/types.js' */
/** @import { Tone } from '../ui/parts.js' */

/** The most licenses of a customer whose usage is added up for the chart of a shared quota. */
const SHARERS_MAX = 10;
/** The cluster version from which statements are kept. */
const STATEMENTS_VERSION = 3;

/** @type {Record<string, Tone>} */
const STATUSES = { active: 'good', trialing: 'info', past_due: 'warn', suspended: 'bad', cancelled: 'neutral' };

/** @param {License} license */
export function licenseStatus({ status, terms }) {
  const hasExpired = status !== 'cancelled' && (terms.expires ?? Infinity) <= Date.now();
  return hasExpired ? badge('Expired', 'bad') : badge(format.label(status), STATUSES[status]);
}

/** @type {Page} */
export function licensePage(refresh, id) {
  const [keyPager, statementPager] = [new Pager(refresh), new Pager(refresh)];
  let chosen = '';
  return async () => {
    /** @type {[License, Plan[], Status]} */
    const [license, plans, { ledger_time_ms: ledgerTime, cluster_version: version }] =
      await Promise.all([get(path`/licenses/${id}`), readPlans(), get('/status')]);
    const [customer, keys, statements] = await Promise.all([
      /** @type {Promise<Customer>} */ (get(path`/customers/${license.customer}`)),
      keyPager.load('/keys', 'keys', { license: license.id }),
      version >= STATEMENTS_VERSION && statementPager.load('/statements', 'statements', { license: license.id }),
    ]);
    const plan = planOf(license, plans, ledgerTime);
    const quotas = await readQuotas(customer, license, plan, ledgerTime);
    const shown = quotas.find(({ limit }) => limit.name === chosen) ?? quotas.at(0);
    const switcher = quotas.length > 1 && segments('Quota', quotas.map(({ limit }) => [limit.name, limit.name]), shown?.limit.name ?? '', (name) => {
      chosen = name;
      refresh();
    });
    const usage = shown
      ? await quotaUsage(shown, { licenses: await sharers(license, shown, plans, ledgerTime), now: ledgerTime, switcher })
      : await dailyUsage(license.id, ledgerTime);
    const { expires, overrides } = license.terms;
    return [
      pageHeader({
        title: license.id,
        trail: [h('a', { href: '#/customers' }, 'Customers'), customerLink(customer.id, customer.name)],
        status: licenseStatus(license),
        about: [
          `Plan ${plan.id}, ${license.version === null ? 'version' : 'pinned to version'} ${plan.version}`,
          ` · Billing day ${calendarOf(customer, license).billingDay}`,
          expires !== undefined && ` · Expires ${format.date(expires)}`,
        ],
        actions: [
          may('catalog') && button('Change license', () => changeLicense(license, plans, refresh)),
          may('keys') && addButton('Create key', () => createKey(license.id, refresh)),
        ],
      }),
      h('div.stack', {}, usage),
      statements && statementsCard(statements),
      card({ title: 'Keys' }, keyTable(keys.rows, refresh, { showsLicense: false }), keys.buttons),
      card({ title: 'Limits', about: overrides && 'With the overrides of this license' }, limitTable(plan)),
    ];
  };
}

/**
 * The licenses whose usage makes up a quota's count, or none if their history cannot tell it.
 * @param {License} license
 * @param {QuotaUsage} usage
 * @param {Plan[]} plans
 * @param {number} now
 * @returns {Promise<string[]>}
 */
async function sharers(license, { limit }, plans, now) {
  // The history is kept by meter and not by route.
  if (planOf(license, plans, now).terms.limits?.[limit.name]?.routes) return [];
  if (limit.per === 'license') return [license.id];
  const { rows } = await list('/licenses', 'licenses', { customer: license.customer }, SHARERS_MAX + 1);
  if (rows.length > SHARERS_MAX) return [];
  return rows
    .filter((other) => planOf(other, plans, now).limits.some(({ name, per }) => name === limit.name && per === limit.per))
    .map((other) => other.id);
}

/**
 * @param {License} license
 * @param {Plan[]} plans
 * @param {() => void} refresh
 */
function changeLicense(license, plans, refresh) {
  askForChange({
    title: `Change ${license.id}`,
    about: 'Edges follow the change within a second.',
    fields: [
      h('div.pair', {},
        field('Plan', 'plan', { options: planOptions(plans), value: license.plan }),
        field('Status', 'status', { options: Object.keys(STATUSES).map((status) => [status, format.label(status)]), value: license.status })),
      field('If the plan changes', 'on_switch', {
        options: [['keep', 'Keep the usage so far'], ['prorate', 'Prorate the quotas'], ['reset', 'Start counting again']],
      }),
    ],
    verb: 'Save',
    // Only the fields that were edited are sent, so that a concurrent change of the other one stays.
    request: ({ plan, status, on_switch }) => ({
      method: 'PATCH',
      path: path`/licenses/${license.id}`,
      body: { ...(plan !== license.plan && { plan, plan_version: null, on_switch }), ...(status !== license.status && { status }) },
    }),
    done: () => toast(`License ${license.id} was saved.`),
    refresh,
  });
}
