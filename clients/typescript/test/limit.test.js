// The plain rate limiter, and its store in the real express-rate-limit, against a real edge.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import express from 'express';
import { rateLimit } from 'express-rate-limit';
import { Client } from 'tollgate-client';
import { TollgateStore } from 'tollgate-client/express-rate-limit';
import { ask, DEADLINE, serve, startEdge, until } from './harness.js';

const edge = await startEdge();
const client = new Client(edge.url, { timeoutMs: DEADLINE });

/** Serves an application whose route `/fail` fails, and returns it with its middleware. */
async function application(t, namespace, options, through = client) {
  const store = new TollgateStore({ client: through, namespace });
  const keyGenerator = (request) => request.get('x-user') ?? 'anna';
  const limiter = rateLimit({ windowMs: 15 * 60_000, limit: 3, keyGenerator, store, ...options });
  const app = express().set('env', 'test').use(limiter);
  app.get('/{*path}', (request, response) => response.sendStatus(request.path === '/fail' ? 400 : 200));
  return { url: await serve(t, app), limiter };
}

async function statuses(urls, headers) {
  const all = [];
  for (const url of urls) all.push((await ask(url, '/', headers)).status);
  return all;
}

test('limit, refund, reset and a batch', async () => {
  const login = { namespace: 'login', identifier: 'a@example.com', limit: 1, period: '15m' };
  assert.deepEqual([(await client.limit(login)).allowed, (await client.limit(login)).reason], [true, 'rate_limited']);
  await client.refund(login);
  assert.equal((await client.limit(login)).allowed, true);
  await client.reset(login);
  const { allowed, results } = await client.limitBatch([login, { ...login, limit: 0 }]);
  assert.deepEqual([allowed, results.map((result) => result.allowed)], [false, [true, false]]);
  await assert.rejects(client.limit({ ...login, period: 'soon' }), { status: 400 });
});

test('a wait may outlast the timeout', async () => {
  const turn = { namespace: 'partner', identifier: 'all', limit: 1, period: '2s', wait_ms: 60_000 };
  const hasty = new Client(edge.url, { timeoutMs: 500 });
  assert.deepEqual([(await hasty.limit(turn)).allowed, (await hasty.limit(turn)).allowed], [true, true]);
});

test('two applications share one count', async (t) => {
  const [one, two] = [await application(t, 'shared'), await application(t, 'shared')];
  assert.equal((await ask(one.url, '/')).headers['x-ratelimit-remaining'], '2');
  assert.deepEqual(await statuses([two.url, one.url, two.url]), [200, 200, 429]);
  const wait = Number((await ask(one.url, '/')).headers['retry-after']);
  assert.ok(wait > 0 && wait <= 300, `${wait}`);
  assert.deepEqual(await statuses(Array(4).fill(one.url), { 'x-user': 'x'.repeat(2000) }), [200, 200, 200, 429]);
  await one.limiter.resetKey('anna');
  assert.equal((await two.limiter.getKey('anna')).totalHits, 0);
  assert.deepEqual(await statuses([two.url]), [200]);
});

test('a failed request is given back, and a refused one is not', async (t) => {
  const { url, limiter } = await application(t, 'skipping', { skipFailedRequests: true });
  assert.equal((await ask(url, '/fail')).status, 400);
  await until(async () => (await limiter.getKey('anna')).totalHits === 0);
  assert.deepEqual(await statuses(Array(8).fill(url)), [200, 200, 200, 429, 429, 429, 429, 429]);
});

test('without an edge, passOnStoreError decides', async (t) => {
  const dead = new Client(await serve(t, (request) => request.socket.destroy()));
  t.mock.method(globalThis.console, 'error', () => undefined);
  const closed = await application(t, 'closed', {}, dead);
  const open = await application(t, 'open', { passOnStoreError: true, skipSuccessfulRequests: true }, dead);
  assert.deepEqual(await statuses([closed.url, open.url]), [500, 200]);
});
