// The frame around every page: the sidebar, the user and the theme.

import { find, h } from '../lib/dom.js';
import { label } from '../lib/format.js';
import { icon } from './icons.js';
import { badge, button } from './parts.js';

/** @import { Content } from '../lib/dom.js' */
/** @import { Me } from '../lib/types.js' */
/** @import { IconName } from './icons.js' */

export const PENDING_SHOWN_MAX = 99;
const THEME_ITEM = 'tollgate.theme';

/** @type {[heading: string, entries: [section: IconName, text: string][]][]} */
const NAVIGATION = [
  ['', [['overview', 'Overview'], ['customers', 'Customers'], ['keys', 'Keys'], ['billing', 'Billing']]],
  ['Catalog', [['plans', 'Plans'], ['routes', 'Routes'], ['limits', 'Rate limiter']]],
  ['Operations', [['approvals', 'Approvals'], ['audit', 'Audit log'], ['cluster', 'Cluster']]],
];

/** Applies the theme that the user has chosen. Without a choice the system's setting holds. */
export function applyTheme() {
  document.documentElement.dataset.theme = localStorage.getItem(THEME_ITEM) ?? 'system';
}

function switchTheme() {
  const system = matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light';
  if ((localStorage.getItem(THEME_ITEM) ?? system) === system) {
    localStorage.setItem(THEME_ITEM, system === 'dark' ? 'light' : 'dark');
  } else {
    localStorage.removeItem(THEME_ITEM);
  }
  applyTheme();
}

export function brand() {
  return h('div.brand', {}, h('img', { src: '/console/icon.svg', alt: '', width: 28, height: 28 }), 'Tollgate');
}

/** @type {(name: IconName, text: string, onclick: () => void) => Content} */
const iconButton = (name, text, onclick) =>
  button(icon(name), onclick, { class: 'quiet small', 'aria-label': text, title: text });

/**
 * @param {{ me: Me, section: string, pending: number, isLive: boolean, redraw: () => void, signOut: () => void }} state
 * @param {Content[]} content
 */
export function shell({ me, section, pending, isLive, redraw, signOut }, ...content) {
  const waiting = pending > PENDING_SHOWN_MAX ? `${PENDING_SHOWN_MAX}+` : String(pending);
  const links = NAVIGATION.flatMap(([heading, entries]) => [
    heading && h('p', {}, heading),
    ...entries.map(([name, text]) =>
      h('a', { href: `#/${name}`, 'aria-current': name === section && 'page' },
        icon(name), text, name === 'approvals' && pending > 0 && badge(waiting, 'warn'))),
  ]);
  return h('div.shell', {},
    button('Skip to the page', () => find('h1').focus(), { class: 'skip' }),
    h('div.rail', {}, h('aside.sidebar', {},
      brand(),
      h('nav', { 'aria-label': 'Pages' }, links),
      h('p.live', { class: isLive ? 'good' : 'bad' }, isLive ? 'Updating live' : 'Not up to date'),
      h('div.user', {},
        h('div', { title: me.principal }, h('div.strong', {}, me.holder ?? me.person), h('div.muted.small', {}, `${label(me.role)} · ${me.method}`)),
        iconButton('theme', 'Switch between light and dark', () => {
          switchTheme();
          redraw();
        }),
        iconButton('leave', 'Sign out', signOut)))),
    h('main', {}, ...content));
}
