// One license: its usage, refusals, limits, credits, keys, seats and statements.

import { get, list, path } from '../lib/api.js';
import { h } from '../lib/dom.js';
import * as format from '../lib/format.js';
import { calendarOf, planOf, readQuotas } from '../lib/quotas.js';
import { may } from '../lib/session.js';
import { Pager } from '../ui/pager.js';
import { addButton, badge, button, card, customerLink, licenseStatus, muted, pageHeader, rowButton, segments } from '../ui/parts.js';
import { refusalsCard } from '../ui/refusals.js';
import { statementsCard } from '../ui/statements.js';
import { creditsCard } from './credits.js';
import { createKey, managedKeys } from './keys.js';
import { changeLicense, dropScheduled, overrideLimit, removeOverride, scheduleChange } from './license-forms.js';
import { limitTable, readPlans } from './plans.js';
import { seatsCard } from './seats.js';
import { statementChanges } from './statement-forms.js';
import { dailyUsage, quotaUsage } from './usage.js';

/** @import { QuotaUsage } from '../lib/quotas.js' */
/** @import { Customer, License, Limit, Page, Plan, Status } from '../lib/types.js' */
/** @import { Subject } from './license-forms.js' */

/** The most licenses of a customer whose usage is added up for the chart of a shared quota. */
const SHARERS_MAX = 10;
/** The cluster version from which statements are kept. */
const STATEMENTS_VERSION = 3;

/** @type {Page} */
export function licensePage(refresh, id) {
  const [keyPager, creditPager, seatPager, statementPager] = Array.from({ length: 4 }, () => new Pager(refresh));
  let chosen = '';
  return async () => {
    /** @type {[License, Plan[], Status]} */
    const [license, plans, { ledger_time_ms: ledgerTime, cluster_version: version }] =
      await Promise.all([get(path`/licenses/${id}`), readPlans(), get('/status')]);
    const [customer, refusals, keys, credits, seats, statements] = await Promise.all([
      /** @type {Promise<Customer>} */ (get(path`/customers/${license.customer}`)),
      get(path`/licenses/${id}/refusals`),
      keyPager.load('/keys', 'keys', { license: license.id }),
      creditPager.load('/credits', 'credits', { license: license.id }),
      seatPager.load('/seats', 'seats', { license: license.id }),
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
    const { expires, billing_anchor: anchor } = license.terms;
    const subject = { license, refresh };
    return [
      pageHeader({
        title: customer.name ?? customer.id,
        trail: [h('a', { href: '#/customers' }, 'Customers'), customerLink(customer.id, customer.name)],
        status: licenseStatus(license),
        about: [
          `License ${license.id} · Plan ${plan.id}, ${license.version === null ? 'version' : 'pinned to version'} ${plan.version}`,
          anchor === undefined ? ` · Billing day ${calendarOf(customer, license).billingDay}` : ` · Renews monthly from ${format.dateTime(anchor)}`,
          expires !== undefined && ` · Expires ${format.date(expires)}`,
        ],
        actions: [
          may('customers') && button('Change license', () => changeLicense(subject, plans)),
          may('customers') && button('Schedule change', () => scheduleChange(subject, plans)),
          may('keys') && addButton('Create key', () => createKey(license.id, refresh)),
        ],
      }),
      scheduledNotice(subject),
      h('div.stack', {}, usage),
      refusalsCard(refusals, keys.rows),
      limitsCard(subject, plan, ledgerTime),
      creditsCard(subject, plan, credits),
      card({ title: 'Keys' }, managedKeys(keys.rows, refresh), keys.buttons),
      seatsCard(subject, plan, seats),
      statements && statementsCard(statements, statementChanges(refresh)),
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

/** @param {Subject} subject */
function scheduledNotice(subject) {
  if (!subject.license.scheduled) return false;
  const { at, plan, seats, unset_seats: unsetsSeats } = subject.license.scheduled;
  const parts = [plan && `the plan ${plan}`, seats !== null && format.count(seats, 'seat'), unsetsSeats && 'the seats of its plan'];
  return h('div.notice.info.spread', {},
    `On ${format.dateTime(at)}, this license changes to ${parts.filter(Boolean).join(' and ')}.`,
    may('customers') && button('Drop change', () => dropScheduled(subject), { class: 'small' }));
}

/** @type {(subject: Subject, plan: Plan, now: number) => import('../lib/dom.js').View} */
function limitsCard(subject, plan, now) {
  const overrides = new Map(Object.entries(subject.license.terms.overrides ?? {}).filter(([, { until }]) => (until ?? Infinity) > now));
  /** @param {Limit} limit */
  const source = ({ name }) => {
    const until = overrides.get(name)?.until;
    return overrides.has(name) ? [badge('Override', 'info'), until && muted(` until ${format.date(until)}`)] : muted('Plan');
  };
  /** @param {Limit} limit */
  const controls = (limit) => [
    overrides.has(limit.name) && rowButton('Restore', `the limit ${limit.name}`, () => removeOverride(subject, limit)),
    rowButton('Change', `the limit ${limit.name}`, () => overrideLimit(subject, limit)),
  ];
  return card({ title: 'Limits' },
    limitTable(plan, [{ title: 'Set by', cell: source }, may('customers') && { title: 'Actions', class: 'controls', cell: controls }]));
}
