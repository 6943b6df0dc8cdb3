// The seats of a license, and the dialogs that assign and release one.

import * as format from '../lib/format.js';
import { may } from '../lib/session.js';
import { askForChange, field, toast } from '../ui/dialog.js';
import { badge, button, card, empty, rowButton, table, time } from '../ui/parts.js';
import { changeSeats } from './license-forms.js';

/** @import { Content } from '../lib/dom.js' */
/** @import { Plan, Seat } from '../lib/types.js' */
/** @import { Subject } from './license-forms.js' */

/**
 * @param {Subject} subject
 * @param {Plan} plan
 * @param {{ rows: Seat[], buttons: Content }} page
 */
export function seatsCard(subject, plan, { rows, buttons }) {
  const limit = subject.license.terms.seats ?? plan.terms.seats?.count;
  const taken = rows.find((seat) => seat.environment === 'live')?.in_use ?? 0;
  return card({
    title: 'Seats',
    about: limit === undefined ? 'The number of users is not limited' : `${format.number(taken)} of ${format.number(limit)} taken`,
    actions: [
      may('customers') && button('Change seats', () => changeSeats(subject), { class: 'small' }),
      may('keys') && limit !== undefined && button('Assign seat', () => assign(subject), { class: 'small' }),
    ],
  }, table(rows, (seat) => `${seat.environment}/${seat.user}`, [
    { title: 'User', cell: (seat) => [seat.user, ' ', seat.environment === 'test' && badge('Test', 'info')] },
    { title: 'Taken by', cell: (seat) => (seat.assigned ? 'Assignment' : 'Use') },
    { title: 'Since', cell: (seat) => time(seat.since_ms) },
    may('keys') && { title: 'Actions', class: 'controls', cell: (seat) => rowButton('Release', `the seat of ${seat.user}`, () => release(subject, seat)) },
  ], limit !== undefined && empty('No seat is taken')), buttons);
}

/** @param {Subject} subject */
function assign({ license, refresh }) {
  askForChange({
    title: 'Assign a seat',
    about: 'The user keeps it until it is released.',
    fields: field('User', 'user', { required: true, hint: 'As your application names the user in checks.' }),
    verb: 'Assign seat',
    request: ({ user }) => ({ path: '/seats/assign', body: { license: license.id, user } }),
    done: () => toast('The seat was assigned.'),
    refresh,
  });
}

/** @type {(subject: Subject, seat: Seat) => void} */
function release({ license, refresh }, { user, environment }) {
  askForChange({
    title: `Release the seat of ${user}`,
    about: 'Another user can then take it.',
    verb: 'Release seat',
    request: () => ({ path: '/seats/release', body: { license: license.id, user, environment } }),
    done: () => toast('The seat was released.'),
    refresh,
  });
}
