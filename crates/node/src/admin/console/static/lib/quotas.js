// Joins a license with its plan and its accounts, to find how much of each quota it has used.

import { get } from './api.js';
import { windowAt } from './calendar.js';

/** @import { Account, Customer, License, Limit, Plan, Quota } from './types.js' */
/** @import { Calendar, Span } from './calendar.js' */

/**
 * @typedef {object} QuotaUsage
 * @property {Limit} limit
 * @property {Quota} quota
 * @property {string} zone
 * @property {Span | null} span The current window, or `null` if the quota never resets.
 * @property {number} used
 * @property {number} capacity The quota together with the credits that extend it.
 * @property {number} credits The part of the capacity that credits give.
 * @property {number} overage
 */

/** The most pages of one owner's accounts that are read. */
const PAGES_MAX = 20;

/**
 * @param {Customer} customer
 * @param {License} [license]
 * @returns {Calendar}
 */
export function calendarOf(customer, license) {
  return {
    zone: (license?.calendar.time_zone ?? customer.calendar.time_zone)?.name ?? 'UTC',
    billingDay: license?.calendar.billing_day ?? customer.calendar.billing_day ?? 1,
    anchor: license?.terms.billing_anchor,
  };
}

/**
 * The version of its plan that a license is on, with the license's overrides.
 * @param {License} license
 * @param {Plan[]} plans Every version, in ascending order.
 * @param {number} now
 * @returns {Plan}
 */
export function planOf(license, plans, now) {
  const plan = plans.findLast(({ id, version }) => id === license.plan && version === (license.version ?? version));
  const limits = (plan?.limits ?? []).map((limit) => {
    const override = license.terms.overrides?.[limit.name];
    if (override === undefined || (override.until ?? Infinity) <= now) return limit;
    const [{ quota, rate, permits }, { amount }] = [limit.allowance, override];
    const allowance = {
      quota: quota && { ...quota, units: amount.quota ?? quota.units },
      rate: rate && (amount.rate ?? rate),
      permits: permits && (amount.permits ?? permits),
    };
    return { ...limit, allowance };
  });
  return { id: license.plan, version: 0, terms: {}, ...plan, limits };
}

/**
 * Reads the accounts whose ids begin with `owner`, and skips those of keys and users, which can be many.
 * @param {string} customer
 * @param {string} owner
 */
async function accountsOf(customer, owner) {
  /** @type {Account[]} */
  const accounts = [];
  // The cursor must be an account id. No name of a limit sorts before `+`.
  let after = `${owner}+/open`;
  for (let count = 0; count < PAGES_MAX && after?.startsWith(owner); count += 1) {
    const page = await get('/accounts', { customer, after });
    accounts.push(...page.accounts);
    after = page.next;
  }
  return accounts;
}

/**
 * The live usage of the quotas that count per customer or per license.
 * @param {Customer} customer
 * @param {License} license
 * @param {Plan} plan
 * @param {number} now The cluster's time.
 * @returns {Promise<QuotaUsage[]>}
 */
export async function readQuotas(customer, license, plan, now) {
  const owners = [
    { per: 'customer', owner: `live/${customer.id}/-/customer/` },
    { per: 'license', owner: `live/${customer.id}/${license.id}/license/` },
  ];
  const found = await Promise.all(owners.map(async ({ per, owner }) => {
    const limits = plan.limits.filter((limit) => limit.per === per && limit.allowance.quota);
    const accounts = limits.length > 0 ? await accountsOf(customer.id, owner) : [];
    return limits.map((limit) => {
      const quota = /** @type {Quota} */ (limit.allowance.quota);
      const prefix = `${owner}${limit.name}/${quota.window}`;
      // The id of an account ends with the start of its count, which a change of plan can move.
      /** @param {Account} row */
      const startOf = (row) => Date.parse(row.account.slice(prefix.length + 1));
      const calendar = calendarOf(customer, per === 'license' || quota.window === 'billing_period' ? license : undefined);
      const span = windowAt(quota.window, calendar, now);
      // An account knows its own bounds, which differ from the stated calendar's while that has not begun.
      const account = accounts.findLast((row) =>
        row.account.startsWith(prefix) && (row.end_ms === null || (startOf(row) <= now && now < row.end_ms)));
      const capacity = account ? Math.max(account.limit ?? 0, account.included + account.credits + account.remaining) : quota.units;
      return {
        limit,
        quota,
        zone: calendar.zone,
        span: account?.end_ms ? { start: startOf(account), end: account.end_ms } : span,
        used: account?.settled ?? 0,
        overage: account?.overage ?? 0,
        capacity,
        credits: capacity - (account?.limit ?? capacity),
      };
    });
  }));
  return found.flat();
}
