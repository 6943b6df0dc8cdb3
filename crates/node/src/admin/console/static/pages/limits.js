// The namespaces of the plain rate limiter, their traffic, and the identifiers that were refused last.

import { describe, get, path, post } from '../lib/api.js';
import { h } from '../lib/dom.js';
import * as format from '../lib/format.js';
import { may } from '../lib/session.js';
import { field, openDialog, toast } from '../ui/dialog.js';
import { badge, button, card, code, empty, muted, notice, pageHeader, rowButton, stat, stats, table, time } from '../ui/parts.js';

/** @import { IdentifierCount, LimitCalls, LimitTraffic, Namespace, NamespaceRule, Page, RefusedIdentifier, StatedLimit } from '../lib/types.js' */

const RULES_SHOWN = 200;

/** @type {[title: string, reasons: string[]][]} */
const RESULTS = [
  ['Allowed', ['ok']],
  ['Refused', ['rate_limited', 'quota_exceeded']],
  ['Over in shadow', ['shadow']],
  ['Not decided', ['unavailable', 'emergency']],
];

/** @type {(calls: LimitCalls[], reasons: string[]) => string} */
const total = (calls, reasons) => format.number(format.sum(calls.flatMap((row) => reasons.map((reason) => row.reasons[reason] ?? 0))));

const RESULT_COLUMNS = RESULTS.map(([title, reasons]) => ({
  title,
  cell: (/** @type {LimitCalls} */ row) => total([row], reasons),
}));

/** @param {StatedLimit} stated */
const limitText = ({ limit, period, burst }) =>
  `${format.number(limit)} per ${period}${burst === undefined ? '' : `, ${format.number(burst)} at once`}`;

/** @param {NamespaceRule} rule */
const matched = (rule) => rule.match ?? rule.descriptor?.join(',') ?? '';

/** @param {LimitTraffic} traffic */
const missingEdges = ({ edges, edges_answered: answered }) =>
  answered < edges && notice('warn', `Only ${answered} of ${format.count(edges, 'edge')} answered, so calls may be missing.`);

/** @type {(query?: { namespace: string }) => Promise<[Namespace[], LimitTraffic]>} */
async function load(query) {
  const [{ namespaces }, traffic] = await Promise.all([get('/namespaces'), get('/limits/traffic', query)]);
  return [namespaces, traffic];
}

/** @type {Page} */
export const limitsPage = () => async () => {
  const [namespaces, traffic] = await load();
  const unused = namespaces.filter(({ id }) => !traffic.calls.some(({ name }) => name === id));
  const rows = [...traffic.calls, ...unused.map(({ id }) => ({ name: id, reasons: {} }))];
  /** @param {LimitCalls} row */
  const rules = ({ name }) => namespaces.find(({ id }) => id === name)?.rule?.length ?? 0;
  return [
    pageHeader({ title: 'Rate limiter', about: 'The calls of each namespace, since the running edges started.' }),
    missingEdges(traffic),
    card({ title: 'Namespaces' }, table(rows, ({ name }) => name, [
      { title: 'Namespace', cell: ({ name }) => (name ? h('a', { href: path`#/limits/${name}` }, name) : muted('All others')) },
      { title: 'Rules', cell: (row) => format.number(rules(row)) },
      ...RESULT_COLUMNS,
    ], empty('No calls yet', 'A namespace appears with its first call to /v1/limit.'))),
  ];
};

/**
 * Shows what is left to any identifier, and offers to reset it.
 * @param {string} namespace
 */
function lookUp(namespace) {
  let [identifier, failure] = ['', ''];
  /** @type {IdentifierCount[]} */
  let counts = [];

  /** @param {StatedLimit} [toReset] */
  async function show(toReset) {
    try {
      if (toReset) await post('/limits/reset', { namespace, identifier, limit: toReset });
      [counts, failure] = [(await post('/limits/show', { namespace, identifier })).counts, ''];
    } catch (error) {
      [counts, failure] = [[], describe(error)];
    }
    dialog.update();
  }

  /** @param {SubmitEvent & { target: HTMLFormElement }} event */
  function onsubmit(event) {
    event.preventDefault();
    identifier = String(new FormData(event.target).get('identifier'));
    void show();
  }

  const dialog = openDialog('Look up an identifier', (close) =>
    h('form', { onsubmit },
      h('div.fields', {}, field('Identifier', 'identifier', { required: true })),
      failure && h('p.notice.bad', { role: 'alert' }, failure),
      counts.length > 0 && table(counts, (row) => JSON.stringify(row.limit), [
        { title: 'Limit', cell: ({ limit }) => limitText(limit) },
        { title: 'Left', cell: ({ remaining }) => format.number(remaining) },
        may('keys') && { title: 'Actions', class: 'controls', cell: (row) => row.can_reset && rowButton('Reset', identifier, () => show(row.limit)) },
      ], empty('No limits')),
      h('footer.actions', {}, button('Close', close), h('button.button.primary', {}, 'Look up'))));
}

/** @type {Page} */
export const namespacePage = (refresh, id) => async () => {
  const [namespaces, traffic] = await load({ namespace: id });
  const namespace = namespaces.find((known) => known.id === id);

  /** @param {RefusedIdentifier} refused */
  async function reset({ identifier, limit }) {
    try {
      await post('/limits/reset', { namespace: id, identifier, limit });
      toast('The identifier has its whole limit again.');
    } catch (error) {
      toast(describe(error));
    }
    refresh();
  }

  return [
    pageHeader({
      title: id,
      trail: [h('a', { href: '#/limits' }, 'Rate limiter')],
      about: `During an outage, its calls are ${namespace?.on_unavailable === 'allow' ? 'allowed' : 'refused'}.`,
      actions: button('Look up an identifier', () => lookUp(id)),
    }),
    missingEdges(traffic),
    stats(...RESULTS.map(([title, reasons]) => stat(title, total(traffic.calls, reasons)))),
    card({ title: 'Refused last', about: 'This includes what a rule in shadow mode would have refused.' }, table(traffic.refused, (row) => JSON.stringify([row.identifier, row.limit]), [
      { title: 'Identifier', cell: ({ identifier }) => h('code.wrapped', {}, identifier) },
      { title: 'Limit', cell: ({ limit }) => limitText(limit) },
      { title: 'Last', cell: (row) => time(row.time_ms) },
      { title: 'Calls', cell: ({ count }) => format.number(count) },
      may('keys') && { title: 'Actions', class: 'controls', cell: (row) => row.can_reset && rowButton('Reset', row.identifier, () => reset(row)) },
    ], empty('No recent refusals'))),
    rulesCard(namespace?.rule ?? [], traffic.calls),
  ];
};

/**
 * @param {NamespaceRule[]} rules
 * @param {LimitCalls[]} calls
 */
function rulesCard(rules, calls) {
  const counted = new Map(calls.map(({ name, reasons }) => [name, reasons]));
  const all = rules.map((rule, index) => ({ rule, index, name: rule.name ?? matched(rule), reasons: counted.get(rule.name ?? matched(rule)) ?? {} }));
  // Of a long list, the rules that have had calls matter most.
  const rows = all.filter(({ index, name }) => index < RULES_SHOWN || counted.has(name));
  /** @param {NamespaceRule} rule */
  function limit({ limit: units, period, burst, unlimited }) {
    if (units === undefined || period === undefined) return muted(unlimited ? 'Unlimited' : 'That of the call');
    return limitText({ limit: units, period, burst });
  }
  const about = rows.length < all.length ? `${format.number(rows.length)} of ${format.count(all.length, 'rule')}` : 'The first that matches applies.';
  return card({ title: 'Rules', about }, table(rows, ({ index }) => index, [
    { title: 'Matches', cell: ({ rule }) => [h('code.wrapped', {}, matched(rule)), ' ', rule.name && muted(rule.name), ' ', rule.shadow && badge('Shadow', 'info')] },
    { title: 'Limit', cell: ({ rule }) => limit(rule) },
    ...RESULT_COLUMNS,
  ], empty('No rules', ['Each call states its own limit. A ', code('[[namespace]]'), ' in the catalog can override it.'])));
}
