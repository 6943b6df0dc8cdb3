// Runs `tollgate dev` and servers on free loopback ports. TOLLGATE_BIN names the binary, and TOLLGATE_CATALOG
// the file clients/testdata/catalog.toml.

import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import http from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

/** Only a hang takes this many milliseconds. */
export const DEADLINE = 120_000;

export async function until(look) {
  const deadline = Date.now() + DEADLINE;
  for (;;) {
    const found = await look();
    if (found) return found;
    assert.ok(Date.now() < deadline, 'The condition was not met in time.');
    await sleep(20);
  }
}

/** Starts an edge that runs until this process exits. */
export async function startEdge() {
  const { TOLLGATE_BIN: program, TOLLGATE_CATALOG: catalog } = process.env;
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('TOLLGATE_')));
  const options = { cwd: mkdtempSync(join(tmpdir(), 'tollgate-')), env, stdio: ['ignore', 'pipe', 'inherit'] };
  const ports = ['--listen', '127.0.0.1:0', '--proxy-listen', '127.0.0.1:0'];
  const dev = spawn(program, ['dev', '--catalog', catalog, ...ports, '--output', 'json'], options);
  process.on('exit', () => {
    dev.kill('SIGKILL');
    rmSync(options.cwd, { recursive: true, force: true, maxRetries: 10 });
  });
  let printed = '';
  dev.stdout.on('data', (chunk) => (printed += chunk)).unref();
  dev.unref();
  await until(() => printed.endsWith('\n}\n') || dev.exitCode !== null);

  const createKey = (...license) =>
    until(() => {
      const done = spawnSync(
        program,
        ['key', 'create', '--license', ...license, '--reason', 'a test', '--output', 'json'],
        options,
      );
      return done.status === 0 && JSON.parse(done.stdout);
    });
  const greeting = JSON.parse(printed);
  const url = `http://${greeting.http}`;
  const admin = { url: `http://${greeting.admin}`, token: greeting.console.split('#token=')[1] };
  const { credential: key, key: keyId } = await createKey('acme-shop');
  const signing = await createKey('acme-shop', '--signing', 'hmac-sha256');
  const { credential: testKey } = await createKey('acme-shop', '--environment', 'test');
  const { credential: suspended } = await createKey('acme-suspended');
  const revoke = (id) => spawnSync(program, ['key', 'revoke', id, '--reason', 'a test'], options);
  return { url, admin, key, keyId, testKey, signing, suspended, createKey, revoke };
}

/** Serves a listener until the test ends, and returns its URL. */
export async function serve(test, listener) {
  const server = http.createServer(listener).listen(0, '127.0.0.1');
  await once(server, 'listening');
  test.after(() => {
    server.close();
    server.closeAllConnections();
  });
  return `http://127.0.0.1:${server.address().port}`;
}

/** Sends a request with its path as it is, and repeats it while the edge itself answers `unavailable`. */
export function ask(url, path, headers = {}, method = 'GET', content = undefined) {
  return until(async () => {
    const [response] = await once(http.request(url, { path, method, headers, agent: false }).end(content), 'response');
    const body = await text(response);
    return !body.includes('was not counted') && { status: response.statusCode, headers: response.headers, body };
  });
}
