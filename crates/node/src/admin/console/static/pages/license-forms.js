// The dialogs that change a license: its plan, its own limits, and what is scheduled for it.

import { get, path } from '../lib/api.js';
import { h } from '../lib/dom.js';
import { WHOLE_NUMBER, askForChange, field, openDialog, toast } from '../ui/dialog.js';
import { STATUS_OPTIONS, button, notice } from '../ui/parts.js';
import { planOptions } from './plans.js';

/** @import { Content } from '../lib/dom.js' */
/** @import { License, Limit, Plan } from '../lib/types.js' */
/** @typedef {{ license: License, refresh: () => void }} Subject */

/** @type {[unit: string, text: string, perHour: number][]} */
const RATE_UNITS = [['s', 'Second', 3600], ['m', 'Minute', 60], ['h', 'Hour', 1]];

/**
 * @param {Subject} subject
 * @param {{ title: string, about: Content, fields?: Content, verb?: string }} form
 * @param {(values: Record<string, string>) => object | Promise<object>} body
 */
function edit({ license, refresh }, form, body) {
  /** @param {License} saved */
  const done = ({ warnings }) => (warnings
    ? openDialog('Saved, with a warning', (close) => [notice('warn', warnings.join('\n')), h('footer.actions', {}, button('Done', close))])
    : toast(`License ${license.id} was saved.`));
  askForChange({
    verb: 'Save',
    ...form,
    request: async (values) => ({ method: 'PATCH', path: path`/licenses/${license.id}`, body: await body(values) }),
    done,
    refresh,
  });
}

const onSwitchField = () => field('Quotas that both plans have', 'on_switch', {
  options: [['keep', 'Go on counting'], ['prorate', 'Go on counting, and prorate them'], ['reset', 'Start again at zero']],
  hint: 'A quota with another name or window has a count of its own.',
});

/** @type {(subject: Subject, plans: Plan[]) => void} */
export function changeLicense(subject, plans) {
  const { license } = subject;
  const fields = [
    h('div.pair', {},
      field('Plan', 'plan', { options: planOptions(plans), value: license.plan }),
      field('Status', 'status', { options: STATUS_OPTIONS, value: license.status })),
    onSwitchField(),
    field('Billing period', 'period', {
      options: [['keep', 'Go on with the running period'], ['new', 'Begin a new period now']],
      hint: 'A new period has whole quotas, and renews each month at this time.',
    }),
  ];
  // Only the fields that were edited are sent, so that a concurrent change of the other one stays.
  edit(subject, { title: `Change ${license.id}`, about: 'Edges follow the change within a second.', fields }, ({ plan, status, on_switch, period }) => ({
    ...(plan !== license.plan && { plan, plan_version: null, on_switch }),
    ...(status !== license.status && { status }),
    ...(period === 'new' && { new_period: true }),
  }));
}

/** @type {(subject: Subject, plans: Plan[]) => void} */
export function scheduleChange(subject, plans) {
  const fields = [
    h('div.pair', {},
      field('Plan', 'plan', { options: [['', 'Unchanged'], ...planOptions(plans)] }),
      field('Seats', 'seats', { ...WHOLE_NUMBER, placeholder: 'Unchanged' })),
    field('Time', 'at', { type: 'datetime-local', hint: 'In your time zone. Leave it empty for the end of the billing period.' }),
    onSwitchField(),
  ];
  const about = 'This replaces any change that is already scheduled.';
  edit(subject, { title: 'Schedule a change', about, fields, verb: 'Schedule' }, ({ plan, seats, at, on_switch }) => (
    { scheduled: { at: at ? new Date(at).toISOString() : 'period-end', ...(plan && { plan, on_switch }), ...(seats && { seats: Number(seats) }) } }));
}

/** @param {Subject} subject */
export function dropScheduled(subject) {
  edit(subject, { title: 'Drop the scheduled change', about: 'The license stays as it is now.', verb: 'Drop change' }, () => ({ scheduled: null }));
}

/** @param {Subject} subject */
export function changeSeats(subject) {
  const fields = field('Seats', 'seats', { ...WHOLE_NUMBER, value: subject.license.terms.seats, placeholder: 'As in the plan' });
  edit(subject, { title: 'Change the number of seats', about: 'This applies to this license only.', fields }, ({ seats }) => (
    { seats: seats ? Number(seats) : null }));
}

/**
 * The overrides of the other limits, as a request states them. A request replaces all overrides, so
 * they are read again: somebody may have added one while the dialog was open.
 * @param {Subject} subject
 * @param {Limit} edited
 */
async function otherOverrides({ license }, edited) {
  /** @type {License} */
  const { terms } = await get(path`/licenses/${license.id}`);
  return Object.entries(terms.overrides ?? {})
    .filter(([limit]) => limit !== edited.name)
    .map(([limit, { amount: { rate, ...amount }, until }]) => (
      { limit, ...amount, ...(rate && { rate: `${rate.rate}/h`, burst: rate.burst }), until: until && new Date(until).toISOString() }));
}

/**
 * The value of a `datetime-local` field.
 * @param {number} ms
 */
const localTime = (ms) => new Date(ms - new Date(ms).getTimezoneOffset() * 60_000).toISOString().slice(0, 16);

/** @type {(subject: Subject, limit: Limit) => void} */
export function overrideLimit(subject, limit) {
  const { quota, rate, permits } = limit.allowance;
  const [unit, , perHour] = RATE_UNITS.find(([, , each]) => (rate?.rate ?? 0) % each === 0) ?? RATE_UNITS[0];
  const end = subject.license.terms.overrides?.[limit.name]?.until ?? 0;
  const fields = [
    field('Allowance', 'amount', { ...WHOLE_NUMBER, required: true, value: rate ? rate.rate / perHour : quota?.units ?? permits }),
    rate && h('div.pair', {},
      field('Per', 'per', { options: RATE_UNITS.map(([value, text]) => [value, text]), value: unit }),
      field('Burst', 'burst', { ...WHOLE_NUMBER, required: true, value: rate.burst })),
    field('Until', 'until', {
      type: 'datetime-local', value: end > Date.now() && localTime(end), hint: 'In your time zone. Leave it empty to keep the allowance for good.',
    }),
  ];
  const about = 'This overrides the plan for this license only.';
  edit(subject, { title: `Change the limit ${limit.name}`, about, fields }, async ({ amount, per, burst, until }) => {
    const stated = rate ? { rate: `${Number(amount)}/${per}`, burst: Number(burst) } : { [quota ? 'quota' : 'permits']: Number(amount) };
    const own = { limit: limit.name, ...stated, ...(until && { until: new Date(until).toISOString() }) };
    return { override: [...await otherOverrides(subject, limit), own] };
  });
}

/** @type {(subject: Subject, limit: Limit) => void} */
export function removeOverride(subject, limit) {
  const form = { title: `Restore the limit ${limit.name}`, about: 'The plan’s allowance applies again.', verb: 'Restore' };
  edit(subject, form, async () => ({ override: await otherOverrides(subject, limit) }));
}
