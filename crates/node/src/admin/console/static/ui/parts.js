// The building blocks of pages.

import { path } from '../lib/api.js';
import { h } from '../lib/dom.js';
import * as format from '../lib/format.js';
import { icon } from './icons.js';

/** @import { Content, Props } from '../lib/dom.js' */
/** @typedef {'good' | 'warn' | 'bad' | 'info' | 'neutral'} Tone */

/** How long typing must pause before a search starts. */
const TYPING_PAUSE_MS = 200;

/** @param {{ title: string, about?: Content, trail?: Content[], status?: Content, actions?: Content }} page */
export function pageHeader({ title, about, trail, status, actions }) {
  return h('header.page-header', {},
    h('div', {},
      trail && h('nav.trail', { 'aria-label': 'Breadcrumb' }, ...trail),
      h('div.page-title', {}, h('h1', { tabindex: -1 }, title), status),
      about && h('p.muted', {}, about)),
    h('div.actions', {}, actions));
}

/**
 * @param {{ title: string, about?: Content, actions?: Content, key?: string }} head
 * @param {Content[]} content
 */
export function card({ title, about, actions, key }, ...content) {
  return h('section.card', { 'aria-label': title, key },
    h('header', {}, h('div', {}, h('h2', {}, title), about && h('p.muted', {}, about)), h('div.actions', {}, actions)),
    ...content);
}

/** @type {(name: string, value: Content, note?: Content, tone?: Tone) => Content & object} */
export const stat = (name, value, note, tone) =>
  h('div.stat', {}, h('dt', {}, name), h('dd.value', { class: tone }, value), h('dd.muted', {}, note));

/** @param {Content[]} items */
export const stats = (...items) => h('dl.stats', {}, ...items);

/** @type {(text: string, tone?: Tone) => import('../lib/dom.js').View} */
export const badge = (text, tone = 'neutral') => h('span.badge', { class: tone }, text);

/** @param {string} text */
export const code = (text) => h('code', {}, text);

/** @param {Content} text */
export const muted = (text) => h('span.muted', {}, text);

/** @param {string[]} words */
export const tags = (words) => h('span.tags', {}, words.map((word) => h('code.tag', {}, word)));

/** @type {(main: Content, detail: Content) => import('../lib/dom.js').View} */
export const twoLines = (main, detail) => h('div', {}, h('div.strong', {}, main), h('div.muted.small', {}, detail));

/** @param {number} ms */
export const time = (ms) => h('time', { title: format.dateTime(ms) }, format.relative(ms));

/** @type {(id: string, text?: string | null) => import('../lib/dom.js').View} */
export const customerLink = (id, text) => h('a', { href: path`#/customers/${id}` }, text || id);

/** @type {(id: string, text?: string | null) => import('../lib/dom.js').View} */
export const licenseLink = (id, text) => h('a', { href: path`#/licenses/${id}` }, text || id);

/** @type {Record<string, Tone>} */
const STATUSES = { active: 'good', trialing: 'info', past_due: 'warn', suspended: 'bad', cancelled: 'neutral' };

/** @type {[string, string][]} */
export const STATUS_OPTIONS = Object.keys(STATUSES).map((status) => [status, format.label(status)]);

/** @param {Pick<import('../lib/types.js').License, 'status' | 'terms'>} license */
export function licenseStatus({ status, terms }) {
  const hasExpired = status !== 'cancelled' && (terms.expires ?? Infinity) <= Date.now();
  return hasExpired ? badge('Expired', 'bad') : badge(format.label(status), STATUSES[status]);
}

/** @type {(title: string, hint?: Content) => import('../lib/dom.js').View} */
export const empty = (title, hint) => h('div.empty', {}, h('p.strong', {}, title), hint && h('p.muted', {}, hint));

/** @type {(tone: Tone, ...content: Content[]) => import('../lib/dom.js').View} */
export const notice = (tone, ...content) => h('p.notice', { class: tone }, ...content);

/**
 * @param {Content} text
 * @param {() => unknown} onclick
 * @param {Props} [props]
 */
export function button(text, onclick, props = {}) {
  return h('button.button', { type: 'button', onclick, ...props }, text);
}

/** @type {(text: string, onclick: () => unknown) => import('../lib/dom.js').View} */
export const addButton = (text, onclick) => button([icon('plus'), text], onclick, { class: 'primary' });

/**
 * A button in a row of a table.
 * @param {string} verb
 * @param {string} object What a screen reader says after the verb.
 * @param {() => unknown} onclick
 * @param {Tone} [tone]
 */
export const rowButton = (verb, object, onclick, tone) =>
  button(verb, onclick, { class: `small ${tone ?? ''}`, 'aria-label': `${verb} ${object}` });

/**
 * A bar that shows a part of a whole.
 * @param {string} name
 * @param {number} part
 * @param {number} whole
 * @param {Tone} [tone]
 */
export function bar(name, part, whole, tone = 'info') {
  return h('progress', { class: tone, 'aria-label': name, max: whole || 1, value: Math.min(part, whole || 1) });
}

/**
 * A list of names and values. Entries without a value are left out.
 * @param {[string, Content][]} entries
 */
export function facts(entries) {
  const given = entries.filter(([, value]) => value || value === 0);
  return h('dl.facts', {}, given.map(([name, value]) => h('div', {}, h('dt', {}, name), h('dd', {}, value))));
}

/**
 * @template Row
 * @typedef {{ title: string, cell: (row: Row) => Content, class?: 'number' | 'controls' | 'wide' }} Column
 */

/**
 * @template Row
 * @param {Row[]} rows
 * @param {(row: Row) => string | number} key
 * @param {(Column<Row> | false)[]} columns
 * @param {Content} [ifEmpty]
 */
export function table(rows, key, columns, ifEmpty) {
  if (rows.length === 0) return h('div', { key: 'empty' }, ifEmpty);
  const shown = columns.filter((column) => column !== false);
  const heads = shown.map(({ title, class: kind }) =>
    h('th', { scope: 'col', class: kind }, kind === 'controls' ? h('span.unseen', {}, title) : title));
  /** @param {Row} row */
  const line = (row) => h('tr', { key: key(row) }, shown.map((column) =>
    // A narrow screen shows each cell on a line of its own, after its `data-title`.
    h('td', { class: column.class, 'data-title': column.title }, h('div', {}, column.cell(row)))));
  return h('div.table', {}, h('table', {}, h('thead', {}, h('tr', {}, heads)), h('tbody', {}, rows.map(line))));
}

/**
 * A row of buttons of which one is chosen.
 * @param {string} name
 * @param {[value: string, text: string][]} choices
 * @param {string} chosen
 * @param {(value: string) => void} choose
 */
export function segments(name, choices, chosen, choose) {
  return h('div.segments', { role: 'group', 'aria-label': name }, choices.map(([value, text]) =>
    h('button', { type: 'button', 'aria-pressed': String(value === chosen), onclick: () => choose(value) }, text)));
}

/**
 * A drop-down list that filters or sorts a table.
 * @param {string} name
 * @param {[value: string, text: string][]} choices
 * @param {string} chosen
 * @param {(value: string) => void} choose
 */
export function picker(name, choices, chosen, choose) {
  /** @param {Event & { target: HTMLSelectElement }} event */
  const onchange = ({ target }) => choose(target.value);
  return h('select.picker', { 'aria-label': name, onchange }, choices.map(([value, text]) =>
    h('option', { key: value, value, selected: value === chosen }, text)));
}

let typing = 0;

/**
 * @param {string} name
 * @param {(text: string) => void} search
 * @param {string} [shortcut] The key that moves the focus here.
 */
export function searchBox(name, search, shortcut) {
  /** @param {Event & { target: HTMLInputElement }} event */
  const oninput = ({ target }) => {
    clearTimeout(typing);
    typing = window.setTimeout(() => search(target.value.trim()), TYPING_PAUSE_MS);
  };
  return h('label.search', {},
    icon('search'),
    h('input', { type: 'search', 'aria-label': name, placeholder: name, maxlength: 1024, autocomplete: 'off', spellcheck: 'false', oninput }),
    shortcut && h('kbd', { 'aria-hidden': 'true' }, shortcut));
}
