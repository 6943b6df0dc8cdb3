// Middleware for Express 4 and 5.

import type { Request, RequestHandler, Response } from 'express';
import { callers, Gate, identityHeaders, type MiddlewareOptions } from './admission.js';
import type { HeaderList } from './client.js';

// A reservation that has expired counts in full, so it is settled at least this long before.
const EXPIRY_MARGIN_MS = 1000;

/** Returns middleware that lets only the requests through which the edge allows. */
export function tollgate(options: MiddlewareOptions): RequestHandler {
  const gate = new Gate(options);
  return (request, response, next) => {
    guard(gate, request, response).then((isAdmitted) => isAdmitted && next(), next);
  };
}

async function guard(gate: Gate, request: Request, response: Response): Promise<boolean> {
  // `request.headers` has only the first of two Authorization headers.
  const headers = request.rawHeaders.flatMap((name, index, raw): HeaderList =>
    index % 2 === 0 ? [[name.toLowerCase(), raw[index + 1] ?? '']] : [],
  );
  // `request.url` lacks the mount point.
  const target = request.originalUrl;
  const outcome = await gate.admit({
    method: request.method,
    scheme: request.protocol === 'https' ? 'https' : 'http',
    host: request.headers.host ?? '',
    path: target.replace(/\?.*/s, ''),
    target,
    clientIp: request.ip,
    headers,
  });
  if (!('caller' in outcome)) {
    response.statusCode = outcome.status;
    outcome.headers.forEach((value, name) => response.setHeader(name, value));
    response.end(outcome.body);
    return false;
  }

  const { caller, responseHeaders, expiresAt = 0 } = outcome;
  if (caller.reservation) {
    const settle = () => void ended(response, expiresAt - EXPIRY_MARGIN_MS).then(() => gate.settle(caller));
    // The client may have hung up already, so that there is no event to wait for.
    if (response.closed) settle();
    else response.once('close', settle);
  }
  callers.set(request, caller);
  const hidden = new Set(headers.filter(([name, value]) => gate.hides(name, value)).map(([name]) => name));
  replaceHeaders(request, hidden, headers, identityHeaders(caller));
  for (const [name, value] of responseHeaders) response.setHeader(name, value);
  return true;
}

/**
 * Waits until the handler has ended a response that is closed, but not beyond `deadline`. A handler goes on after its
 * client has hung up, and may report its usage only at its end. No event tells of that, so `end` is wrapped.
 */
function ended(response: Response, deadline: number): Promise<void> {
  if (response.writableEnded) return Promise.resolve();
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, Math.max(0, deadline - performance.now())).unref();
    const end = response.end.bind(response) as (...parts: unknown[]) => Response;
    response.end = (...parts: unknown[]) => {
      clearTimeout(timer);
      resolve();
      return end(...parts);
    };
  });
}

/** Changes all three views that Node.js has of a request's headers. */
function replaceHeaders(request: Request, hidden: Set<string>, raw: HeaderList, added: HeaderList): void {
  const visible = <T>(entries: [string, T][]) => entries.filter(([name]) => !hidden.has(name));
  const addedAsLists = added.map(([name, value]) => [name, [value]]);
  request.headers = Object.fromEntries([...visible(Object.entries(request.headers)), ...added]);
  request.headersDistinct = Object.fromEntries([
    ...visible(Object.entries(request.headersDistinct ?? {})),
    ...addedAsLists,
  ]);
  request.rawHeaders = [...visible(raw), ...added].flat();
}
