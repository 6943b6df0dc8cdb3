// Asks the edge about one HTTP request, and turns the answer into an admission or a refusal.

import { EdgeError, EdgeUnreachable, isProblem, type Client, type HeaderList, type Reply } from './client.js';
import type { Costs, Environment, ReserveFields } from './messages.js';
import { Rechecks } from './rechecks.js';
import { badRequest, rateLimitHeaders, refusal } from './replies.js';

// The limits of an edge of any release, less some room for the headers that fetch adds.
const HEADERS_MAX = 90;
const HEADER_BYTES_MAX = 60 * 1024;

// The edge's default for `ttl_ms`.
const TTL_MS = 60_000;

// Some frameworks read an underscore or a dot in a header's name as a hyphen.
const RESERVED = /^x[-_.]tollgate[-_.]/;
const METHOD_OVERRIDE = /^x[-_.](http[-_.]method([-_.]override)?|method[-_.]override)$/;
// These describe the client's connection or body, or are set by the middleware alone.
const OF_THE_CONNECTION =
  /^(:.*|(proxy-)?connection|keep-alive|te|trailer|transfer-encoding|upgrade|expect|host|content-length)$/;
const DESCRIBES_THE_REQUEST = /^x-forwarded-(method|uri|proto|host|for|content-length)$/;
const NAME = /^[-!#$%&'*+.^_`|~0-9a-z]+$/;
const VALUE = /^[\t -~\x80-\xff]*$/;
const HOST = /^[-\w.:[\]]+$/;
const FOR_THE_CLIENT = /^((x-)?ratelimit(-.+)?|x-tollgate-overage)$/;
const OF_A_REFUSAL =
  /^((x-)?ratelimit(-.+)?|x-tollgate-.+|content-type|cache-control|retry-after|x-should-retry|www-authenticate)$/;

/** A request as the client sent it. */
export interface HttpRequest {
  method: string;
  scheme: string;
  host: string;
  /** The path, which is not decoded and includes any mount point. */
  path: string;
  /** The path with the query. */
  target: string;
  clientIp: string | undefined;
  /** The names are in lower case. */
  headers: HeaderList;
}

/** Who made a request. `customer` is null on a public route, and if the middleware failed open. */
export interface Caller {
  customer: string | null;
  license: string | null;
  plan: string | null;
  /** The key's public id, which is safe to log. */
  key: string | null;
  /** A test key is never billed, so do the real work only for `live`. */
  environment?: Environment | null;
  user: string | null;
  scopes: string[];
  /** The name of the quota that this request went beyond. */
  overage: string | null;
  /** True if no edge answered, so that nothing is known about the caller. */
  failedOpen: boolean;
  reservation: string | null;
  reserved: Costs;
  /** The handler puts the real costs of a reserved request here, by meter. */
  usage: Costs;
}

/** The options of both kinds of middleware. */
export interface MiddlewareOptions {
  client: Client;
  /** What happens when no edge answers. `closed`, the default, responds with a 503. `open` lets the request through. */
  fail?: 'closed' | 'open';
  /** Returns the fields of a reservation for a request whose cost is known only at its end. */
  reserve?: (request: HttpRequest) => ReserveFields | undefined;
  /** The headers to remove before the handler sees the request. The default is Authorization and X-API-Key. */
  credentialHeaders?: string[];
  /** How long a handler may still report its usage after its client has gone. The default is 5000. */
  hangUpWaitMs?: number;
  /** How often the caller of a stream is checked again. The default is 2000, and 0 means never. */
  recheckEveryMs?: number;
  /** Receives warnings, which never contain a key. The default is `console.warn`. */
  warn?: (message: string) => void;
}

/** The request may reach the handler. */
export interface Admission {
  caller: Caller;
  responseHeaders: HeaderList;
  /** When the caller's reservation expires unless it is extended, on the clock of `performance.now`. */
  expiresAt?: number;
  /** True if the response is to be kept out of shared caches. */
  isPrivate?: boolean;
  isFreeOnFailure?: boolean;
  /** What the edge needs, with the response's status, if the request has no reservation and may be free. */
  ticket?: string | null;
  /** The request as the edge is asked about it. */
  described?: HeaderList;
}

/** The callers of admitted requests, by the framework's request object. */
export const callers = new WeakMap<object, Caller>();

/** Returns the caller of a request that the middleware passed to a handler. */
export function callerOf(request: object): Caller {
  const caller = callers.get(request);
  if (!caller) throw new Error('This request did not pass through the Tollgate middleware.');
  return caller;
}

/** True if the caller has a reservation whose `usage` is empty or lacks one of the reserved meters. */
export function awaitsUsage({ reservation, reserved, usage }: Caller): boolean {
  // The edge adds one unit of `requests` to a reservation by itself, and handlers do not report that.
  const isMissing = ([meter, units]: [string, number]) =>
    usage[meter] === undefined && !(meter === 'requests' && units <= 1);
  return Boolean(reservation) && (Object.keys(usage).length === 0 || Object.entries(reserved).some(isMissing));
}

/** The part of the middleware that does not depend on the framework. */
export class Gate {
  readonly hangUpWaitMs: number;
  readonly #rechecks: Rechecks | null;
  readonly #options: MiddlewareOptions;
  readonly #credentialHeaders: string[];

  constructor(options: MiddlewareOptions) {
    if (!options.client) throw new TypeError('`client` is missing.');
    if (![undefined, 'closed', 'open'].includes(options.fail))
      throw new TypeError('`fail` must be "closed" or "open".');
    const { hangUpWaitMs = 5000, recheckEveryMs = 2000 } = options;
    if (!(recheckEveryMs >= 0 && recheckEveryMs <= 86_400_000))
      throw new TypeError('`recheckEveryMs` must be a number from 0 to 86400000.');
    this.#rechecks = recheckEveryMs ? new Rechecks(options.client, recheckEveryMs) : null;
    if (!(hangUpWaitMs >= 0 && hangUpWaitMs <= 86_400_000))
      throw new TypeError('`hangUpWaitMs` must be a number from 0 to 86400000.');
    this.hangUpWaitMs = hangUpWaitMs;
    this.#options = options;
    this.#credentialHeaders = (options.credentialHeaders ?? ['authorization', 'x-api-key']).map((name) =>
      name.toLowerCase(),
    );
  }

  /** Decides a request. */
  async admit(request: HttpRequest): Promise<Admission | Reply> {
    const { client, fail = 'closed', reserve } = this.#options;
    // Such a request would break the call to the edge, which must not count as an outage.
    const passed = forwarded(request);
    if (passed.length > HEADERS_MAX || passed.flat().join(': ').length > HEADER_BYTES_MAX) {
      return badRequest("The request's headers are too many or too long.", 431);
    }
    if (!passed.every(([name, value]) => NAME.test(name) && VALUE.test(value))) {
      return badRequest('A header of the request contains a character that is not allowed.');
    }
    const fields = reserve?.(request);
    try {
      const outcome = fields ? await reserved(client, request, fields) : authorized(await client.begin(passed));
      // If the application has named the caller itself, the request's headers may say nothing about it.
      const isNamed = (fields?.credential ?? fields?.license ?? fields?.headers) !== undefined;
      return 'caller' in outcome && !isNamed ? { ...outcome, described: passed } : outcome;
    } catch (error) {
      if (!(error instanceof EdgeUnreachable)) throw error;
      this.#warn(`A request could not be checked, and fails ${fail}. ${error.message}`);
    }
    if (fail === 'open') return { caller: newCaller({ failedOpen: true }), responseHeaders: [] };
    return refusal('unavailable', 'The request cannot be checked at the moment. Try again shortly.');
  }

  /** True if the handler must not see this header. Other schemes of Authorization than Bearer belong to it. */
  hides(name: string, value: string, caller: Caller): boolean {
    // On a public route, only the keys that Tollgate made are known not to be the handler's.
    const isOurs = Boolean(caller.customer) || caller.failedOpen || /tg_(live|test)_/.test(value);
    const isCredential = isOurs && (name !== 'authorization' || /(^|,)\s*bearer\s/i.test(value));
    return RESERVED.test(name) || (isCredential && this.#credentialHeaders.includes(name));
  }

  /** Calls `end` if the caller is no longer accepted while `isStreaming` holds. Returns what stops that. */
  watch({ caller, described }: Admission, isStreaming: () => boolean, end: (error: Error) => void): () => void {
    if (!(this.#rechecks && caller.customer && described)) return () => undefined;
    return this.#rechecks.watch(`${caller.license} ${caller.key} ${caller.user}`, described, isStreaming, (reason) =>
      end(new Error(`Tollgate ended the response, for the reason ${reason}.`)),
    );
  }

  /** Settles the request, if it holds anything. `status` is 0 if the client left first. It never fails. */
  async settle({ caller, ticket, isFreeOnFailure }: Admission, status: number): Promise<void> {
    const { client } = this.#options;
    try {
      if (ticket) await client.finish(ticket, status);
      else if (caller.reservation && isFreeOnFailure && status >= 400) await client.release(caller.reservation);
      else if (caller.reservation) await client.settle(caller.reservation, caller.usage);
    } catch (error) {
      this.#warn(`A reservation could not be settled, and is left to expire. ${(error as Error).message}`);
    }
  }

  #warn(message: string): void {
    (this.#options.warn ?? console.warn)(`tollgate: ${message}`);
  }
}

/** A value of Cache-Control that has `private`, unless the handler has decided itself what shared caches may do. */
export function privately(own: string): string {
  if (/(^|,)\s*((private|public|no-store)\s*(,|$)|s-maxage=)/i.test(own)) return own;
  return own ? `${own}, private` : 'private';
}

/** The X-Tollgate-* headers that a gateway would give the handler. */
export function identityHeaders(caller: Caller): HeaderList {
  const { customer, license, plan, key, environment, user, overage, scopes } = caller;
  const values = Object.entries({ customer, license, plan, key, environment, user, overage, scopes: scopes.join(' ') });
  // The value of a header is a string of bytes. A user's name with control characters is left out.
  const bytes = (text: string) =>
    Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join('');
  const headers: HeaderList = values.map(([name, value]) => [`x-tollgate-${name}`, bytes(value ?? '')]);
  return headers.filter(([, value]) => value && VALUE.test(value));
}

function newCaller(known: Partial<Caller>): Caller {
  const nobody = { customer: null, license: null, plan: null, key: null, user: null, scopes: [], overage: null };
  return { ...nobody, environment: null, failedOpen: false, reservation: null, reserved: {}, usage: {}, ...known };
}

function forwarded(request: HttpRequest): HeaderList {
  const described: HeaderList = [
    ['x-forwarded-method', request.method],
    ['x-forwarded-uri', request.target],
    ['x-forwarded-proto', request.scheme],
    ['x-forwarded-host', request.host],
    ['x-forwarded-for', request.clientIp ?? ''],
    ['x-forwarded-content-length', request.headers.find(([name]) => name === 'content-length')?.[1] ?? ''],
  ];
  const isDropped = (name: string) =>
    [RESERVED, OF_THE_CONNECTION, DESCRIBES_THE_REQUEST].some((names) => names.test(name));
  return [...request.headers.filter(([name]) => !isDropped(name)), ...described.filter(([, value]) => value)];
}

function authorized(answer: Reply): Admission | Reply {
  if (answer.status !== 200 || answer.headers.get('tollgate-allowed') !== 'true') return relayed(answer);
  const read = (name: string) => {
    const value = answer.headers.get(`x-tollgate-${name}`);
    return value && new TextDecoder().decode(Uint8Array.from(value, (byte) => byte.charCodeAt(0)));
  };
  const caller = newCaller({
    customer: read('customer'),
    license: read('license'),
    plan: read('plan'),
    key: read('key'),
    environment: read('environment') as Environment | null,
    user: read('user'),
    scopes: read('scopes')?.split(' ') ?? [],
    overage: read('overage'),
  });
  return {
    caller,
    responseHeaders: [...answer.headers].filter(([name]) => FOR_THE_CLIENT.test(name)),
    isPrivate: answer.headers.has('tollgate-private'),
    ticket: answer.headers.get('tollgate-ticket'),
  };
}

async function reserved(client: Client, request: HttpRequest, own: ReserveFields): Promise<Admission | Reply> {
  const { method, scheme, host, path, target } = request;
  // Forward auth refuses these headers, but /v1/reserve does not look for them.
  if (request.headers.some(([name, value]) => METHOD_OVERRIDE.test(name) && value && value.toUpperCase() !== method)) {
    const detail = 'This API does not accept a header that overrides the method.';
    return refusal('insufficient_scope', `${detail} Send the request with the method that it needs.`);
  }

  // Only a signature needs the URL and the cookies. A Host with a slash in it must not change the path.
  const headers = new Headers(request.headers.filter(([name]) => NAME.test(name) && !RESERVED.test(name)));
  const isSigned = headers.has('signature-input') && HOST.test(host) && /^\/[^#]*$/.test(target);
  if (!isSigned) headers.delete('cookie');
  const location = isSigned ? { url: `${scheme}://${host}${target}` } : { path };
  const expiresAt = performance.now() + (own.ttl_ms ?? TTL_MS);
  let decision;
  try {
    decision = await client.reserve({
      method,
      ...location,
      headers: Object.fromEntries(headers),
      client_ip: request.clientIp,
      ...own,
    });
  } catch (error) {
    if (!(error instanceof EdgeError)) throw error;
    if (error.problem.type !== '/problems/shutting-down') return relayed(error.reply);
    throw new EdgeUnreachable('The edge is shutting down.');
  }
  if (typeof decision.allowed !== 'boolean') {
    throw new EdgeUnreachable("The answer is not a decision. Check that the URL is an edge's.");
  }
  if (!decision.allowed) return refusal(decision.reason, decision.detail, decision);

  const { customer, license, plan, environment = null, overage = null, reservation } = decision;
  const responseHeaders = rateLimitHeaders(decision);
  if (overage) responseHeaders.push(['x-tollgate-overage', overage]);
  const held = { reservation, reserved: decision.reserved ?? {} };
  const caller = newCaller({ customer, license, plan, environment, overage, user: own.user ?? null, ...held });
  const isFreeOnFailure = decision.charge_on === 'success';
  return { caller, responseHeaders, expiresAt, isPrivate: decision.private, isFreeOnFailure };
}

function relayed(answer: Reply): Reply {
  if (answer.status < 400 || (answer.status >= 500 && !isProblem(answer))) {
    throw new EdgeUnreachable(`The answer with status ${answer.status} is not an edge's.`);
  }
  return { ...answer, headers: new Headers([...answer.headers].filter(([name]) => OF_A_REFUSAL.test(name))) };
}
