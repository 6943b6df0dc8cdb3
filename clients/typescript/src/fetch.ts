// Middleware for handlers that take a Request and return a Response, such as Hono's `app.fetch`.

import { awaitsUsage, callers, Gate, identityHeaders, privately, type MiddlewareOptions } from './admission.js';

/** The options of `withTollgate`. `Rest` is what the server passes to a handler after the request. */
export interface FetchOptions<Rest extends unknown[]> extends MiddlewareOptions {
  /** Returns the client's address, which a Request does not hold. */
  clientIp?: (request: Request, ...rest: Rest) => string | undefined;
  /** The prefix that a router has removed from the URL before it calls this handler, such as `/api`. */
  mountPath?: string;
}

/** Wraps a handler so that it gets only the requests which the edge allows. */
export function withTollgate<Rest extends unknown[]>(
  handler: (request: Request, ...rest: Rest) => Response | Promise<Response>,
  options: FetchOptions<Rest>,
): (request: Request, ...rest: Rest) => Promise<Response> {
  const gate = new Gate(options);
  const mountPath = options.mountPath ?? '';
  if (!/^(\/[^/]+)*$/.test(mountPath)) throw new TypeError('`mountPath` must start with a slash and not end with one.');

  return async (request, ...rest) => {
    const url = new URL(request.url);
    const path = mountPath + url.pathname;
    const headers = [...request.headers];
    const outcome = await gate.admit({
      method: request.method,
      scheme: url.protocol === 'https:' ? 'https' : 'http',
      host: request.headers.get('host') ?? url.host,
      path,
      target: path + url.search,
      clientIp: options.clientIp?.(request, ...rest),
      headers,
    });
    if (!('caller' in outcome)) return new Response(outcome.body, { status: outcome.status, headers: outcome.headers });

    const { caller, responseHeaders } = outcome;
    let settling: Promise<void> | undefined;
    const isAwaited = () => awaitsUsage(caller);
    const { signal, release } = heldBack(request.signal, gate.hangUpWaitMs, isAwaited);
    let status = 0;
    let stopWatching: (() => void) | undefined;
    const settle = (hasFailed = false) => {
      release();
      stopWatching?.();
      // A client that hangs up makes the handler fail too, and must not get its request for free.
      return (settling ??= gate.settle(outcome, hasFailed && !request.signal.aborted ? 500 : status));
    };
    try {
      const visible = headers.filter(([name, value]) => !gate.hides(name, value, caller));
      const admitted = new Request(request, { headers: [...visible, ...identityHeaders(caller)], signal });
      callers.set(admitted, caller);
      const response = await handler(admitted, ...rest);
      if (!request.signal.aborted) status = response.status;
      const hangUp = async (reader: Reader, reason: unknown) => {
        await readOn(reader, gate.hangUpWaitMs, isAwaited);
        // Cancelling may wait for work that only the signal stops.
        release();
        await reader.cancel(reason).catch(() => undefined);
        await settle();
      };
      // Nobody reads the body of a response to HEAD, or to a client that has hung up.
      const isHeld = Boolean(caller.reservation ?? outcome.ticket);
      const body = caller.customer && request.method !== 'HEAD' ? response.body : null;
      if (body && isHeld && request.signal.aborted) {
        await hangUp(body.getReader(), request.signal.reason);
        return new Response(null, response);
      }
      if (!body) await settle();
      // A response that accepts a WebSocket cannot be copied.
      if (response.status < 200) return response;
      // The response is copied because its headers may be immutable.
      const onRead = (end: (error: Error) => void) => (stopWatching ??= gate.watch(outcome, () => !settling, end));
      const copy = new Response(body ? watched(body, settle, hangUp, onRead) : response.body, response);
      if (outcome.isPrivate) copy.headers.set('cache-control', privately(copy.headers.get('cache-control') ?? ''));
      for (const [name, value] of responseHeaders) copy.headers.set(name, value);
      return copy;
    } catch (error) {
      await settle(true);
      throw error;
    }
  };
}

/** Follows `source`, but aborts up to `waitMs` later if `isAwaited` holds then. `release` ends that delay. */
function heldBack(
  source: AbortSignal,
  waitMs: number,
  isAwaited: () => boolean,
): { signal: AbortSignal; release: () => void } {
  const controller = new AbortController();
  let timer: ReturnType<typeof setTimeout> | undefined;
  let isReleased = false;
  const release = () => {
    isReleased = true;
    clearTimeout(timer);
    if (source.aborted) controller.abort(source.reason);
  };
  const onAbort = () => {
    if (!isReleased && isAwaited()) timer = setTimeout(release, waitMs);
    else release();
  };
  if (source.aborted) onAbort();
  else source.addEventListener('abort', onAbort, { once: true });
  return { signal: controller.signal, release };
}

type Reader = ReadableStreamDefaultReader<Uint8Array>;

/** Discards a body while `isAwaited` holds, for at most `waitMs`. A stream may report its usage only at its end. */
async function readOn(reader: Reader, waitMs: number, isAwaited: () => boolean): Promise<void> {
  const deadline = performance.now() + waitMs;
  // Cancelling ends a read that is waiting.
  const timer = setTimeout(() => void reader.cancel().catch(() => undefined), waitMs);
  try {
    while (isAwaited() && performance.now() < deadline && !(await reader.read()).done) {
      // A body that is always ready must not keep other requests waiting.
      await new Promise((resolve) => setTimeout(resolve));
    }
  } catch {
    // The body has failed, so it has nothing more to report.
  } finally {
    clearTimeout(timer);
  }
}

/**
 * Passes a body on. It calls `onEnd` when the body ends or fails, and `onCancel` when the client has gone. `onRead` is
 * given the means to cut the body off.
 */
function watched(
  body: ReadableStream<Uint8Array>,
  onEnd: (hasFailed?: boolean) => Promise<void>,
  onCancel: (reader: Reader, reason: unknown) => Promise<void>,
  onRead: (end: (error: Error) => void) => void,
): ReadableStream<Uint8Array> {
  const reader = body.getReader();
  let isCancelled = false;
  return new ReadableStream({
    async pull(controller) {
      onRead((error) => {
        if (isCancelled) return;
        isCancelled = true;
        controller.error(error);
        void onCancel(reader, error);
      });
      try {
        const { done, value } = await reader.read();
        if (isCancelled) return;
        if (!done) return controller.enqueue(value);
        // Some platforms stop a handler as soon as its response has ended.
        await onEnd();
        controller.close();
      } catch (error) {
        await onEnd(!isCancelled);
        throw error;
      }
    },
    cancel(reason) {
      isCancelled = true;
      return onCancel(reader, reason);
    },
  });
}
