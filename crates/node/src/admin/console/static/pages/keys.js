// The list of keys, and the dialog that creates one.

import { h } from '../lib/dom.js';
import { readNames } from '../lib/names.js';
import { may } from '../lib/session.js';
import { EXPIRY_OPTIONS, askForChange, field, showSecret } from '../ui/dialog.js';
import { keyTable } from '../ui/keys.js';
import { Pager } from '../ui/pager.js';
import { addButton, customerLink, licenseLink, pageHeader, twoLines } from '../ui/parts.js';

/** @import { Key, Page } from '../lib/types.js' */

/** @type {Page} */
export function keysPage(refresh) {
  const pager = new Pager(refresh);
  return async () => {
    const { rows, buttons } = await pager.load('/keys', 'keys');
    return [
      pageHeader({
        title: 'Keys',
        about: 'The credentials with which customers call your API. To find one, search for its name or id, or paste it.',
        actions: may('keys') && addButton('Create key', () => createKey('', refresh)),
      }),
      h('section.card', {}, managedKeys(rows, refresh, await readNames(rows)), buttons),
    ];
  };
}

/**
 * A column with the customer's name and the license.
 * @param {Map<string, string | null>} names
 * @returns {import('../ui/parts.js').Column<{ customer?: string | null, license: string }>}
 */
export const ownerColumn = (names) => ({
  title: 'Customer',
  cell: ({ customer, license }) => twoLines(customer && customerLink(customer, names.get(customer)), licenseLink(license)),
});

/**
 * A table of keys with the controls of the user's role.
 * @param {Key[]} keys
 * @param {() => void} refresh
 * @param {Map<string, string | null>} [names] With these, the table says whose each key is.
 */
export function managedKeys(keys, refresh, names) {
  return keyTable(keys, refresh, { mayRotate: may('keys'), mayRevoke: may('keys'), extra: names && ownerColumn(names) });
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
        field('Expires', 'expires', { options: EXPIRY_OPTIONS })),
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
