// The search above every page, and its results.
//
// The text may be a whole key. So it is sent only in the body of a request, never becomes part of an
// address, and is forgotten when the user leaves the results.

import { post } from '../lib/api.js';
import { h } from '../lib/dom.js';
import { namesOf } from '../lib/names.js';
import { card, customerLink, empty, licenseLink, licenseStatus, notice, pageHeader, searchBox, table, tags, twoLines } from '../ui/parts.js';
import { managedKeys } from './keys.js';

/** @import { Customer, Key, License, Page } from '../lib/types.js' */

const ADDRESS = '#/search';

let text = '';

/** @param {() => void} refresh */
export function searchBar(refresh) {
  return h('div', { role: 'search' }, searchBox('Search customers, licenses and keys', (typed) => {
    text = typed;
    if (location.hash === ADDRESS) refresh();
    else if (text) location.hash = ADDRESS;
  }, '/'));
}

export function forgetSearch() {
  text = '';
  const input = document.querySelector('[role=search] input');
  if (input instanceof HTMLInputElement) input.value = '';
}

/** @type {Page} */
export function searchPage(refresh) {
  const header = pageHeader({ title: 'Search', about: 'Type a part of a name, an id or the metadata, or paste a whole key.' });
  return async () => {
    if (!text) return [header];
    /** @type {{ customers: Customer[], licenses: License[], keys: Key[], more: boolean }} */
    const { customers, licenses, keys, more } = await post('/search', { q: text });
    const names = namesOf(customers);
    return [
      header,
      more && notice('info', 'These are only the first results. Type more to narrow them.'),
      card({ title: 'Customers' }, table(customers, ({ id }) => id, [
        { title: 'Customer', cell: ({ id, name }) => twoLines(customerLink(id, name), name && id) },
        { title: 'Metadata', cell: ({ metadata }) => tags(Object.entries(metadata).map((entry) => entry.join(': '))) },
      ], empty('Nothing matches'))),
      licenses.length > 0 && card({ title: 'Licenses' }, table(licenses, ({ id }) => id, [
        { title: 'License', cell: ({ id }) => licenseLink(id) },
        { title: 'Customer', cell: ({ customer }) => names.get(customer) ?? customer },
        { title: 'Plan', cell: ({ plan }) => plan },
        { title: 'Status', cell: licenseStatus },
      ])),
      keys.length > 0 && card({ title: 'Keys' }, managedKeys(keys, refresh, names)),
    ];
  };
}
