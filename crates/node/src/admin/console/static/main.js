// Starts the console, shows the page that the address names, and keeps it up to date.

import { ApiError, describe, list } from './lib/api.js';
import { find, h, render } from './lib/dom.js';
import * as session from './lib/session.js';
import { approvalsPage } from './pages/approvals.js';
import { auditPage } from './pages/audit.js';
import { billingPage } from './pages/billing.js';
import { clusterPage } from './pages/cluster.js';
import { customerPage, customersPage } from './pages/customers.js';
import { keysPage } from './pages/keys.js';
import { licensePage } from './pages/license.js';
import { limitsPage, namespacePage } from './pages/limits.js';
import { overviewPage } from './pages/overview.js';
import { plansPage, routesPage } from './pages/plans.js';
import { forgetSearch, searchBar, searchPage } from './pages/search.js';
import { signInView } from './pages/sign-in.js';
import { empty, notice, pageHeader } from './ui/parts.js';
import { PENDING_SHOWN_MAX, applyTheme, shell } from './ui/shell.js';

/** @import { Content } from './lib/dom.js' */
/** @import { Page } from './lib/types.js' */

const REFRESH_MS = 5000;
const REFRESH_MS_MAX = 60_000;
/** A page that is slow to load, such as a ranking of very many licenses, rests this many times as long. */
const REST_FACTOR = 20;

/**
 * The pages by the form of their address, each with the sidebar entry that it belongs to.
 * @type {Map<string, [section: string, page: Page]>}
 */
const PAGES = new Map([
  ['overview', ['overview', overviewPage]],
  ['customers', ['customers', customersPage]],
  ['customers/*', ['customers', customerPage]],
  ['licenses/*', ['customers', licensePage]],
  ['keys', ['keys', keysPage]],
  ['billing', ['billing', billingPage]],
  ['search', ['search', searchPage]],
  ['plans', ['plans', plansPage]],
  ['routes', ['routes', routesPage]],
  ['limits', ['limits', limitsPage]],
  ['limits/*', ['limits', namespacePage]],
  ['approvals', ['approvals', approvalsPage]],
  ['audit', ['audit', auditPage]],
  ['cluster', ['cluster', clusterPage]],
]);

/** @type {Page} */
const missingPage = () => async () => pageHeader({ title: 'Page not found', about: 'Choose a page in the sidebar.' });

/**
 * The open page. `content` is the last result of `load`, and `failure` says why a newer one is missing.
 * @type {{ key: string, section: string, load: () => Promise<Content>, content?: Content, failure?: string } | null}
 */
let page = null;
/** The element that had the focus when the page was opened. */
let focusedAtOpening = document.activeElement;
let pending = 0;
let timer = 0;
/** Counts refreshes, so that a slow answer cannot replace a newer one. */
let newest = 0;

function draw() {
  const me = session.me();
  if (page === null || me === null) return;
  const { key, section, content, failure } = page;
  render(find('#app'), shell({ me, section, pending, isLive: !failure, redraw: refresh, signOut: () => showSignIn() },
    searchBar(refresh),
    failure && h('div', { role: 'alert' }, notice('bad', failure, content ? '\nThis page shows older data until the next attempt succeeds.' : '')),
    h('div.page', { key }, content ?? (!failure && empty('Loading…')))));
  document.title = [document.querySelector('h1')?.textContent, 'Tollgate'].filter(Boolean).join(' · ');
}

async function refresh() {
  clearTimeout(timer);
  const [shown, turn] = [page, (newest += 1)];
  if (shown === null) return;
  const began = performance.now();
  const [content, changes] = await Promise.allSettled([
    shown.load(),
    list('/changes', 'changes', { status: 'pending' }, PENDING_SHOWN_MAX + 1),
  ]);
  if (turn !== newest || shown !== page) return;
  if (changes.status === 'fulfilled') pending = changes.value.rows.length;
  const isFirst = shown.content === undefined;
  if (content.status === 'fulfilled') {
    [shown.content, shown.failure] = [content.value, undefined];
  } else if (content.reason instanceof ApiError && content.reason.status === 401) {
    showSignIn('Your session has ended. Sign in again to continue.');
    return;
  } else {
    shown.failure = describe(content.reason);
    if (!(content.reason instanceof ApiError)) reportError(content.reason);
  }
  const rest = Math.min(Math.max((performance.now() - began) * REST_FACTOR, REFRESH_MS), REFRESH_MS_MAX);
  timer = window.setTimeout(() => document.hidden || refresh(), rest);
  const focused = document.activeElement;
  draw();
  const hasLostFocus = focused !== null && !focused.isConnected;
  // A new page takes the focus, unless the user has moved on while it was loading.
  if ((isFirst && focused === focusedAtOpening) || hasLostFocus) document.querySelector('h1')?.focus({ preventScroll: true });
}

/** Opens the page that the address names, such as `#/licenses/acme-pro`. */
function navigate() {
  if (session.me() === null) return;
  const [name, id] = location.hash.replace(/^#\/?/, '').split('/');
  const [section, open] = PAGES.get(id ? `${name}/*` : name || 'overview') ?? ['', missingPage];
  // This decodes the id without throwing on a broken escape sequence.
  const decoded = new URLSearchParams(`id=${(id ?? '').replaceAll('+', '%2B')}`).get('id') ?? '';
  if (section !== 'search') forgetSearch();
  page = { key: location.hash, section, load: open(refresh, decoded) };
  draw();
  // The search keeps the focus, because the user may still be typing.
  focusedAtOpening = section === 'search' ? null : document.activeElement;
  window.scrollTo(0, 0);
  refresh();
}

/** @param {string} [message] */
function showSignIn(message) {
  page = null;
  forgetSearch();
  session.signOut();
  document.title = 'Sign in · Tollgate';
  render(find('#app'), signInView(signIn, message));
  find('input').focus();
}

/** @param {string | null} token */
async function signIn(token) {
  try {
    await session.signIn(token);
    navigate();
  } catch (error) {
    const hasNoCertificate = token === null && error instanceof ApiError && error.status === 401;
    showSignIn(hasNoCertificate ? 'The browser sent no client certificate of this cluster.' : describe(error));
  }
}

/** Signs in with the token of a link such as `#token=…`, which it removes from the address bar. */
function signInFromLink() {
  const token = new URLSearchParams(location.hash.slice(1)).get('token');
  if (token === null) return false;
  history.replaceState(null, '', location.pathname);
  signIn(token);
  return true;
}

window.addEventListener('hashchange', () => signInFromLink() || navigate());
document.addEventListener('visibilitychange', () => document.hidden || refresh());
document.addEventListener('keydown', (event) => {
  const search = document.querySelector('input[type=search]');
  const isTyping = event.target instanceof Element && event.target.closest('input, select, dialog') !== null;
  if (event.key === '/' && !isTyping && search instanceof HTMLElement) {
    event.preventDefault();
    search.focus();
  }
});

applyTheme();
if (!signInFromLink()) {
  try {
    await session.resume();
    if (session.me() === null) showSignIn();
    else navigate();
  } catch (error) {
    showSignIn(error instanceof ApiError && error.status === 401 ? undefined : describe(error));
  }
}
