// Who is signed in, and which controls they are shown. The node enforces the roles.

import { get, setToken } from './api.js';

/** @import { Me } from './types.js' */

const ROLES = {
  keys: ['operator', 'support', 'admin'],
  customers: ['support', 'admin'],
  credits: ['billing', 'admin'],
  statements: ['billing', 'admin'],
};

/** Stops a tab from signing in again with the browser's certificate after the user has signed out. */
const SIGNED_OUT_ITEM = 'tollgate.signed-out';

/** @type {Me | null} */
let current = null;

/** The signed-in user, or `null`. */
export function me() {
  return current;
}

/**
 * True if the user's role may change this area.
 * @param {keyof typeof ROLES} area
 */
export function may(area) {
  return current !== null && ROLES[area].includes(current.role);
}

/**
 * Signs in with a token, or with the browser's client certificate if `token` is `null`.
 * @param {string | null} token
 */
export async function signIn(token) {
  current = null;
  setToken(token);
  try {
    current = await get('/me');
  } catch (error) {
    setToken(null);
    throw error;
  }
  sessionStorage.removeItem(SIGNED_OUT_ITEM);
}

/** Continues the session of this tab after a page load, unless the user has signed out. */
export async function resume() {
  if (sessionStorage.getItem(SIGNED_OUT_ITEM) === null) current = await get('/me');
}

export function signOut() {
  current = null;
  setToken(null);
  sessionStorage.setItem(SIGNED_OUT_ITEM, 'true');
}
