// A table of keys, and the dialogs that rotate and revoke one.

import { path } from '../lib/api.js';
import { h } from '../lib/dom.js';
import * as format from '../lib/format.js';
import { askForChange, field, showSecret, toast } from './dialog.js';
import { badge, code, empty, muted, rowButton, table, tags, time, twoLines } from './parts.js';

/** @import { Key } from '../lib/types.js' */

/** @param {Key} key */
function status(key) {
  if (key.revoked) return badge('Revoked', 'bad');
  if (key.removed) return badge('Removed');
  if ((key.terms.expires ?? Infinity) <= Date.now()) return badge('Expired');
  return key.suspended ? badge('Suspended', 'warn') : badge('Active', 'good');
}

/**
 * The cluster only records the hour in which a key was last used.
 * @param {Key} key
 */
function lastUse({ last_used_ms: hour }) {
  if (hour === null) return muted('Never');
  return Date.now() - hour < format.HOUR_MS ? 'This hour' : time(hour);
}

/**
 * @param {Key[]} keys
 * @param {() => void} refresh
 * @param {{ mayRotate: boolean, mayRevoke: boolean, extra?: import('./parts.js').Column<Key> | false }} settings
 */
export function keyTable(keys, refresh, { mayRotate, mayRevoke, extra = false }) {
  /** @param {Key} key */
  const controls = (key) => !key.revoked && !key.removed && [
    mayRotate && key.kind === 'generated' && rowButton('Rotate', `key ${key.id}`, () => rotateKey(key, refresh)),
    rowButton('Revoke', `key ${key.id}`, () => revokeKey(key, refresh), 'bad'),
  ];
  return table(keys, (key) => key.id, [
    { title: 'Key', cell: (key) => twoLines(key.name ?? muted('Unnamed'), [code(key.id), key.kind !== 'generated' && ` · ${format.label(key.kind)}`]) },
    extra,
    { title: 'Status', cell: (key) => [status(key), ' ', key.environment === 'test' && badge('Test', 'info')] },
    { title: 'Scopes', cell: (key) => (key.terms.scopes ? tags(key.terms.scopes) : muted('All of the plan')) },
    { title: 'Last used', cell: lastUse },
    { title: 'Expires', cell: (key) => (key.terms.expires ? h('time', {}, format.date(key.terms.expires)) : muted('Never')) },
    mayRevoke && { title: 'Actions', class: 'controls', cell: controls },
  ], empty('No keys found'));
}

/**
 * @param {Key} key
 * @param {() => void} refresh
 */
function rotateKey(key, refresh) {
  askForChange({
    title: `Rotate key ${key.id}`,
    about: 'The key gets a new secret, and keeps its id and its usage.',
    fields: field('The old secret stops working', 'hours', {
      options: [['0', 'At once'], ['1', 'In an hour'], ['24', 'In a day'], ['168', 'In a week']],
      value: '24',
    }),
    verb: 'Rotate key',
    request: ({ hours }) => ({ path: path`/keys/${key.id}/rotate`, body: { overlap_ms: Number(hours) * format.HOUR_MS } }),
    done: ({ credential }) => showSecret('Key rotated', key.id, credential),
    refresh,
  });
}

/**
 * @param {Key} key
 * @param {() => void} refresh
 */
function revokeKey(key, refresh) {
  askForChange({
    title: `Revoke key ${key.id}`,
    about: `Requests with this key of ${key.license} are refused within a second. This cannot be undone.`,
    verb: 'Revoke key',
    destructive: true,
    request: () => ({ path: path`/keys/${key.id}/revoke` }),
    done: () => toast(`Key ${key.id} was revoked.`),
    refresh,
  });
}
