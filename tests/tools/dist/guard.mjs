// Guards a fetch handler with the installed npm package, and prints its answers. The arguments are an edge and a key.

/* global Request, Response */

import { callerOf, Client, withTollgate } from 'tollgate-client';

const [edge, key] = process.argv.slice(2);
const client = new Client(edge, { timeoutMs: 60_000 });
const guarded = withTollgate((request) => new Response(callerOf(request).customer), { client });

const refused = await guarded(new Request('http://api.test/hello'));
console.log(`node ${refused.status}`);
const allowed = await guarded(new Request('http://api.test/hello', { headers: { authorization: `Bearer ${key}` } }));
console.log(`node ${allowed.status} ${await allowed.text()}`);
