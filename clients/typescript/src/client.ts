// The client of the edges' HTTP API.

import type * as api from './messages.js';

export const PROBLEM_JSON = 'application/problem+json';

/** The longest delay that timers support. */
export const TIMEOUT_MS_MAX = 2 ** 31 - 1;

/** The problems after which a call is safe to repeat, and may then succeed. */
const REPEATED: unknown[] = ['/problems/reservation-unreachable', '/problems/report-unconfirmed'];

export type HeaderList = [name: string, value: string][];

/** A complete HTTP response. */
export interface Reply {
  status: number;
  headers: Headers;
  body: string;
}

/** No edge answered in time. The edge may still have counted the request. */
export class EdgeUnreachable extends Error {
  override name = 'EdgeUnreachable';
}

/** The edge answered with an error. */
export class EdgeError extends Error {
  override name = 'EdgeError';
  readonly status: number;
  /** The edge's RFC 9457 document, or an empty object if it sent none. */
  readonly problem: Record<string, unknown>;

  constructor(readonly reply: Reply) {
    const problem = isProblem(reply) ? parse(reply) : {};
    super(`The edge answered with status ${reply.status}. ${problem.detail ?? ''}`.trim());
    this.status = reply.status;
    this.problem = problem;
  }
}

/** True if the body is an RFC 9457 document. */
export function isProblem(reply: Reply): boolean {
  return reply.headers.get('content-type') === PROBLEM_JSON;
}

function parse(reply: Reply): Record<string, unknown> {
  try {
    const body = JSON.parse(reply.body);
    if (typeof body === 'object' && body !== null) return body;
  } catch {
    // The parser's message quotes the body, so it is replaced below.
  }
  throw new EdgeUnreachable("The answer is not a JSON object. Check that the URL is an edge's.");
}

/** How long the edge may hold these calls. It explains a `wait_ms` that is no whole number itself. */
function longestWaitMs(limits: api.LimitFields[]): number {
  return limits.reduce((longest, { wait_ms: ms = 0 }) => (Number.isInteger(ms) ? Math.max(longest, ms) : longest), 0);
}

/** The time limits of a client. */
export interface ClientOptions {
  timeoutMs?: number;
  repeatForMs?: number;
}

/**
 * Calls the edge at `url`, which may be a load balancer. An attempt takes at most `timeoutMs`. A call is repeated only
 * if the edge asks for that and it cannot count twice, for up to `repeatForMs`. No error contains a key.
 */
export class Client {
  readonly #url: string;
  readonly #timeoutMs: number;
  readonly #repeatForMs: number;

  constructor(url: string, { timeoutMs = 5000, repeatForMs = 30_000 }: ClientOptions = {}) {
    if (!/^https?:\/\/[^/]/.test(url)) {
      throw new TypeError('`url` must be an http or https URL, such as http://127.0.0.1:8081.');
    }
    if (!Number.isInteger(timeoutMs) || timeoutMs < 1 || timeoutMs > TIMEOUT_MS_MAX) {
      throw new TypeError(`\`timeoutMs\` must be a whole number from 1 to ${TIMEOUT_MS_MAX}.`);
    }
    if (!Number.isInteger(repeatForMs) || repeatForMs < 0 || repeatForMs > TIMEOUT_MS_MAX) {
      throw new TypeError(`\`repeatForMs\` must be a whole number from 0 to ${TIMEOUT_MS_MAX}.`);
    }
    this.#repeatForMs = repeatForMs;
    this.#url = new URL(url).href.replace(/\/$/, '');
    this.#timeoutMs = timeoutMs;
  }

  /** Decides one request, and counts it if it is allowed. */
  check(fields: api.CheckFields): Promise<api.Decision> {
    return this.#post('/v1/check', fields);
  }

  /** Counts usage that has already happened. Reports of a license with the same `idempotencyKey` count once. */
  async report(fields: api.ReportFields, { idempotencyKey }: { idempotencyKey?: string } = {}): Promise<api.Decision> {
    if (idempotencyKey === undefined) return this.#post('/v1/report', fields);
    if (!/^[!-~]{1,255}$/.test(idempotencyKey)) {
      throw new TypeError('`idempotencyKey` must consist of 1 to 255 printable ASCII characters, without spaces.');
    }
    return this.#postAgain('/v1/report', fields, idempotencyKey);
  }

  /** Holds units until `settle` or `release` is called, at any edge. */
  reserve(fields: api.ReserveFields): Promise<api.Reserved> {
    return this.#post('/v1/reserve', fields);
  }

  /** Gives a reservation more time, more units, or both. */
  extend(reservation: string, more: { ttl_ms?: number; costs?: api.Costs }): Promise<api.Extended> {
    // The key only has to differ from those of the reservation's other extensions. Node.js 18 has no global `crypto`.
    return this.#postAgain('/v1/extend', { reservation, ...more }, `${Date.now()}-${Math.random()}`);
  }

  /** Charges the real costs. Meters that `costs` does not name count as they were reserved. */
  settle(reservation: string, costs: api.Costs = {}): Promise<api.Settled> {
    return this.#postAgain('/v1/settle', { reservation, costs: Object.keys(costs).length > 0 ? costs : undefined });
  }

  /** Ends a reservation and charges nothing. */
  release(reservation: string): Promise<api.Settled> {
    return this.#postAgain('/v1/release', { reservation });
  }

  /** Limits any string. With `wait_ms` it waits for its turn, and may take that much longer than `timeoutMs`. */
  limit(fields: api.LimitFields): Promise<api.LimitResult> {
    return this.#post('/v1/limit', fields, {}, longestWaitMs([fields]));
  }

  /** Decides up to 100 limits, each by itself. */
  limitBatch(limits: api.LimitFields[]): Promise<api.LimitResults> {
    return this.#post('/v1/limit', { limits }, {}, longestWaitMs(limits));
  }

  /** Gives an identifier its whole limit again. Pass the limit and the period of its calls. */
  async reset(fields: api.LimitFields): Promise<void> {
    await this.#post('/v1/limit/reset', fields);
  }

  /** Gives the `cost` of an allowed call back to its identifier. */
  async refund(fields: api.LimitFields): Promise<void> {
    await this.#post('/v1/limit/refund', fields);
  }

  /** Shows what a key may do. `header` must be one of the edge's `credential_headers`. */
  async entitlements(credential: string, header = 'authorization'): Promise<api.Entitlements> {
    if (!/^[!-~]+$/.test(credential)) throw new TypeError('`credential` must consist of printable ASCII characters.');
    return this.#call('/v1/entitlements', { headers: [[header, `Bearer ${credential}`]] });
  }

  /** Asks `/v1/auth` as a gateway does, and returns the answer whatever its status is. */
  forwardAuth(headers: HeaderList): Promise<Reply> {
    return this.#send('/v1/auth', { headers });
  }

  /** Works like `forwardAuth`. If the answer has a `Tollgate-Ticket`, pass that to `finish`. */
  begin(headers: HeaderList): Promise<Reply> {
    return this.#send('/v1/auth?settles', { headers });
  }

  /** Tells the edge the status of a request whose route is charged only on success. */
  async finish(ticket: string, status: number): Promise<void> {
    const [headers, body] = [{ 'content-type': 'application/json' }, JSON.stringify({ ticket, status })];
    const reply = await this.#send('/v1/auth/finish', { method: 'POST', headers, body });
    if (reply.status !== 204) throw new EdgeError(reply);
  }

  /** The reason why the caller of a running request is no longer accepted, if there is one. */
  async recheck(headers: HeaderList): Promise<string | null> {
    const reply = await this.#send('/v1/auth/recheck', { headers });
    return [401, 402, 403].includes(reply.status) ? reply.headers.get('x-tollgate-reason') : null;
  }

  async #postAgain<T>(path: string, body: object, idempotencyKey?: string): Promise<T> {
    const headers: Record<string, string> = idempotencyKey === undefined ? {} : { 'idempotency-key': idempotencyKey };
    const deadline = performance.now() + this.#repeatForMs;
    for (;;) {
      try {
        return await this.#post(path, body, headers);
      } catch (error) {
        if (!(error instanceof EdgeError && REPEATED.includes(error.problem.type))) throw error;
        const asked = error.reply.headers.get('retry-after') ?? '';
        const pauseMs = /^\d+$/.test(asked) ? Number(asked) * 1000 : 1000;
        if (performance.now() + pauseMs >= deadline) throw error;
        await new Promise((resolve) => setTimeout(resolve, pauseMs));
      }
    }
  }

  #post<T>(path: string, body: object, more: Record<string, string> = {}, waitMs = 0): Promise<T> {
    const headers = { 'content-type': 'application/json', ...more };
    return this.#call(path, { method: 'POST', headers, body: JSON.stringify(body) }, waitMs);
  }

  async #call<T>(path: string, init: RequestInit, waitMs = 0): Promise<T> {
    const reply = await this.#send(path, init, waitMs);
    if (reply.status !== 200) throw new EdgeError(reply);
    return parse(reply) as T;
  }

  async #send(path: string, init: RequestInit, waitMs = 0): Promise<Reply> {
    const timeoutMs = Math.min(this.#timeoutMs + waitMs, TIMEOUT_MS_MAX);
    const signal = AbortSignal.timeout(timeoutMs);
    try {
      // Following a redirect would send the key elsewhere.
      const response = await fetch(this.#url + path, { ...init, signal, redirect: 'manual' });
      return { status: response.status, headers: response.headers, body: await response.text() };
    } catch (error) {
      if (signal.aborted) throw new EdgeUnreachable(`The edge did not answer within ${timeoutMs} ms.`);
      // Only the code is kept, because the messages of fetch may quote a header.
      const code = (error as { cause?: { code?: string } }).cause?.code;
      throw new EdgeUnreachable(`The edge cannot be reached${code ? ` (${code})` : ''}.`);
    }
  }
}
