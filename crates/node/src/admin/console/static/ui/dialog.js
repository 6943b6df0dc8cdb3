// Dialogs and toasts. They live outside the page, so a refresh does not touch them.

import { ApiError, IS_PORTAL, describe, send } from '../lib/api.js';
import { find, h, render } from '../lib/dom.js';
import { icon } from './icons.js';
import { button, notice } from './parts.js';

/** @import { Content, Props } from '../lib/dom.js' */

const TOAST_MS = 6000;
/** The API's limit is 512 bytes. It reports a reason that is too long because of wide characters. */
const REASON_MAX = 512;

let dialogs = 0;

/** @param {string} text */
export function toast(text) {
  const element = document.createElement('div');
  element.textContent = text;
  find('#toasts').replaceChildren(element);
  setTimeout(() => element.remove(), TOAST_MS);
}

/**
 * Opens a modal dialog. The browser keeps the focus inside it, and returns it when it closes.
 * @param {string} title
 * @param {(close: () => void) => Content} content
 * @param {'wide'} [size]
 */
export function openDialog(title, content, size) {
  const element = document.createElement('dialog');
  const id = `dialog-${(dialogs += 1)}`;
  element.setAttribute('aria-labelledby', id);
  if (size) element.className = size;
  element.addEventListener('close', () => {
    element.remove();
    if (document.activeElement === document.body) document.querySelector('h1')?.focus();
  });
  // A wide dialog can be long, and would open scrolled down to its first button.
  const heading = h('h2', { id, tabindex: size && -1, autofocus: size !== undefined }, title);
  const update = () => render(element, heading, content(() => element.close()));
  update();
  document.body.append(element);
  element.showModal();
  return { element, update };
}

/**
 * A labelled input, or a drop-down list if `options` is given.
 * @param {string} text
 * @param {string} name
 * @param {Props & { hint?: string, options?: [value: string, text: string][] }} [settings]
 */
export function field(text, name, { hint, options, ...props } = {}) {
  const common = { name, id: `field-${name}`, 'aria-describedby': hint && `hint-${name}` };
  const control = options
    ? h('select', { ...common, required: props.required }, options.map(([value, shown]) =>
        h('option', { value, selected: value === props.value }, shown)))
    : h('input', { ...common, autocomplete: 'off', ...props });
  return h('div.field', {},
    h('label', { for: common.id }, text), control, hint && h('p.muted.small', { id: `hint-${name}` }, hint));
}

/** @type {[string, string][]} */
export const EXPIRY_OPTIONS = [['', 'Never'], ['30d', 'In 30 days'], ['90d', 'In 90 days'], ['365d', 'In a year']];

/** The settings of a field for a whole number. */
export const WHOLE_NUMBER = { type: 'number', min: 0, max: Number.MAX_SAFE_INTEGER, step: 1 };

/**
 * @typedef {{ method?: string, path: string, body?: object }} Request
 *
 * @typedef {object} ChangeForm
 * @property {string} title
 * @property {Content} about What the change does.
 * @property {Content} [fields]
 * @property {string} verb The text of the button that submits it.
 * @property {boolean} [destructive]
 * @property {(values: Record<string, string>) => Request | Promise<Request>} request
 * @property {(answer: any) => void} done Called if the change was made, and not if it awaits approval.
 * @property {() => void} refresh
 */

/**
 * Asks for a change and its reason, and sends it. The portal asks for no reason.
 * @param {ChangeForm} form
 */
export function askForChange(form) {
  let [isBusy, failure] = [false, ''];
  // After a timeout the change may have been made. The same key makes sending it again safe.
  let idempotencyKey = crypto.randomUUID();

  /** @param {SubmitEvent & { target: HTMLFormElement }} event */
  async function onsubmit(event) {
    event.preventDefault();
    if (isBusy) return;
    const values = Object.fromEntries([...new FormData(event.target)].map(([name, value]) => [name, String(value).trim()]));
    [isBusy, failure] = [true, ''];
    dialog.update();
    try {
      const request = await form.request(values);
      const answer = await send({ ...request, body: { ...request.body, reason: values.reason } }, idempotencyKey);
      dialog.element.close();
      if (answer.status === 202) showPending(answer.body);
      else form.done(answer.body);
    } catch (error) {
      const wasRefused = error instanceof ApiError && error.status >= 400 && error.status < 500;
      if (wasRefused) idempotencyKey = crypto.randomUUID();
      [isBusy, failure] = [false, describe(error)];
      if (!wasRefused) failure += `\nThe change may have been made.${IS_PORTAL ? '' : ' It is safe to send it again as it is.'}`;
      if (dialog.element.open) dialog.update();
      else toast(failure);
    }
    form.refresh();
  }

  const dialog = openDialog(form.title, (close) =>
    h('form', { onsubmit },
      h('p.muted', {}, form.about),
      h('div.fields', {}, form.fields,
        !IS_PORTAL && field('Reason', 'reason', { required: true, pattern: '.*\\S.*', maxlength: REASON_MAX, hint: 'It is recorded in the audit log.' })),
      failure && h('p.notice.bad', { role: 'alert' }, failure),
      h('footer.actions', {},
        button('Cancel', close),
        h('button.button', { class: form.destructive ? 'danger' : 'primary', 'aria-disabled': String(isBusy) }, form.verb))));
}

/** @param {{ change: number, credential?: string }} pending */
function showPending({ change, credential }) {
  openDialog('Waiting for approval', (close) => [
    h('p.muted', {}, `Nothing has changed yet. Change request ${change} takes effect when another person approves it.`),
    credential && notice('warn', 'Copy this secret now. It cannot be shown again, and works once the change is approved.'),
    credential && secretBox(credential),
    h('footer.actions', {}, button('Done', close, { class: 'primary' })),
  ]);
}

/**
 * Shows a secret until the dialog is closed. The page keeps no copy.
 * @param {string} title
 * @param {string} key The public id of the key.
 * @param {string | null | undefined} secret It is absent in the answer to a repeated request.
 */
export function showSecret(title, key, secret) {
  openDialog(title, (close) => [
    secret
      ? notice('warn', `Copy the secret of key ${key} now. It is not stored, and cannot be shown again.`)
      : notice('warn', `The secret of key ${key} was lost with an earlier answer. Rotate the key to get a new one.`),
    secret && secretBox(secret),
    h('footer.actions', {}, button('Done', close, { class: 'primary' })),
  ]);
}

/** @param {string} secret */
export function secretBox(secret) {
  /** @param {Event & { currentTarget: HTMLElement }} event */
  const onclick = async ({ currentTarget }) => {
    try {
      await navigator.clipboard.writeText(secret);
      render(currentTarget, icon('copy'), 'Copied');
    } catch {
      getSelection()?.selectAllChildren(find('.secret code'));
      render(currentTarget, icon('copy'), 'Press Ctrl-C');
    }
  };
  return h('div.secret', {}, h('code', {}, secret), h('button.button', { type: 'button', onclick }, icon('copy'), 'Copy'));
}
