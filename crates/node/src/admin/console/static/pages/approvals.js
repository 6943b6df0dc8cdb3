// Change requests that need a second person's approval.

import { describe, get, path } from '../lib/api.js';
import { h } from '../lib/dom.js';
import * as format from '../lib/format.js';
import { me } from '../lib/session.js';
import { askForChange, openDialog, toast } from '../ui/dialog.js';
import { diff } from '../ui/diff.js';
import { Pager } from '../ui/pager.js';
import { badge, button, card, code, empty, facts, muted, pageHeader, table, tags, time, twoLines } from '../ui/parts.js';
import { actionBadge } from './audit.js';

/** @import { Change, Page } from '../lib/types.js' */
/** @import { Tone } from '../ui/parts.js' */

/** @type {Record<string, Tone | undefined>} */
const TONES = { pending: 'warn', approved: 'good', rejected: 'bad' };

/** @param {Change} change */
const statusBadge = (change) => badge(format.label(change.status), TONES[change.status]);

/** @type {Page} */
export function approvalsPage(refresh) {
  const [waitingPager, allPager] = [new Pager(refresh), new Pager(refresh)];
  return async () => {
    const [policy, waiting, all] = await Promise.all([
      get('/approval-policy'),
      waitingPager.load('/changes', 'changes', { status: 'pending' }),
      allPager.load('/changes', 'changes'),
    ]);
    /** @type {(changes: Change[], isWaiting: boolean, ifEmpty: import('../lib/dom.js').Content) => import('../lib/dom.js').View} */
    const changeTable = (changes, isWaiting, ifEmpty) => table(changes, (change) => change.id, [
      { title: 'Request', class: 'wide', cell: (change) => twoLines(change.reason, `Request ${change.id} · ${format.count(change.records, 'record')}`) },
      { title: 'Changes', cell: (change) => tags(change.kinds) },
      { title: 'Requested by', cell: (change) => twoLines(requester(change), time(change.created_ms)) },
      isWaiting && { title: 'Expires', cell: (change) => time(change.expires_ms) },
      !isWaiting && { title: 'Status', cell: (change) => [statusBadge(change), change.decided_by && muted(` by ${change.decided_by}`)] },
      {
        title: 'Details',
        class: 'controls',
        cell: (change) => button(isWaiting ? 'Review' : 'Details', () => review(change.id, refresh), {
          class: 'small', 'aria-label': `${isWaiting ? 'Review' : 'Details of'} request ${change.id}`,
        }),
      },
    ], ifEmpty);
    return [
      pageHeader({
        title: 'Approvals',
        about: policy.kinds.length > 0
          ? ['A second person must approve changes to ', tags(policy.kinds)]
          : 'The approval policy is empty, so every change takes effect at once.',
      }),
      card({ title: 'Waiting for approval' }, changeTable(waiting.rows, true, empty('Nothing is waiting')), waiting.buttons),
      all.rows.length > 0 && card({ title: 'All requests' }, changeTable(all.rows, false, null), all.buttons),
    ];
  };
}

/**
 * @param {number} id
 * @param {() => void} refresh
 */
async function review(id, refresh) {
  /** @type {Change} */
  let change;
  try {
    change = await get(path`/changes/${id}`);
  } catch (error) {
    toast(describe(error));
    return;
  }
  const isPending = change.status === 'pending';
  const isOwn = [me()?.person, me()?.holder].some((name) => name && [change.person, change.holder].includes(name));
  const mayWithdraw = change.author === me()?.principal && me()?.role !== 'viewer';
  const hasRole = change.approver_roles.includes(me()?.role ?? '');
  /** @type {(verb: 'approve' | 'reject', close: () => void) => () => void} */
  const decide = (verb, close) => () => {
    close();
    askForChange({
      title: `${format.label(verb)} request ${id}`,
      about: verb === 'approve' ? 'The change takes effect at once.' : 'Nothing is changed, and the request cannot be approved later.',
      verb: format.label(verb),
      destructive: verb === 'reject',
      request: () => ({ path: path`/changes/${id}/${verb}` }),
      done: () => toast(`Request ${id} was ${verb === 'approve' ? 'approved' : 'rejected'}.`),
      refresh,
    });
  };
  openDialog(`Change request ${id}`, (close) => [
    facts([
      ['Status', statusBadge(change)],
      ['Requested by', `${requester(change)}, ${format.dateTime(change.created_ms)}`],
      ['Reason', change.reason],
      ['Decided by', change.decided_ms !== null && `${change.decided_by}, ${format.dateTime(change.decided_ms)}`],
      ['Their reason', change.decision_reason],
    ]),
    (change.diff ?? []).flatMap((record) => [
      h('p', {}, actionBadge(record.action), ' ', code(record.resource)),
      diff(record.before, record.after),
    ]),
    isPending && isOwn && h('p.muted', {}, 'You made this request, so another person must approve it.'),
    h('footer.actions', {},
      button('Close', close),
      isPending && (hasRole || mayWithdraw) && button(isOwn ? 'Withdraw' : 'Reject', decide('reject', close), { class: 'bad' }),
      isPending && hasRole && !isOwn && button('Approve', decide('approve', close), { class: 'primary' })),
  ], 'wide');
}

/** @param {Change} change */
function requester({ holder, person }) {
  return holder ? `${holder}, with a token from ${person}` : person;
}
