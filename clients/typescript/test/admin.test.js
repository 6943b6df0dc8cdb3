// The admin calls, against `tollgate dev`.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { Admin, ApprovalPending, Client } from '../dist/index.js';
import { DEADLINE, serve, startEdge, until } from './harness.js';

const WHY = { reason: 'a test' };
const edge = await startEdge();
const admin = new Admin(edge.admin.url, edge.admin.token, { timeoutMs: DEADLINE });

test('a back end manages a customer', async () => {
  const id = 'ann+1@x';
  const signUp = () => admin.signUp({ customer: { id }, license: { plan: 'shop' } }, { ...WHY, idempotencyKey: 'ann' });
  const [first, again] = [await signUp(), await signUp()];
  assert.deepEqual([again.key.id, again.credential], [first.key.id, null]);

  const created = await admin.createKey(id, { name: 'second' }, WHY);
  const { credential } = await admin.rotateKey(created.key, { overlap_ms: 0 }, WHY);
  const client = new Client(edge.url, { timeoutMs: DEADLINE });
  await until(async () => (await client.check({ credential, method: 'GET', path: '/api/orders/1' })).allowed);
  await admin.revokeKey(created.key, WHY);
  const imported = Array.from({ length: 120 }, (_, n) => ({ license: id, sha256: (n + 16).toString(16).repeat(32) }));
  await admin.request('POST', '/keys/import', { keys: imported, ...WHY });
  const keys = await admin.keys(id);
  assert.deepEqual([keys.length, keys.filter((key) => key.revoked).map((key) => key.name)], [122, ['second']]);

  await admin.addCredits(id, { meter: 'tokens', units: 500, expires: '90d' }, WHY);
  assert.equal((await admin.entitlements(id)).limits.find(({ name }) => name === 'budget').remaining, 1_000_500);

  assert.equal((await admin.changePlan(id, { plan: 'back-office', on_switch: 'reset' }, WHY)).plan, 'back-office');
  const later = await admin.changePlan(id, { plan: 'shop', at: 'period-end' }, WHY);
  assert.deepEqual([later.plan, later.scheduled.plan], ['back-office', 'shop']);
  const paid = await admin.changePlan(id, { plan: 'shop', new_period: true, billing_anchor: '2027-01-20T14:37:00Z' }, WHY);
  assert.equal(paid.terms.billing_anchor, Date.parse('2027-01-20T14:37:00Z'));
  assert.match((await admin.createPortalSession(id, { allow: ['usage'] })).url, /\/portal#link=/);
});

test('mistakes and pending changes are thrown', async () => {
  await assert.rejects(admin.entitlements('nobody'), { name: 'AdminError', status: 404, message: /no license/ });
  await assert.rejects(admin.keys(''), TypeError);
  assert.throws(() => new Admin(edge.admin.url, undefined), TypeError);
  await admin.request('PUT', '/approval-policy', { kinds: ['keys'], ...WHY });
  const pending = await admin.createKey('acme-shop', {}, WHY).catch((error) => error);
  assert.ok(pending instanceof ApprovalPending);
  assert.match(pending.credential, /^tg_live_/);
  assert.doesNotMatch(inspect(pending), /tg_live_/);
});

test('an unknown outcome names its idempotency key and no token', async (context) => {
  const silent = new Admin(await serve(context, () => {}), 'tgadmin_secret', { timeoutMs: 200 });
  const error = await silent.revokeKey('abc', WHY).catch((thrown) => thrown);
  assert.ok(error.status === 0 && error.idempotencyKey);
  assert.doesNotMatch(inspect(error), /tgadmin_secret/);
});
