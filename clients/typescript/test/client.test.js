// The client, and the middleware in Express 4, Express 5 and Hono, against a real edge.

import assert from 'node:assert/strict';
import { createHmac, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { PassThrough, pipeline } from 'node:stream';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { getRequestListener } from '@hono/node-server';
import express5 from 'express';
import express4 from 'express4';
import { Hono } from 'hono';
import { callerOf, Client, EdgeError, withTollgate } from 'tollgate-client';
import { tollgate } from 'tollgate-client/express';
import { ask, DEADLINE, serve, startEdge, until } from './harness.js';

const edge = await startEdge();
const key = { 'x-api-key': edge.key };
const always = () => ({});

/** Keeps the edge's answers to settlements. */
class Watched extends Client {
  settled = [];

  constructor(url = edge.url, timeoutMs = DEADLINE) {
    super(url, { timeoutMs });
  }

  async settle(reservation, costs) {
    this.settled.push((await super.settle(reservation, costs)).costs);
  }
}

/** Each of these builds the same API, mounted at /api, with the middleware inside the mount. */
const frameworks = {
  'Express 4': (options) => expressApi(express4, options),
  'Express 5': (options) => expressApi(express5, options),
  Hono: honoApi,
};

function expressApi(express, options) {
  const api = express.Router().use(tollgate(options), express.text({ type: () => true }));
  api.get('/chat/stream', (request, response) => {
    response.write('one ', () => {
      callerOf(request).usage.tokens = 42;
      response.end('two');
    });
  });
  api.get('/chat/endless', (request, response) => {
    callerOf(request).usage.tokens = 5;
    response.write('one ');
    response.on('close', () => response.end());
  });
  api.get('/chat/late', async (request, response) => {
    response.write('one ');
    await options.finished;
    callerOf(request).usage.tokens = 5000;
    response.end('two');
  });
  api.get('/chat/broken', (request) => {
    callerOf(request).usage.tokens = 3;
    throw new Error('The handler failed.');
  });
  api.get('/job/:status', (request, response) => {
    response.writeHead(Number(request.params.status), { 'Cache-Control': 'max-age=60' }).end('done');
  });
  api.use((request, response) => {
    const { headers, rawHeaders, headersDistinct, body } = request;
    response.json({ caller: callerOf(request), headers, rawHeaders, headersDistinct, body });
  });
  return express().set('env', 'test').use('/api', api);
}

function honoApi(options) {
  const api = new Hono().onError((_, c) => c.text('failed', 500));
  const streamed = (c, tokens, then) => {
    const start = (controller) => controller.enqueue(Buffer.from('one '));
    const pull = (controller) => {
      callerOf(c.req.raw).usage.tokens = tokens;
      then(controller);
    };
    return new Response(new ReadableStream({ start, pull }));
  };
  api.get('/chat/stream', (c) => streamed(c, 42, (controller) => controller.close()));
  api.get('/chat/endless', (c) => streamed(c, 5, () => undefined));
  api.get('/chat/late', (c) => {
    async function* words() {
      yield Buffer.from('one ');
      await options.finished;
      for (let word = 0; word < 10; word++) yield Buffer.from('two ');
      callerOf(c.req.raw).usage.tokens = 5000;
    }
    return new Response(ReadableStream.from(words()));
  });
  api.get('/chat/broken', (c) => {
    callerOf(c.req.raw).usage.tokens = 3;
    throw new Error('The handler failed.');
  });
  api.get('/job/:status', (c) => c.text('done', Number(c.req.param('status')), { 'Cache-Control': 'max-age=60' }));
  api.all('*', async (c) => c.json({ caller: callerOf(c.req.raw), headers: c.req.header(), body: await c.req.text() }));
  const clientIp = (_, env) => env.incoming.socket.remoteAddress;
  return getRequestListener(
    new Hono().mount('/api', withTollgate(api.fetch, { ...options, clientIp, mountPath: '/api' })).fetch,
  );
}

test('the client reaches every endpoint', async () => {
  const client = new Client(edge.url, { timeoutMs: DEADLINE });
  const decided = (call) => until(() => call().then((answer) => answer.reason !== 'unavailable' && answer));
  const chat = { credential: edge.key, method: 'POST', path: '/api/chat/1' };
  assert.equal((await decided(() => client.check(chat))).customer, 'acme');
  assert.equal((await decided(() => client.check({ ...chat, credential: '' }))).reason, 'credential_missing');
  assert.ok((await decided(() => client.report({ credential: edge.key, costs: { tokens: 3 } }))).allowed);
  const work = { credential: edge.key, costs: { tokens: 3 }, time: new Date() };
  assert.ok((await client.report(work, { idempotencyKey: 'job-1' })).allowed);
  assert.ok((await client.report(work, { idempotencyKey: 'job-1' })).repeated);
  await assert.rejects(client.report(work, { idempotencyKey: 'job\n1' }), /`idempotencyKey`/);
  assert.deepEqual((await client.entitlements(edge.key)).scopes, ['orders:read']);

  const { reservation } = await decided(() => client.reserve(chat));
  assert.equal((await decided(() => client.extend(reservation, { costs: { tokens: 5 } }))).reserved.tokens, 505);
  const settled = await client.settle(reservation, { tokens: 7 });
  assert.deepEqual(settled, { settled: 1, costs: { requests: 1, tokens: 7 }, environment: 'live' });
  const isGone = (error) => error instanceof EdgeError && error.problem.type === '/problems/no-such-reservation';
  await assert.rejects(client.settle(reservation), isGone);
  const released = await client.release((await decided(() => client.reserve(chat))).reservation);
  assert.deepEqual(released, { settled: 0, environment: 'live' });
});

test('only a call that the edge asks for is repeated', async (t) => {
  let keys, problems;
  const url = await serve(t, (request, response) => {
    keys.push(request.headers['idempotency-key'] ?? null);
    if (problems.length === 0) return response.end('{}');
    response.writeHead(503, { 'content-type': 'application/problem+json', 'retry-after': '0' });
    response.end(JSON.stringify({ type: `/problems/${problems.pop()}` }));
  });
  // Returns the key of each attempt of a call that the edge refuses twice, and whether the call succeeded.
  const attempts = async (call, problem, repeatForMs = DEADLINE) => {
    [keys, problems] = [[], [problem, problem]];
    const result = await call(new Client(url, { timeoutMs: DEADLINE, repeatForMs })).catch((error) => error);
    return [keys, !(result instanceof Error)];
  };
  const unreachable = 'reservation-unreachable';
  assert.deepEqual(await attempts((client) => client.settle('r'), unreachable), [[null, null, null], true]);
  assert.deepEqual(await attempts((client) => client.release('r'), unreachable), [[null, null, null], true]);
  const extend = (client) => client.extend('r', { ttl_ms: 1 });
  const [[first], [second]] = [await attempts(extend, unreachable), await attempts(extend, unreachable)];
  assert.deepEqual(first, Array(3).fill(first[0]));
  assert.ok(first[0] && first[0] !== second[0]);
  assert.deepEqual(await attempts((client) => client.settle('r'), unreachable, 0), [[null], false]);
  const report = (options) => attempts((client) => client.report({}, options), 'report-unconfirmed');
  assert.deepEqual(await report({ idempotencyKey: 'e1' }), [['e1', 'e1', 'e1'], true]);
  assert.deepEqual(await report(), [[null], false]);
  assert.deepEqual(await attempts((client) => client.settle('r'), 'busy'), [[null], false]);
});

test('bad settings are named', () => {
  assert.throws(() => new Client(edge.url, { repeatForMs: -1 }), /`repeatForMs`/);
  assert.throws(() => new Client('edge:8081'), /`url`/);
  assert.throws(() => new Client(edge.url, { timeoutMs: 0 }), /`timeoutMs`/);
  assert.throws(() => tollgate({ client: new Watched(), fail: true }), /`fail`/);
  assert.throws(() => tollgate({ client: new Watched(), hangUpWaitMs: -1 }), /`hangUpWaitMs`/);
});

for (const [framework, application] of Object.entries(frameworks)) {
  test(`${framework}: the handler gets the identity but no key or forged header`, async (t) => {
    const url = await serve(t, application({ client: new Watched() }));
    const forged = { 'X-Tollgate-Customer': 'evil', X_Tollgate_Plan: 'evil', 'x.tollgate.new': 'evil' };
    const response = await ask(url, '/api/orders/7?page=2', { authorization: `Bearer ${edge.key}`, ...forged });
    const { caller, headers } = JSON.parse(response.body);
    assert.deepEqual([caller.customer, caller.license, caller.plan], ['acme', 'acme-shop', 'shop']);
    assert.deepEqual(
      [caller.key, caller.scopes, headers['x-tollgate-customer']],
      [edge.keyId, ['orders:read'], 'acme'],
    );
    assert.ok(!response.body.includes('evil') && !response.body.includes(edge.key));
    assert.match(response.headers['ratelimit-policy'], /^"calls";q=1000000/);
    assert.equal(response.headers['x-tollgate-customer'], undefined);

    const open = await ask(url, '/api/health', forged);
    assert.ok(JSON.parse(open.body).caller.customer === null && !open.body.includes('evil'));
    const hook = await ask(url, '/api/health', { 'x-api-key': edge.key, authorization: 'Bearer whsec_1' });
    assert.ok(hook.body.includes('whsec_1') && !hook.body.includes(edge.key));
    const posted = JSON.parse(
      (await ask(url, '/api/chat/1', { ...key, authorization: 'Basic eA==' }, 'POST', 'hi')).body,
    );
    assert.deepEqual(
      [posted.body, posted.headers.authorization, posted.headers['x-api-key']],
      ['hi', 'Basic eA==', undefined],
    );
  });

  test(`${framework}: the handler is told the environment`, async (t) => {
    for (const reserve of [undefined, always]) {
      const url = await serve(t, application({ client: new Watched(), reserve }));
      for (const [credential, environment, forged] of [
        [edge.key, 'live', 'test'],
        [edge.testKey, 'test', 'live'],
      ]) {
        const response = await ask(url, '/api/orders/7', { 'x-api-key': credential, 'x-tollgate-environment': forged });
        const { caller, headers } = JSON.parse(response.body);
        assert.deepEqual([caller.environment, headers['x-tollgate-environment']], [environment, environment]);
      }
    }
  });

  test(`${framework}: a reservation is settled however the response ends`, async (t) => {
    const client = new Watched();
    const url = await serve(t, application({ client, reserve: () => ({ costs: { tokens: 900 } }) }));
    for (const [path, status, tokens] of [
      ['stream', 200, 42],
      ['broken', 500, 3],
      ['silent', 200, 900],
    ]) {
      const response = await ask(url, `/api/chat/${path}`, key);
      assert.equal(response.status, status);
      assert.match(response.headers.ratelimit, /"budget";r=/);
      assert.deepEqual(await until(() => client.settled.pop()), { requests: 1, tokens });
    }
    const hangUp = new AbortController();
    await until(async () => (await fetch(`${url}/api/chat/endless`, { headers: key, signal: hangUp.signal })).ok);
    hangUp.abort();
    assert.deepEqual(await until(() => client.settled.pop()), { requests: 1, tokens: 5 });
  });

  for (const [what, waitMs, tokens] of [
    ['pays what the handler reports afterwards', DEADLINE, 5000],
    ['pays the reservation if the handler takes too long', 1, 900],
  ]) {
    test(`${framework}: a client that hangs up ${what}`, async (t) => {
      // The reservation outlasts what the middleware asked for, so that no settlement comes too late.
      const client = new Watched();
      client.reserve = (fields) => Client.prototype.reserve.call(client, { ...fields, ttl_ms: 2 * DEADLINE });
      let finish;
      const finished = new Promise((resolve) => (finish = resolve));
      const reserve = () => ({ costs: { tokens: 900 }, ttl_ms: waitMs });
      const listener = application({ client, reserve, finished, hangUpWaitMs: waitMs });
      const url = await serve(t, (request, response) => {
        response.on('close', () => response.statusCode === 200 && tokens === 5000 && work().then(finish));
        listener(request, response);
      });
      const hangUp = new AbortController();
      await until(async () => (await fetch(`${url}/api/chat/late`, { headers: key, signal: hangUp.signal })).ok);
      hangUp.abort();
      assert.deepEqual(await until(() => client.settled.pop()), { requests: 1, tokens });
    });
  }

  for (const [mode, reserve] of [
    ['checking', undefined],
    ['reserving', always],
  ]) {
    test(`${framework}, ${mode}: refusals are those of forward auth`, async (t) => {
      const url = await serve(t, application({ client: new Watched(), reserve, fail: 'open' }));
      const essence = ({ status, headers, body }) => {
        const names = [
          'content-type',
          'cache-control',
          'www-authenticate',
          'x-tollgate-reason',
          'retry-after',
          'ratelimit',
        ];
        const members = Object.entries(JSON.parse(body)).sort();
        // Waits change from one request to the next, and a decision does not tell the route's scopes.
        const text = JSON.stringify([members, names.map((name) => headers[name])]).replace(
          /\d+|Try again in [^.]+/g,
          'N',
        );
        return [status, reserve ? text.replace(', scope=\\"orders:write\\"', '') : text];
      };
      for (const [status, method, path, headers] of [
        [401, 'GET', '/api/orders/7', {}],
        [401, 'GET', '/api/orders/7', { 'x-forwarded-uri': '/api/health' }],
        [401, 'GET', '/api/orders/7', { 'x-api-key': 'wrong' }],
        [400, 'GET', '/api/orders/7', { authorization: [`Bearer ${edge.key}`, 'Bearer another'] }],
        [402, 'GET', '/api/orders/7', { 'x-api-key': edge.suspended }],
        [403, 'POST', '/api/orders/7', key],
        [403, 'GET', '/api/orders/7', { ...key, 'x-http-method-override': 'POST' }],
        [403, 'GET', '/api/orders%2F7', key],
        [429, 'GET', '/api/huge', key],
      ]) {
        const found = await ask(url, path, headers, method);
        const expected = await ask(edge.url, '/v1/auth', {
          ...headers,
          'x-forwarded-method': method,
          'x-forwarded-uri': path,
        });
        assert.equal(found.status, status, `${path}: ${found.body}`);
        assert.deepEqual(essence(found), essence(expected));
      }
      // A client cannot make the check fail, and so get through a middleware that fails open.
      const many = Object.fromEntries(Array.from({ length: 200 }, (_, n) => [`h${n}`, 'x']));
      assert.equal((await ask(url, '/api/orders/7', many)).status, 431);
    });

    test(`${framework}, ${mode}: a signed request is verified with its full URL`, async (t) => {
      const url = `${await serve(t, application({ client: new Watched(), reserve }))}/api/orders/a%20b?page=2`;
      const response = await until(async () => {
        const parameters = `created=${Math.floor(Date.now() / 1000)};keyid="${edge.signing.key}";nonce="${randomUUID()}"`;
        const covered = `("@method" "@target-uri");${parameters}`;
        const base = `"@method": GET\n"@target-uri": ${url}\n"@signature-params": ${covered}`;
        const signature = createHmac('sha256', edge.signing.secret).update(base).digest('base64');
        const answer = await fetch(url, {
          headers: { 'signature-input': `sig=${covered}`, signature: `sig=:${signature}:` },
        });
        // The edge ignores signatures until it has heard that the catalog has a signing key.
        return !['unavailable', 'credential_missing'].includes(answer.headers.get('x-tollgate-reason')) && answer;
      });
      const body = await response.json();
      assert.equal(body.caller?.customer, 'acme', body.detail);
    });

    test(`${framework}, ${mode}: an outage fails closed unless open was chosen`, async (t) => {
      const [silent, hangsUp, isNoEdge] = [
        () => undefined,
        (request) => request.socket.destroy(),
        (_, response) => response.end('{}'),
      ];
      for (const listener of [silent, hangsUp, isNoEdge]) {
        const warnings = [];
        const options = {
          client: new Watched(await serve(t, listener), 100),
          reserve,
          warn: (text) => warnings.push(text),
        };
        const headers = { ...key, 'x-tollgate-customer': 'evil' };
        const closed = await ask(await serve(t, application(options)), '/api/orders/7', headers);
        assert.deepEqual(
          [closed.status, closed.headers['retry-after'], JSON.parse(closed.body).reason],
          [503, '1', 'unavailable'],
        );

        const opened = await ask(await serve(t, application({ ...options, fail: 'open' })), '/api/orders/7', headers);
        const { caller } = JSON.parse(opened.body);
        assert.deepEqual([caller.failedOpen, caller.customer], [true, null]);
        assert.match(warnings.join(), /fails closed.*fails open/);
        assert.ok(!opened.body.includes('evil') && !(opened.body + warnings.join()).includes(edge.key));
      }
    });
  }
}

// A test that waits for this long, or for a reservation that lives this long, fails at its deadline.
const TOO_LONG = 2 * DEADLINE;
const twoMeters = () => ({ costs: { input: 100, tokens: 900 }, ttl_ms: TOO_LONG });

/** Lets other work run, as a handler does while it waits for its upstream. */
async function work() {
  for (let turn = 0; turn < 10; turn++) await nextTurn();
}

/** A stream that has one chunk and never ends. */
function stalled() {
  const source = new PassThrough();
  source.write('one ');
  return source;
}

for (const [framework, express] of Object.entries({ 'Express 4': express4, 'Express 5': express5 })) {
  const piped = (_, response) => stalled().pipe(response);
  const counted = (usage, response) => {
    usage.tokens = 5;
    pipeline(stalled(), response, () => undefined);
  };
  const countedOnClose = (usage, response) => piped(usage, response).on('close', () => (usage.tokens = 5));
  const failing = (_, response, next) => response.write('one ', () => next(new Error('The handler failed.')));
  const failingSource = (_, response) => {
    const source = new PassThrough();
    pipeline(source, response, () => undefined);
    response.write('one ', () => source.destroy(new Error('The source failed.')));
  };
  const late = (finish) => async (usage, response) => {
    response.write('one ');
    await once(response, 'close');
    for (let tokens = 1; tokens <= 5; tokens++) {
      await work();
      usage.tokens = tokens;
    }
    response[finish]();
  };
  for (const [what, handler, hangsUp, hangUpWaitMs, tokens] of [
    ['at once after a hang-up if its usage is complete', counted, true, TOO_LONG, 5],
    ['at once if it completes its usage on close', countedOnClose, true, TOO_LONG, 5],
    ['after hangUpWaitMs if it is never ended', piped, true, 1, 900],
    ['at once if its handler fails', failing, false, TOO_LONG, 900],
    ['at once if its source fails', failingSource, false, TOO_LONG, 900],
    ['when it is ended after a hang-up', late('end'), true, TOO_LONG, 5],
    ['when it is destroyed after a hang-up', late('destroy'), true, TOO_LONG, 5],
  ]) {
    test(`${framework}: an unfinished stream is settled ${what}`, async (t) => {
      const client = new Watched();
      const app = express().set('env', 'test');
      app.use(tollgate({ client, reserve: twoMeters, hangUpWaitMs }), (request, response, next) => {
        callerOf(request).usage.input = 7;
        handler(callerOf(request).usage, response, next);
      });
      const url = await serve(t, app);
      const hangUp = new AbortController();
      const response = await until(async () => {
        const answer = await fetch(`${url}/api/chat/1`, { headers: key, signal: hangUp.signal });
        return answer.ok && answer;
      });
      if (hangsUp) hangUp.abort();
      await assert.rejects(response.text());
      assert.deepEqual(await until(() => client.settled.pop()), { requests: 1, input: 7, tokens });
    });
  }
}

/** Calls a fetch handler as a server does. The handler gets its usage, its signal and a way to make the client leave. */
async function callFetchHandler(options, handler) {
  const client = new Watched();
  const hangUp = new AbortController();
  const guarded = withTollgate(
    (request) => handler(callerOf(request).usage, request.signal, () => hangUp.abort()),
    { client, reserve: twoMeters, hangUpWaitMs: TOO_LONG, ...options },
  );
  const request = () => new Request('http://localhost/api/chat/1', { headers: key, signal: hangUp.signal });
  const response = await until(() => guarded(request()).then((answer) => answer.ok && answer));
  return { response, hangUp, settled: () => until(() => client.settled.pop()) };
}

test('withTollgate: an unfinished stream is read on until every reserved meter is reported', async () => {
  let seen;
  const { response, hangUp, settled } = await callFetchHandler({}, (usage, signal) => {
    seen = signal;
    usage.input = 7;
    async function* words() {
      for (let word = 0; word < 10; word++) yield Buffer.from('word ');
      if (!signal.aborted) usage.tokens = 5000;
      for (;;) yield Buffer.from('word ');
    }
    return new Response(ReadableStream.from(words()));
  });
  hangUp.abort();
  await response.body.cancel();
  assert.deepEqual(await settled(), { requests: 1, input: 7, tokens: 5000 });
  assert.ok(seen.aborted);
});

test('withTollgate: the abort signal is held back while usage is missing', async () => {
  const { settled } = await callFetchHandler({}, async (usage, signal, leave) => {
    leave();
    await work();
    if (!signal.aborted) Object.assign(usage, { input: 7, tokens: 5000 });
    return new Response('done');
  });
  assert.deepEqual(await settled(), { requests: 1, input: 7, tokens: 5000 });
});

for (const [what, options, reported, expected] of [
  ['after hangUpWaitMs', { hangUpWaitMs: 1 }, { input: 7 }, { requests: 1, input: 7, tokens: 900 }],
  ['at once with a running total', {}, { input: 7, tokens: 5 }, { requests: 1, input: 7, tokens: 5 }],
  ['at once without a reservation', { reserve: undefined }, {}, undefined],
]) {
  test(`withTollgate: the abort signal arrives ${what}`, async () => {
    const { settled } = await callFetchHandler(options, async (usage, signal, leave) => {
      Object.assign(usage, reported);
      leave();
      await until(() => signal.aborted);
      return new Response(null);
    });
    if (expected) assert.deepEqual(await settled(), expected);
  });
}

for (const [name, build] of Object.entries(frameworks)) {
  test(`${name}: a failure is free and a success is private`, async (t) => {
    for (const reserve of [undefined, always]) {
      const client = new Watched();
      for (const method of ['finish', 'release']) {
        client[method] = async (...parts) => client.settled.push(await Client.prototype[method].apply(client, parts));
      }
      const url = await serve(t, build({ client, reserve }));
      const own = { 'x-api-key': (await edge.createKey('acme-jobs')).credential };
      for (const [before, status] of [500, 404, 200].entries()) {
        const response = await ask(url, `/api/job/${status}`, own);
        assert.deepEqual([response.status, response.headers['cache-control']], [status, 'max-age=60, private']);
        await until(() => client.settled.length > before);
      }
      assert.equal((await ask(url, '/api/job/200', own)).status, 429);
    }
  });

  test(`${name}: a stream ends when its key is revoked`, async (t) => {
    const url = await serve(t, build({ client: new Watched(), recheckEveryMs: 50 }));
    const own = await edge.createKey('acme-shop');
    const response = await until(async () => {
      const answer = await fetch(`${url}/api/chat/endless`, { headers: { 'x-api-key': own.credential } });
      return answer.ok && answer;
    });
    edge.revoke(own.key);
    // Hono's server writes the error into the body, and Express closes the connection.
    assert.match(await response.text().catch((error) => error.message), /credential_revoked|terminated/);
  });
}
