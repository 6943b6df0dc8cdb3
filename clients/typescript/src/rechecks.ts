/** Asks the edge whether the callers of running streams are still accepted, at a bounded rate. */

import type { Client, HeaderList } from './client.js';

/** The shortest time between two questions, so that streams do not delay new requests. */
const SPACING_MS = 20;
const CREDENTIALS = ['authorization', 'x-api-key'];

/** The last answer about one credential at one address. All its streams share it. */
interface Verdict {
  streams: number;
  reason: string | null;
  askedAt: number;
  dueAt: number;
}

/** The rechecks of one middleware. */
export class Rechecks {
  readonly #client: Client;
  readonly #intervalMs: number;
  readonly #verdicts = new Map<string, Verdict>();
  #nextAt = 0;

  constructor(client: Client, intervalMs: number) {
    this.#client = client;
    this.#intervalMs = intervalMs;
  }

  /** Calls `end` if `caller` is no longer accepted while `isStreaming` holds. Returns what stops that. */
  watch(caller: string, described: HeaderList, isStreaming: () => boolean, end: (reason: string) => void): () => void {
    const hasHeader = described.some(([name]) => CREDENTIALS.includes(name));
    const names = ['x-forwarded-for', ...(hasHeader ? CREDENTIALS : ['cookie', 'x-forwarded-uri'])];
    const identity = JSON.stringify([caller, described.filter(([name]) => names.includes(name))]);
    const verdict = this.#verdicts.get(identity) ?? { streams: 0, reason: null, askedAt: 0, dueAt: 0 };
    this.#verdicts.set(identity, verdict);
    verdict.streams += 1;
    const admittedAt = performance.now();
    let isStopped = false;
    const look = async () => {
      if (isStreaming() && performance.now() >= verdict.dueAt) await this.#ask(described, verdict);
      if (isStopped) return;
      if (verdict.reason && verdict.askedAt > admittedAt && isStreaming()) end(verdict.reason);
      else timer = setTimeout(look, this.#intervalMs);
    };
    let timer = setTimeout(look, this.#intervalMs);
    return () => {
      if (!isStopped && --verdict.streams === 0) this.#verdicts.delete(identity);
      isStopped = true;
      clearTimeout(timer);
    };
  }

  async #ask(described: HeaderList, verdict: Verdict): Promise<void> {
    const now = performance.now();
    const turn = Math.max(now, this.#nextAt);
    this.#nextAt = turn + SPACING_MS;
    verdict.dueAt = Infinity;
    await new Promise((resolve) => setTimeout(resolve, turn - now));
    const askedAt = performance.now();
    // A stream goes on while no edge answers.
    verdict.reason = await this.#client.recheck(described).catch(() => null);
    verdict.askedAt = askedAt;
    verdict.dueAt = turn + this.#intervalMs / 2;
  }
}
