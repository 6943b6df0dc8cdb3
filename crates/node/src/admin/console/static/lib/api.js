// The client of the admin API, or of the portal's API if the portal has loaded this file.

export const IS_PORTAL = new URL(import.meta.url).pathname.startsWith('/portal/');
const BASE = IS_PORTAL ? '/portal/v1' : '/admin/v1';
const SERVER = IS_PORTAL ? 'server' : 'node';
const TOKEN_ITEM = 'tollgate.token';
/** A little longer than a node may take to answer. */
const TIMEOUT_MS = 25_000;
/** The most requests that one call of `list` makes. */
const REQUESTS_MAX = 20;
/** The most rows that the API returns at once. */
const PAGE_MAX = 1000;

/** @typedef {Record<string, string | number | boolean | null | undefined>} Query */

/** A request that failed. */
export class ApiError extends Error {
  /**
   * @param {number} status The HTTP status, or 0 if no answer arrived.
   * @param {string} message
   */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/**
 * Sets the token of this tab. Without one, the browser's client certificate identifies the user.
 * @param {string | null} token
 */
export function setToken(token) {
  if (token === null) sessionStorage.removeItem(TOKEN_ITEM);
  else sessionStorage.setItem(TOKEN_ITEM, token);
}

/**
 * @param {string} method
 * @param {string} path
 * @param {Record<string, string>} headers
 * @param {string} [body]
 * @returns {Promise<{ status: number, body: any }>}
 */
async function request(method, path, headers, body) {
  const token = sessionStorage.getItem(TOKEN_ITEM);
  let response, text;
  try {
    response = await fetch(BASE + path, {
      method,
      body,
      headers: token === null ? headers : { ...headers, Authorization: `Bearer ${token}` },
      cache: 'no-store',
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    text = await response.text();
  } catch {
    throw new ApiError(0, `The ${SERVER} did not answer.`);
  }
  let answer;
  try {
    answer = JSON.parse(text);
  } catch {
    throw new ApiError(response.status, `The ${SERVER} answered with status ${response.status} and no JSON.`);
  }
  if (response.ok) return { status: response.status, body: answer };
  // The titles of problems are written for the callers of an API, and not for customers.
  if (IS_PORTAL) throw new ApiError(response.status, `${String(answer.detail).replace(/^./, (first) => first.toUpperCase())}.`);
  const problems = answer.problems?.length > 1 ? answer.problems : [];
  throw new ApiError(response.status, [`${answer.title}: ${answer.detail}`, ...problems].join('\n'));
}

/**
 * A template tag that percent-encodes the values in a path.
 * @param {TemplateStringsArray} parts
 * @param {(string | number)[]} values
 */
export function path(parts, ...values) {
  return String.raw({ raw: parts }, ...values.map(encodeURIComponent));
}

/**
 * Reads a resource. Empty parameters are left out.
 * @param {string} resource
 * @param {Query} [query]
 * @returns {Promise<any>}
 */
export async function get(resource, query = {}) {
  const given = Object.entries(query).filter(([, value]) => (value ?? '') !== '');
  const search = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString();
  return (await request('GET', search ? `${resource}?${search}` : resource, {})).body;
}

/**
 * Reads up to `limit` rows of a listing. The API may return a short or empty page before the end, so
 * this can take several requests. `next` is `null` if there are no more rows.
 * @param {string} resource
 * @param {string} field The field of the response that holds the rows.
 * @param {Query} [query]
 * @param {number} [limit]
 * @returns {Promise<{ rows: any[], next: string | number | null, total?: number }>}
 */
export async function list(resource, field, query = {}, limit = PAGE_MAX * REQUESTS_MAX) {
  const rows = [];
  let total;
  let next = /** @type {string | number | null} */ (query.after ?? null);
  for (let count = 0; count < REQUESTS_MAX && rows.length < limit; count += 1) {
    const page = await get(resource, { ...query, after: next, limit: Math.min(limit - rows.length, PAGE_MAX) });
    rows.push(...page[field]);
    [next, total] = [page.next ?? null, page.total];
    if (next === null) break;
  }
  return { rows, next, total };
}

/**
 * Sends a request that needs no reason and no idempotency key.
 * @param {string} resource
 * @param {object} [body]
 * @returns {Promise<any>}
 */
export async function post(resource, body = {}) {
  return (await request('POST', resource, { 'Content-Type': 'application/json' }, JSON.stringify(body))).body;
}

/**
 * Reads every row of a listing, however long it is.
 * @param {string} resource
 * @param {string} field
 * @param {Query} query
 */
export async function listAll(resource, field, query) {
  const parts = [];
  let after = null;
  do {
    const { rows, next } = await list(resource, field, { ...query, after });
    parts.push(rows);
    after = next;
  } while (after !== null);
  return parts.flat();
}

/**
 * Sends a change.
 * @param {{ method?: string, path: string, body: object }} change
 * @param {string} idempotencyKey
 */
export function send({ method = 'POST', path: resource, body }, idempotencyKey) {
  const headers = { 'Content-Type': 'application/json', 'Idempotency-Key': idempotencyKey };
  return request(method, resource, headers, JSON.stringify(body));
}

/**
 * The text to show for something that was thrown.
 * @param {unknown} error
 */
export function describe(error) {
  return error instanceof Error ? error.message : String(error);
}
