// Runs oidc-provider on a free loopback port, and prints its issuer URL. With the files of a
// certificate and its key as arguments, it serves HTTPS. NODE_PATH must name target/tools/oauth/node_modules.
//
// The provider issues tokens for client credentials. The paths under /test/ let a test control it.
const crypto = require('node:crypto');
const fs = require('node:fs');
const http = require('node:http');
const https = require('node:https');
const { json } = require('node:stream/consumers');
const { pathToFileURL } = require('node:url');
const jose = require('jose');

const AUDIENCE = 'https://api.acme.example';
// These characters must be encoded in HTTP Basic authentication.
const EDGE_SECRET = 'top:s3cret +%/';

function generateKey(type, options) {
  const { privateKey } = crypto.generateKeyPairSync(type, options);
  return { ...privateKey.export({ format: 'jwk' }), kid: crypto.randomUUID() };
}

const generateRsaKey = () => generateKey('rsa', { modulusLength: 2048 });

const otherKeys = {
  ES256: generateKey('ec', { namedCurve: 'P-256' }),
  ES384: generateKey('ec', { namedCurve: 'P-384' }),
  EdDSA: generateKey('ed25519'),
};

function configuration(rsaKeys) {
  const client = (id, secret) => ({
    client_id: id,
    client_secret: secret,
    token_endpoint_auth_method: id === 'edge' ? 'client_secret_basic' : 'client_secret_post',
    grant_types: ['client_credentials'],
    redirect_uris: [],
    response_types: [],
  });
  return {
    clients: [client('abc123', 'secret'), client('stranger', 'secret'), client('edge', EDGE_SECRET)],
    // The first key signs.
    jwks: { keys: [...rsaKeys, ...Object.values(otherKeys)] },
    cookies: { keys: ['unused'] },
    ttl: { ClientCredentials: 3600, IdToken: 3600 },
    features: {
      clientCredentials: { enabled: true },
      devInteractions: { enabled: false },
      introspection: { enabled: true, allowedPolicy: () => true },
      revocation: { enabled: true },
      resourceIndicators: {
        // The resource is `urn:jwt` or `urn:opaque`.
        getResourceServerInfo: (_context, resource) => ({
          audience: AUDIENCE,
          scope: 'orders:read orders:write admin',
          accessTokenFormat: resource.replace('urn:', ''),
        }),
      },
    },
  };
}

// Signs any header and claims. With HS256, the secret is the public key, as in a well-known forgery.
async function sign({ header, claims }, rsaKey) {
  const jwk = otherKeys[header.alg] ?? rsaKey;
  if (header.alg === 'none') {
    return new jose.UnsecuredJWT(claims).encode();
  }
  const key = crypto.createPrivateKey({ key: jwk, format: 'jwk' });
  const publicKey = crypto.createPublicKey(key).export({ type: 'spki', format: 'pem' });
  return new jose.SignJWT(claims)
    .setProtectedHeader({ kid: jwk.kid, ...header })
    .sign(header.alg === 'HS256' ? Buffer.from(publicKey) : key);
}

async function main([certificate, key]) {
  const { default: Provider } = await import(pathToFileURL(require.resolve('oidc-provider')));
  const server = certificate
    ? https.createServer({ cert: fs.readFileSync(certificate), key: fs.readFileSync(key) })
    : http.createServer();
  const listen = (it) => new Promise((resolve) => it.listen(0, '127.0.0.1', resolve));
  await listen(server);
  const issuer = `${certificate ? 'https' : 'http'}://127.0.0.1:${server.address().port}`;

  let rsaKeys, provider, serveProvider;
  const useKeys = (keys) => {
    rsaKeys = keys;
    provider = new Provider(issuer, configuration(keys));
    serveProvider = provider.callback();
  };
  useKeys([generateRsaKey()]);

  let isDown = false;
  const requests = {};
  server.on('request', (request, response) => {
    requests[request.url] = (requests[request.url] ?? 0) + 1;
    return isDown ? request.socket.destroy() : serveProvider(request, response);
  });

  const controls = {
    '/test/sign': (body) => sign(body, rsaKeys[0]),
    '/test/id-token': async () => {
      const client = await provider.Client.find('abc123');
      const token = new provider.IdToken({ sub: 'ada' }, { client });
      token.scope = 'openid';
      return token.issue({ use: 'idtoken' });
    },
    '/test/add-key': () => useKeys([generateRsaKey(), ...rsaKeys]),
    '/test/drop-old-keys': () => useKeys([rsaKeys[0]]),
    '/test/down': (body) => (isDown = body),
    '/test/requests': () => requests,
  };
  // Tests get their tokens here, so that their requests are not counted and never fail.
  const control = http.createServer(async (request, response) => {
    if (!(request.url in controls)) {
      return serveProvider(request, response);
    }
    const answer = await controls[request.url](await json(request));
    return response.end(JSON.stringify(answer ?? null));
  });
  await listen(control);
  console.log(`listening ${issuer} 127.0.0.1:${control.address().port}`);
}

main(process.argv.slice(2));
