// The calls of the admin API that an application's back end needs.

import type * as api from './admin-messages.js';
import { TIMEOUT_MS_MAX } from './client.js';

/**
 * A call failed. `status` is 0 if no node answered, and `problem` is the RFC 9457 document, if there is one.
 * With a status of 0 or from 500 on, a change may have been made. Repeat it with this `idempotencyKey`.
 */
export class AdminError extends Error {
  override name = 'AdminError';

  constructor(
    message: string,
    readonly status: number,
    readonly idempotencyKey?: string,
    readonly problem: Record<string, unknown> = {},
  ) {
    super(message);
  }
}

/** The change request `change` waits for a second person. */
export class ApprovalPending extends Error {
  override name = 'ApprovalPending';
  // A private field is not printed when the error is logged.
  readonly #credential?: string;

  constructor(
    readonly change: number,
    credential?: string,
  ) {
    super(`Change request ${change} waits for approval.`);
    this.#credential = credential;
  }

  /** The new key, if the change makes one. It works once the change is approved. */
  get credential(): string | undefined {
    return this.#credential;
  }
}

function segment(id: string): string {
  if (!id || id === '.' || id === '..') throw new TypeError('An id must not be empty, `.` or `..`.');
  return encodeURIComponent(id);
}

function header(name: string, value: string): string {
  if (value && /^[!-~]+$/.test(value)) return value;
  throw new TypeError(`\`${name}\` must consist of printable ASCII characters, without spaces.`);
}

function parse(text: string) {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}

/** Calls the node at `url` with an admin token. No call is repeated, and no error's message contains a secret. */
export class Admin {
  readonly #url: string;
  readonly #token: string;
  readonly #timeoutMs: number;

  constructor(url: string, token: string, { timeoutMs = 25_000 }: { timeoutMs?: number } = {}) {
    if (!/^https?:\/\/[^/]/.test(url)) {
      throw new TypeError('`url` must be an http or https URL, such as https://localhost:8082.');
    }
    if (!Number.isInteger(timeoutMs) || timeoutMs < 1 || timeoutMs > TIMEOUT_MS_MAX) {
      throw new TypeError(`\`timeoutMs\` must be a whole number from 1 to ${TIMEOUT_MS_MAX}.`);
    }
    this.#url = `${new URL(url).href.replace(/\/$/, '')}/admin/v1`;
    this.#token = header('token', token);
    this.#timeoutMs = timeoutMs;
  }

  /** Creates a customer, a license and a key: either all three or none. */
  async signUp(signup: api.Signup, change: api.Change): Promise<api.SignedUp> {
    return this.#change('POST', '/signups', signup, change);
  }

  /** Lists all keys of a license, including the revoked ones. */
  async keys(license: string): Promise<api.Key[]> {
    const keys: api.Key[] = [];
    for (let after = ''; ; ) {
      const path = `/keys?license=${segment(license)}${after}`;
      const page = await this.request<{ keys: api.Key[]; next: string | null }>('GET', path);
      keys.push(...page.keys);
      if (page.next === null) return keys;
      after = `&after=${encodeURIComponent(page.next)}`;
    }
  }

  /** Creates a key, whose secret is in this answer only. */
  async createKey(license: string, key: api.NewKey, change: api.Change): Promise<api.KeySecret> {
    return this.#change('POST', '/keys', { ...key, license }, change);
  }

  /** Gives a key a new secret. The old one works for `overlap_ms`, which is one day by default. */
  async rotateKey(key: string, rotation: { overlap_ms?: number }, change: api.Change): Promise<api.KeySecret> {
    return this.#change('POST', `/keys/${segment(key)}/rotate`, rotation, change);
  }

  /** Ends a key for good. */
  async revokeKey(key: string, change: api.Change): Promise<void> {
    await this.#change('POST', `/keys/${segment(key)}/revoke`, {}, change);
  }

  /** Moves a license to another plan, now or later. */
  async changePlan(license: string, to: api.PlanChange, change: api.Change): Promise<api.License> {
    return this.#change('PATCH', `/licenses/${segment(license)}`, to.at === undefined ? to : { scheduled: to }, change);
  }

  /** Adds prepaid units. This needs the role `billing` or `admin`. */
  async addCredits(license: string, credit: api.NewCredit, change: api.Change): Promise<api.Credit> {
    return this.#change('POST', '/credits', { ...credit, license }, change);
  }

  /** Shows what a license may do, and what it has left. */
  async entitlements(license: string): Promise<api.LicenseEntitlements> {
    return this.request('GET', `/licenses/${segment(license)}/entitlements`);
  }

  /** Creates a link that signs a customer in to the portal once. */
  async createPortalSession(customer: string, options: api.PortalOptions = {}): Promise<api.PortalLink> {
    return this.request('POST', '/portal-sessions', { ...options, customer });
  }

  /** Signs a customer out of the portal everywhere, and returns how many sessions and links have ended. */
  async revokePortalSessions(customer: string): Promise<number> {
    return (await this.request<{ changed: number }>('POST', '/portal-sessions/revoke', { customer })).changed;
  }

  /** Makes any other call. `path` is the part after `/admin/v1`. */
  async request<T>(method: string, path: string, body?: object, idempotencyKey?: string): Promise<T> {
    const headers = new Headers({ authorization: `Bearer ${this.#token}`, 'content-type': 'application/json' });
    if (idempotencyKey !== undefined) headers.set('idempotency-key', header('idempotencyKey', idempotencyKey));
    const signal = AbortSignal.timeout(this.#timeoutMs);
    const init: RequestInit = { method, headers, body: JSON.stringify(body), signal, redirect: 'manual' };
    let response, answer;
    try {
      response = await fetch(this.#url + path, init);
      answer = parse(await response.text());
    } catch (error) {
      // Only the code is kept, because the messages of fetch may quote a header.
      const code = signal.aborted ? 'timeout' : (error as { cause?: { code?: string } }).cause?.code;
      throw new AdminError(`No node answered${code ? ` (${code})` : ''}.`, 0, idempotencyKey);
    }
    const { status } = response;
    if (typeof answer !== 'object' || answer === null) {
      throw new AdminError(`The answer has status ${status}, and is not a JSON object.`, status, idempotencyKey);
    }
    if (status === 202 && 'change' in answer) throw new ApprovalPending(answer.change, answer.credential ?? undefined);
    if (response.ok) return answer;
    const message = `The node answered with status ${status}. ${answer.detail ?? ''}`.trim();
    throw new AdminError(message, status, idempotencyKey, answer);
  }

  #change<T>(method: string, path: string, body: object, { reason, idempotencyKey }: api.Change): Promise<T> {
    // The key only has to differ from this token's other ones. Node.js 18 has no global `crypto`.
    return this.request(method, path, { ...body, reason }, idempotencyKey ?? `${Date.now()}-${Math.random()}`);
  }
}
