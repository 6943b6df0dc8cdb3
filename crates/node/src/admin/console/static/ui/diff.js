// Shows the fields in which two versions of a record differ.

import { h } from '../lib/dom.js';
import { code, muted, table } from './parts.js';

/**
 * Lists the values in a JSON document by their paths. Items of a list go by their names, if they
 * have any, so that adding one does not make the following ones look changed.
 * @param {unknown} value
 * @param {string} at
 * @returns {[string, string][]}
 */
function leaves(value, at) {
  if (value === null || value === undefined) return [];
  const isPlainList = Array.isArray(value) && value.every((item) => typeof item !== 'object');
  if (isPlainList && value.length === 0) return [];
  if (typeof value !== 'object' || isPlainList) return [[at || 'value', JSON.stringify(value)]];
  return Object.entries(value).flatMap(([name, inner]) => {
    const step = Array.isArray(value) && typeof inner?.name === 'string' ? `[${inner.name}]` : `${at && '.'}${name}`;
    return leaves(inner, at + step);
  });
}

/**
 * @param {unknown} before
 * @param {unknown} after
 */
export function diff(before, after) {
  const [old, next] = [new Map(leaves(before, '')), new Map(leaves(after, ''))];
  const fields = [...new Set([...old.keys(), ...next.keys()])].filter((name) => old.get(name) !== next.get(name));
  if (fields.length === 0) return h('p.muted', {}, 'No field differs.');
  /** @type {(tag: string, text: string | undefined) => import('../lib/dom.js').View} */
  const value = (tag, text) => (text === undefined ? muted('–') : h(tag, {}, code(text)));
  return h('div.diff', {}, table(fields, (name) => name, [
    { title: 'Field', cell: (name) => code(name) },
    old.size > 0 && { title: 'Before', cell: (name) => value('del.bad', old.get(name)) },
    next.size > 0 && { title: 'After', cell: (name) => value('ins.good', next.get(name)) },
  ]));
}
