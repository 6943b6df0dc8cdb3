// The sign-in page.

import { h } from '../lib/dom.js';
import { field } from '../ui/dialog.js';
import { button, code } from '../ui/parts.js';
import { brand } from '../ui/shell.js';

/**
 * @param {(token: string | null) => void} signIn
 * @param {string} [message]
 */
export function signInView(signIn, message) {
  /** @param {SubmitEvent & { target: HTMLFormElement }} event */
  const onsubmit = (event) => {
    event.preventDefault();
    signIn(String(new FormData(event.target).get('token')).trim());
  };
  return h('main.sign-in', {},
    brand(),
    h('form.card', { onsubmit },
      h('div', {}, h('h1', {}, 'Sign in'), h('p.muted', {}, `to the console at ${location.host}`)),
      message && h('p.notice.bad', { role: 'alert' }, message),
      field('Admin token', 'token', { type: 'password', required: true, pattern: '\\s*[!-~]+\\s*', placeholder: 'tgadmin_…' }),
      h('button.button.primary', {}, 'Sign in'),
      h('p.or', {}, 'or'),
      button('Use this browser’s certificate', () => signIn(null))),
    h('p.muted.small', {}, 'Get a token with ', code('tollgate token create'), '.'));
}
