// The credits of a license, and the dialogs that add and void them.

import { path } from '../lib/api.js';
import { h } from '../lib/dom.js';
import * as format from '../lib/format.js';
import { may } from '../lib/session.js';
import { EXPIRY_OPTIONS, WHOLE_NUMBER, askForChange, field, toast } from '../ui/dialog.js';
import { badge, button, card, empty, muted, rowButton, table, time, twoLines } from '../ui/parts.js';

/** @import { Content } from '../lib/dom.js' */
/** @import { Credit, Plan } from '../lib/types.js' */
/** @import { Subject } from './license-forms.js' */

/** @param {Credit} credit */
const left = ({ units, spent, voided, expired }) => (expired ? 0 : units - spent - voided);

/** @param {Credit} credit */
function expiry({ voided, expired, expires_at_ms: end }) {
  if (voided > 0 || expired) return badge(voided > 0 ? 'Voided' : 'Expired');
  return end === null ? muted('Never') : format.date(end);
}

/**
 * @param {Subject} subject
 * @param {Plan} plan
 * @param {{ rows: Credit[], buttons: Content }} page
 */
export function creditsCard(subject, plan, { rows, buttons }) {
  const meters = [...new Set(plan.limits.filter((limit) => limit.allowance.quota).map((limit) => limit.meter))];
  const actions = may('credits') && meters.length > 0 && button('Add credits', () => addCredits(subject, meters), { class: 'small' });
  return (meters.length > 0 || rows.length > 0) && card({ title: 'Credits', about: 'Prepaid units, which are used after the quota', actions },
    table(rows, (credit) => credit.id, [
      { title: 'Credit', cell: (credit) => twoLines(`${format.number(credit.units)} ${credit.meter}`, ['Added ', time(credit.added_at_ms)]) },
      rows.some((credit) => credit.order) && { title: 'Order', cell: (credit) => h('span.wrapped', {}, credit.order) },
      { title: 'Expires', cell: expiry },
      { title: 'Spent', class: 'number', cell: (credit) => format.number(credit.spent) },
      { title: 'Left', class: 'number', cell: (credit) => format.number(left(credit)) },
      may('credits') && {
        title: 'Actions',
        class: 'controls',
        cell: (credit) => left(credit) > 0 && rowButton('Void', `credit ${credit.id}`, () => voidCredit(subject, credit), 'bad'),
      },
    ], empty('No credits')),
    buttons);
}

/** @type {(subject: Subject, meters: string[]) => void} */
function addCredits({ license, refresh }, meters) {
  askForChange({
    title: `Add credits to ${license.id}`,
    about: 'They can be used at once.',
    fields: [
      h('div.pair', {},
        field('Units', 'units', { ...WHOLE_NUMBER, min: 1, required: true }),
        field('Meter', 'meter', { options: meters.map((meter) => [meter, meter]) })),
      field('Expires', 'expires', { options: EXPIRY_OPTIONS }),
      field('Order', 'order', { maxlength: 255, hint: 'Optional. A license gets one credit for each order.' }),
    ],
    verb: 'Add credits',
    request: ({ units, meter, expires, order }) => ({
      path: '/credits',
      body: { license: license.id, meter, units: Number(units), expires: expires || undefined, order: order || undefined },
    }),
    done: ({ repeated }) => toast(repeated ? 'Nothing was added, because this order already has its credit.' : 'The credits were added.'),
    refresh,
  });
}

/** @type {(subject: Subject, credit: Credit) => void} */
function voidCredit({ refresh }, credit) {
  askForChange({
    title: `Void credit ${credit.id}`,
    about: 'The units that are not spent yet are taken back.',
    verb: 'Void credit',
    destructive: true,
    request: () => ({ path: path`/credits/${credit.id}/void` }),
    done: () => toast('The credit was voided.'),
    refresh,
  });
}
