// Sends one table of requests to api.cjs directly and through a gateway, and fails if the answers differ.
//
//   node compare.cjs NAME API_ADDRESS GATEWAY_ADDRESS KEY

const assert = require('node:assert/strict');
const { once } = require('node:events');
const http = require('node:http');
const { buffer } = require('node:stream/consumers');
const { test } = require('node:test');
const { URL } = require('node:url');
const { WebSocket } = require('ws');

const [name, api, gateway, key] = process.argv.slice(2);
const COMMON = { host: 'api.example:8443', 'x-api-key': key };
/** Only a hang takes this long. */
const DEADLINE = { timeout: 60_000 };

const AGAINST_CACHES = ['cdn-cache-control', 'surrogate-control', 'x-accel-expires'];
/** The response headers that a gateway may add or change. */
const MAY_DIFFER = [...AGAINST_CACHES, 
  'connection', 'keep-alive', 'transfer-encoding', 'content-length', 'date', 'server', 'via',
  'ratelimit', 'ratelimit-policy', 'x-envoy-upstream-service-time',
];

const LARGE = Buffer.alloc(20_000_000, 'GET /?"<> HTTP/1.1\r\n\r\n');

/** @type {[line: string, status: number, headers?: Record<string, string>, body?: Buffer][]} */
const TABLE = [
  ['GET /moved', 308, { accept: 'application/json' }],
  ['GET /away', 302],
  ['GET /cookies', 200, { cookie: 'a=1; b="2 3"; c={"d":4}' }],
  ['GET /file', 200],
  ['HEAD /file', 200],
  ['GET /file', 206, { range: 'bytes=10-19' }],
  ['GET /file', 304, { 'if-none-match': '*' }],
  ['GET /compressed', 200],
  ['GET /compressed', 200, { 'accept-encoding': 'gzip' }],
  ['GET /compressed', 200, { 'accept-encoding': 'br' }],
  ['GET /header', 200, { 'x-large': 'x'.repeat(15_000) }],
  ['POST /upload', 200, {}, LARGE],
  ['GET /query?q={"a":1}', 200],
  ['GET /query?q=a<b>c', 200],
  ['GET /query?a[]=1&a[]=2&b=x|y^z&&c&d=e+f%20%26%C3%A4', 200],
  ['GET /query?a=100%', 200],
  ['GET /query?a=1;b=2', 200],
  ['GET /query?', 200],
  ['GET /names/a%2Fb%20c%25%5C%3F', 200],
  ['OPTIONS /file', 200],
  ['DELETE /status/204', 204],
  ['PATCH /status/400', 400],
  ['GET /status/401', 401],
  ['GET /status/500', 500],
  ['GET /missing', 404],
  ['POST /upload', 200, { 'transfer-encoding': 'chunked' }, LARGE],
  ['POST /upload', 200, { expect: '100-continue' }, LARGE],
];

/**
 * Sends a request, and returns its response as soon as the headers are there.
 * @param {string} address
 * @param {string} line
 * @param {Record<string, string>} [headers]
 * @param {Buffer} [body]
 * @returns {Promise<http.IncomingMessage>}
 */
async function send(address, line, headers, body) {
  const [method, path] = line.split(' ');
  const request = http.request(`http://${address}`, { method, path, headers: { ...COMMON, ...headers } });
  if (headers?.expect) await once(request, 'continue');
  return (await once(request.end(body), 'response'))[0];
}

/** @param {http.IncomingMessage} response */
async function comparable(response) {
  const headers = { ...response.headers };
  const length = response.req.method === 'HEAD' && headers['content-length'];
  for (const header of MAY_DIFFER) delete headers[header];
  headers['cache-control'] = (headers['cache-control'] ?? '').replace(/(, )?private$/, '');
  headers.location &&= new URL(headers.location, `http://${COMMON.host}`).href;
  return { status: response.statusCode, headers, length, body: (await buffer(response)).toString('latin1') };
}

for (const [line, status, headers, body] of TABLE) {
  test(`${name}: ${line} ${Object.keys(headers ?? {})}`, DEADLINE, async () => {
    const direct = await comparable(await send(api, line, headers, body));
    assert.equal(direct.status, status);
    assert.deepEqual(await comparable(await send(gateway, line, headers, body)), direct);
  });
}

for (const [way, address] of [['directly', api], [name, gateway]]) {
  test(`${way}: an event stream is not held back`, DEADLINE, async (context) => {
    const stream = await send(address, 'GET /events');
    context.after(() => stream.destroy());
    (await send(address, 'POST /events')).resume();
    assert.equal(String(await once(stream, 'data')), 'data: hello\n\n');
  });

  test(`${way}: a WebSocket keeps its protocol, its messages and its close code`, DEADLINE, async () => {
    const socket = new WebSocket(`ws://${address}/socket`, ['chat', 'other'], { headers: COMMON });
    await once(socket, 'open');
    const message = LARGE.subarray(0, 1_000_000);
    socket.send(message);
    assert.ok(message.equals((await once(socket, 'message'))[0]));
    socket.close(4001);
    assert.deepEqual([socket.protocol, (await once(socket, 'close'))[0]], ['chat', 4001]);
  });
}

test(`${name}: the API learns the true scheme`, DEADLINE, async () => {
  for (const headers of [{}, { 'x-forwarded-proto': 'https' }]) {
    assert.equal(String(await buffer(await send(gateway, 'GET /scheme', headers))), '"http"');
  }
});
