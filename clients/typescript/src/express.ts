// Middleware for Express 4 and 5.

import type { Request, RequestHandler, Response } from 'express';
import { awaitsUsage, callers, Gate, identityHeaders, privately, type MiddlewareOptions } from './admission.js';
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
  let isEnded = false;
  const stopWatching = gate.watch(
    outcome,
    () => response.headersSent && !response.writableEnded,
    (error) => {
      isEnded = true;
      response.destroy(error);
    },
  );
  const settle = () => {
    stopWatching();
    const waitMs = Math.min(gate.hangUpWaitMs, expiresAt - EXPIRY_MARGIN_MS - performance.now());
    const hasClientLeft = isAbandoned(request, response);
    // A response that the handler breaks off has failed, but what a client leaves is charged.
    const hasFailed = !response.writableEnded && !hasClientLeft && !isEnded;
    const status = hasFailed ? 500 : response.headersSent ? response.statusCode : 0;
    const mayReport = hasClientLeft && caller.reservation;
    const waiting = mayReport ? finished(response, waitMs, () => awaitsUsage(caller)) : Promise.resolve();
    void waiting.then(() => gate.settle(outcome, status));
  };
  // The client may have hung up already, so that there is no event to wait for.
  if (response.closed) settle();
  else response.once('close', settle);
  if (outcome.isPrivate) keepPrivate(response);
  callers.set(request, caller);
  const hidden = new Set(headers.filter(([name, value]) => gate.hides(name, value, caller)).map(([name]) => name));
  replaceHeaders(request, hidden, headers, identityHeaders(caller));
  for (const [name, value] of responseHeaders) response.setHeader(name, value);
  return true;
}

/** Adds `private` to the response's Cache-Control when its headers are written. */
function keepPrivate(response: Response): void {
  const original = response.writeHead.bind(response) as (...parts: unknown[]) => Response;
  response.writeHead = (...parts: unknown[]) => {
    const isCaching = (name: unknown) => String(name).toLowerCase() === 'cache-control';
    response.setHeader('cache-control', privately(String(response.getHeader('cache-control') ?? '')));
    // Headers that are passed here replace those that were set before.
    const edited = parts.map((part) => {
      if (Array.isArray(part)) {
        return part.map((value, at) => (at % 2 === 1 && isCaching(part[at - 1]) ? privately(String(value)) : value));
      }
      if (typeof part !== 'object' || part === null) return part;
      const entries = Object.entries(part);
      return Object.fromEntries(entries.map(([name, value]) => [name, isCaching(name) ? privately(String(value)) : value]));
    });
    return original(...edited);
  };
}

/** True if a closed response was given up by its client, and was neither ended nor destroyed by the server. */
function isAbandoned({ socket }: Request, response: Response): boolean {
  if (response.writableEnded || response.errored) return false;
  // A client ends or breaks the connection. Express's error handler destroys it without an error.
  return socket.readableEnded || Boolean(socket.errored);
}

/**
 * Waits until the handler ends or destroys a closed response, for at most `waitMs`, if its usage is still awaited.
 * A handler goes on after its client has hung up, and may report its usage only at its end. No event tells of that, so
 * both methods are wrapped.
 */
function finished(response: Response, waitMs: number, isAwaited: () => boolean): Promise<void> {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, Math.max(0, waitMs));
    const stop = () => {
      clearTimeout(timer);
      resolve();
    };
    // The handler's own listeners for `close` run first, because they may complete the usage.
    setImmediate(() => isAwaited() || stop());
    for (const name of ['end', 'destroy'] as const) {
      const original = response[name].bind(response) as (...parts: unknown[]) => Response;
      response[name] = (...parts: unknown[]) => {
        stop();
        return original(...parts);
      };
    }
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
