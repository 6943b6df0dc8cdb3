// Middleware for handlers that take a Request and return a Response, such as Hono's `app.fetch`.

import { callers, Gate, identityHeaders, type MiddlewareOptions } from './admission.js';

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
    const settle = () => (settling ??= gate.settle(caller));
    try {
      const visible = headers.filter(([name, value]) => !gate.hides(name, value));
      const admitted = new Request(request, { headers: [...visible, ...identityHeaders(caller)] });
      callers.set(admitted, caller);
      const response = await handler(admitted, ...rest);
      // Nobody reads the body of a response to HEAD, or to a client that has hung up.
      const isStreamed = caller.reservation && response.body && request.method !== 'HEAD' && !request.signal.aborted;
      if (!isStreamed) await settle();
      // A response that accepts a WebSocket cannot be copied.
      if (response.status < 200) return response;
      // The response is copied because its headers may be immutable.
      const copy = new Response(isStreamed ? watched(response.body, settle) : response.body, response);
      for (const [name, value] of responseHeaders) copy.headers.set(name, value);
      return copy;
    } catch (error) {
      await settle();
      throw error;
    }
  };
}

/** Passes a body on, and calls `onEnd` when it ends, fails or is cancelled. */
function watched(body: ReadableStream<Uint8Array>, onEnd: () => Promise<void>): ReadableStream<Uint8Array> {
  const reader = body.getReader();
  return new ReadableStream({
    async pull(controller) {
      try {
        const { done, value } = await reader.read();
        if (!done) return controller.enqueue(value);
        // Some platforms stop a handler as soon as its response has ended.
        await onEnd();
        controller.close();
      } catch (error) {
        await onEnd();
        throw error;
      }
    },
    cancel: (reason) => reader.cancel(reason).finally(onEnd),
  });
}
