// Middleware for Express 4 and 5.

import type { Request, RequestHandler, Response } from 'express';
import { callers, Gate, identityHeaders, type MiddlewareOptions } from './admission.js';
import type { HeaderList } from './client.js';

/** Returns middleware that lets only the requests through which the edge allows. */
export function tollgate(options: MiddlewareOptions): RequestHandler {
  const gate = new Gate(options);
  return (request, response, next) => {
    guard(gate, request, response).then((isAdmitted) => isAdmitted && next(), next);
  };
}

async function guard(gate: Gate, request: Request, response: Response): Promise<boolean> {
  const closed = new Promise((resolve) => response.once('close', resolve));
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

  const { caller, responseHeaders } = outcome;
  // The client may have hung up before this middleware ran, so that there is no event to wait for.
  void (response.closed ? Promise.resolve() : closed).then(() => gate.settle(caller));
  callers.set(request, caller);
  const hidden = new Set(headers.filter(([name, value]) => gate.hides(name, value)).map(([name]) => name));
  replaceHeaders(request, hidden, headers, identityHeaders(caller));
  for (const [name, value] of responseHeaders) response.setHeader(name, value);
  return true;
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
