// The list of keys, and the dialogs that create, rotate and revoke one.

import { path } from '../lib/api.js';
import { h } from '../lib/dom.js';
import * as format from '../lib/format.js';
import { may } from '../lib/session.js';
import { askForChange, field, showSecret, toast } from '../ui/dialog.js';
import { Pager } from '../ui/pager.js';
import { addButton, badge, button, code, empty, licenseLink, muted, pageHeader, searchBox, table, tags, time, twoLines } from '../ui/parts.js';

/** @import { Key, Page } from '../lib/types.js' */

/** @type {Page} */
export function keysPage(refresh) {
  const pager = new Pager(refresh);
  let license = '';
  const filter = searchBox('Filter by license id', (text) => {
    license = text;
    pager.restart();
  });
  return async () => {
    // An id has no whitespace, and the API would refuse one that does.
    const { rows, buttons } = await pager.load('/keys', 'keys', { license: license.replaceAll(/\s/g, '') });
    return [
      pageHeader({
        title: 'Keys',
        about: 'The credentials with which customers call your API.',
        actions: [filter, may('keys') && addButton('Create key', () => createKey(rows.length > 0 ? license : '', refresh))],
      }),
      h('section.card', {}, keyTable(rows, refresh, { showsLicense: true }), buttons),
    ];
  };
}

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
 * @param {{ showsLicense: boolean }} settings
 */
export function keyTable(keys, refresh, { showsLicense }) {
  /** @param {Key} key */
  const controls = (key) => !key.revoked && !key.removed && [
    key.kind === 'generated' && button('Rotate', () => rotateKey(key, refresh), { class: 'small', 'aria-label': `Rotate key ${key.id}` }),
    button('Revoke', () => revokeKey(key, refresh), { class: 'small bad', 'aria-label': `Revoke key ${key.id}` }),
  ];
  return table(keys, (key) => key.id, [
    { title: 'Key', cell: (key) => twoLines(key.name ?? muted('Unnamed'), [code(key.id), key.kind !== 'generated' && ` · ${format.label(key.kind)}`]) },
    showsLicense && { title: 'License', cell: (key) => licenseLink(key.license) },
    { title: 'Status', cell: (key) => [status(key), ' ', key.environment === 'test' && badge('Test', 'info')] },
    { title: 'Scopes', cell: (key) => (key.terms.scopes ? tags(key.terms.scopes) : muted('All of the plan')) },
    { title: 'Last used', cell: lastUse },
    { title: 'Expires', cell: (key) => (key.terms.expires ? h('time', {}, format.date(key.terms.expires)) : muted('Never')) },
    may('keys') && { title: 'Actions', class: 'controls', cell: controls },
  ], empty('No keys found'));
}

/**
 * @param {string} license The license to propose, which may be empty.
 * @param {() => void} refresh
 */
export function createKey(license, refresh) {
  askForChange({
    title: 'Create a key',
    about: 'Its secret is shown once, in the next step.',
    fields: [
      h('div.pair', {},
        field('License', 'license', { required: true, value: license }),
        field('Name', 'name', { placeholder: 'Optional', autofocus: license !== '' })),
      h('div.pair', {},
        field('Environment', 'environment', { options: [['live', 'Live'], ['test', 'Test']] }),
        field('Expires', 'expires', { options: [['', 'Never'], ['30d', 'In 30 days'], ['90d', 'In 90 days'], ['365d', 'In a year']] })),
      field('Scopes', 'scopes', { placeholder: 'All of the plan', hint: 'To restrict the key, list scopes with commas between them.' }),
    ],
    verb: 'Create key',
    request: (values) => ({
      path: '/keys',
      body: {
        license: values.license,
        environment: values.environment,
        name: values.name || undefined,
        expires: values.expires || undefined,
        scopes: values.scopes ? values.scopes.split(/[\s,]+/).filter(Boolean) : undefined,
      },
    }),
    done: ({ key, credential }) => showSecret('Key created', key, credential),
    refresh,
  });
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
