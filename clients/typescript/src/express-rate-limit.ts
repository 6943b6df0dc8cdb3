// A store for express-rate-limit that counts in Tollgate's plain rate limiter.

import { createHash } from 'node:crypto';
import { type Client, EdgeUnreachable } from './client.js';
import type { LimitFields, LimitResult } from './messages.js';

/** The longest identifier that an edge accepts, in bytes. */
const IDENTIFIER_BYTES_MAX = 1024;

export interface StoreOptions {
  client: Client;
  /** Keeps the counts of this middleware apart from those of others. */
  namespace: string;
}

/** The options of express-rate-limit that the store reads. */
interface MiddlewareOptions {
  windowMs: number;
  limit: unknown;
  skipFailedRequests?: boolean;
}

/** What express-rate-limit knows about a client. */
interface Hits {
  totalHits: number;
  resetTime: Date;
}

/** Pass this as the `store` of one `rateLimit` middleware, whose `limit` and `windowMs` it uses. */
export class TollgateStore {
  readonly localKeys = false;
  readonly prefix: string;
  readonly #client: Client;
  #limit = 0;
  #period = '';
  /** The refused requests of each key that the middleware will report as failed. They have taken nothing. */
  #refused: Map<string, number> | undefined;

  constructor({ client, namespace }: StoreOptions) {
    this.#client = client;
    this.prefix = namespace;
  }

  init({ windowMs, limit, skipFailedRequests }: MiddlewareOptions): void {
    if (typeof limit !== 'number') {
      throw new TypeError('With TollgateStore, `limit` must be a number. Use one middleware for each limit.');
    }
    [this.#limit, this.#period] = [limit, `${windowMs}ms`];
    this.#refused = skipFailedRequests ? new Map() : undefined;
  }

  async increment(key: string): Promise<Hits> {
    const result = await this.#decide(this.#fields(key));
    if (!result.allowed) this.#refused?.set(key, (this.#refused.get(key) ?? 0) + 1);
    return this.#hits(result, 1);
  }

  async get(key: string): Promise<Hits> {
    const result = await this.#decide({ ...this.#fields(key), peek: true });
    return this.#hits({ ...result, allowed: true }, 0);
  }

  async decrement(key: string): Promise<void> {
    const refused = this.#refused?.get(key) ?? 0;
    if (refused > 1) this.#refused?.set(key, refused - 1);
    else this.#refused?.delete(key);
    // The middleware does not handle an error here, so one would end the process. The request then stays counted.
    if (refused === 0) await this.#client.refund(this.#fields(key)).catch(() => undefined);
  }

  resetKey(key: string): Promise<void> {
    return this.#client.reset(this.#fields(key));
  }

  #fields(key: string): LimitFields {
    const text = String(key);
    const fits = Buffer.byteLength(text) <= IDENTIFIER_BYTES_MAX;
    const identifier = fits ? text : createHash('sha256').update(text).digest('hex');
    return { namespace: this.prefix, identifier, limit: this.#limit, period: this.#period };
  }

  async #decide(fields: LimitFields): Promise<LimitResult> {
    const result = await this.#client.limit(fields);
    // The middleware's `passOnStoreError` decides what becomes of the request.
    if (result.reason === 'unavailable') throw new EdgeUnreachable('The edge cannot decide at the moment.');
    return result;
  }

  /** The middleware refuses above its own limit, although a rule of the namespace may have applied another. */
  #hits({ allowed, remaining, retry_after_ms: retryMs, reset_ms: resetMs }: LimitResult, least: number): Hits {
    const used = Math.max(this.#limit - (remaining ?? this.#limit), least);
    return {
      totalHits: allowed ? used : this.#limit + 1,
      resetTime: new Date(Date.now() + (allowed ? resetMs : (retryMs ?? resetMs))),
    };
  }
}
