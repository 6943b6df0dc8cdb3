// The customer portal: exchanges a link for a session, and shows one of the customer's licenses.

import { ApiError, describe, get, path, post, setToken } from './lib/api.js';
import { find, h, render } from './lib/dom.js';
import * as format from './lib/format.js';
import { askForChange, field, openDialog, showSecret, toast } from './ui/dialog.js';
import { keyTable } from './ui/keys.js';
import { entitlementTable } from './ui/limits.js';
import { Pager } from './ui/pager.js';
import { addButton, button, card, empty, licenseStatus, notice, pageHeader, picker, rowButton } from './ui/parts.js';
import { refusalsCard } from './ui/refusals.js';
import { statementsCard } from './ui/statements.js';

/** @import { Content } from './lib/dom.js' */
/** @import { Entitlements, Key, Visitor } from './lib/types.js' */

const REFRESH_MS = 15_000;
const ENDED = 'Your session has ended';

const statementPager = new Pager(refresh);
let brand = { name: '', color: '', has_logo: false };
/** @type {Visitor | null} */
let visitor = null;
/** @type {Content} */
let content = empty('Loading…');
let isOpen = false;
let chosenLicense = '';
let timer = 0;
/** Counts refreshes, so that a slow answer cannot replace a newer one. */
let newest = 0;

/** @param {string} [failure] */
function draw(failure) {
  render(find('#app'),
    h('header.masthead', {}, h('div.spread', {},
      h('div.brand', {}, brand.has_logo && h('img', { src: '/portal/logo', alt: '' }), brand.name),
      h('div.actions', {},
        visitor?.return_url && h('a.button.small', { href: visitor.return_url }, 'Back to your account'),
        isOpen && button('Sign out', signOut, { class: 'small' })))),
    h('main', {}, failure && h('div', { role: 'alert' }, notice('bad', failure)), h('div.page', {}, content)));
}

/** @param {string} title */
function end(title) {
  isOpen = false;
  setToken(null);
  content = pageHeader({ title, about: 'Open the portal again from your account to continue.' });
  draw();
}

/** @param {unknown} error */
const isRefusal = (error) => error instanceof ApiError && error.status === 401;

async function signOut() {
  try {
    await post('/close');
    end('You have signed out');
  } catch (error) {
    if (isRefusal(error)) end(ENDED);
    else draw(describe(error));
  }
}

/** @param {Entitlements} entitlements */
function usageCard({ refused, seats, limits }) {
  if (refused) return notice('bad', `All requests are refused: ${format.label(refused).toLowerCase()}.`);
  return card({ title: 'Usage', about: seats && `${format.number(seats.in_use)} of ${format.count(seats.limit, 'seat')} taken` },
    entitlementTable(limits, ['customer', 'license']));
}

/** @param {Key} key */
async function showKeyUsage(key) {
  /** @type {Entitlements | void} */
  const found = await get(path`/keys/${key.id}/entitlements`).catch((error) => toast(describe(error)));
  if (!found) return;
  openDialog(`Usage of ${key.name ?? `key ${key.id}`}`, (close) => [
    found.refused ? usageCard(found) : h('div.diff', {}, entitlementTable(found.limits.filter(({ per }) => per === 'key'), ['key'])),
    h('footer.actions', {}, button('Done', close)),
  ], 'wide');
}

/** @param {string} license */
function createKey(license) {
  askForChange({
    title: 'Create a key',
    about: 'Its secret is shown once, in the next step.',
    fields: field('Name', 'name', { placeholder: 'Optional', hint: 'For example, where you will use it.' }),
    verb: 'Create key',
    request: ({ name }) => ({ path: path`/licenses/${license}/keys`, body: { name: name || undefined } }),
    done: ({ key, credential }) => showSecret('Key created', key, credential),
    refresh,
  });
}

/**
 * @param {Visitor} me
 * @param {string} license
 * @param {Key[]} keys The keys of all the customer's licenses.
 * @param {boolean} hasKeyLimits
 */
function keysCard(me, license, keys, hasKeyLimits) {
  const mayCreate = me.makes_secrets && me.max_keys > 0;
  return card({
    title: 'Keys',
    about: mayCreate ? `You can have up to ${format.count(me.max_keys, 'key')}.` : 'Contact us to get a new key.',
    actions: mayCreate && addButton('Create key', () => createKey(license)),
  }, keyTable(keys.filter((key) => key.license === license), refresh, {
    mayRotate: me.makes_secrets,
    mayRevoke: true,
    extra: hasKeyLimits && { title: 'Usage', cell: (key) => rowButton('View', `the usage of key ${key.id}`, () => showKeyUsage(key)) },
  }));
}

/**
 * @param {Visitor} me
 * @returns {Promise<Content>}
 */
async function load(me) {
  const { licenses, allow } = me;
  const title = me.name ?? me.customer;
  const license = licenses.find(({ id }) => id === chosenLicense) ?? licenses.find(({ status }) => status !== 'cancelled') ?? licenses.at(0);
  if (!license) return pageHeader({ title, about: 'You have no plan yet.' });
  const base = path`/licenses/${license.id}`;
  const [entitlements, refusals, own, statements] = await Promise.all([
    allow.includes('usage') && /** @type {Promise<Entitlements>} */ (get(`${base}/entitlements`)),
    allow.includes('usage') && get(`${base}/refusals`),
    allow.includes('keys') && get('/keys'),
    allow.includes('statements') && statementPager.load(`${base}/statements`, 'statements'),
  ]);
  return [
    pageHeader({
      title,
      status: licenseStatus(license),
      about: [`Plan ${license.plan}`, license.terms.expires && ` · Expires ${format.date(license.terms.expires)}`],
      actions: licenses.length > 1 && picker('License', licenses.map(({ id }) => [id, id]), license.id, (id) => {
        chosenLicense = id;
        statementPager.restart();
      }),
    }),
    entitlements && usageCard(entitlements),
    refusals && refusalsCard(refusals, own.keys ?? []),
    own.more && notice('warn', `Only ${format.number(own.keys.length)} of your keys are listed. Contact us about the others.`),
    own && keysCard(me, license.id, own.keys, entitlements && entitlements.limits.some(({ per }) => per === 'key')),
    statements && statementsCard(statements),
  ];
}

async function refresh() {
  clearTimeout(timer);
  if (!isOpen) return;
  const turn = (newest += 1);
  const [result] = await Promise.allSettled([get('/me').then(async (me) => ({ me, page: await load(me) }))]);
  if (turn !== newest || !isOpen) return;
  timer = window.setTimeout(() => document.hidden || refresh(), REFRESH_MS);
  if (result.status === 'fulfilled') {
    [visitor, content] = [result.value.me, result.value.page];
    draw();
  } else if (isRefusal(result.reason)) {
    end(ENDED);
  } else {
    draw(describe(result.reason));
    if (!(result.reason instanceof ApiError)) reportError(result.reason);
  }
}

/** Opens the link in the address, such as `#link=…`, or continues the session of this tab. */
async function start() {
  const link = new URLSearchParams(location.hash.slice(1)).get('link');
  history.replaceState(null, '', location.pathname);
  // The link replaces the tab's earlier session even if it fails, because that may be another customer's.
  if (link !== null) setToken(encodeURIComponent(link));
  try {
    brand = await get('/brand');
    document.title = brand.name;
    document.documentElement.style.setProperty('--brand', brand.color);
    document.documentElement.classList.toggle('branded', Boolean(brand.color) && CSS.supports('color', 'oklch(from red l c h)'));
    draw();
    if (link !== null) setToken((await post('/open')).token);
    isOpen = true;
    await refresh();
  } catch (error) {
    end(isRefusal(error) ? 'This link has expired or was already used' : 'The portal is not available');
  }
}

window.addEventListener('hashchange', () => location.reload());
document.addEventListener('visibilitychange', () => document.hidden || refresh());
await start();
