// An OpenID Connect provider on loopback: node provider.mjs TOOLS HTTP_PORT HTTPS_PORT TLS_DIR ALGORITHM
//
// It signs with a new key at each start. Every client's secret is `secret`. The tokens of `brief` last a second, and those of `astray` are
// for another audience.
import { generateKeyPairSync, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { pathToFileURL } from 'node:url';

const [tools, httpPort, httpsPort, tlsDir, alg] = process.argv.slice(2);
const { default: Provider } = await import(pathToFileURL(`${tools}/oidc/node_modules/oidc-provider/lib/index.js`));

const privateKeyEncoding = { format: 'jwk' };
const { privateKey } = alg === 'ES256'
  ? generateKeyPairSync('ec', { namedCurve: 'P-256', privateKeyEncoding })
  : generateKeyPairSync('rsa', { modulusLength: 2048, privateKeyEncoding });

const provider = new Provider(`http://127.0.0.1:${httpPort}`, {
  jwks: { keys: [{ ...privateKey, kid: randomUUID(), use: 'sig' }] },
  clients: ['java', 'librdkafka', 'franz-go', 'grpc', 'brief', 'astray'].map((name) => ({
    client_id: name,
    client_secret: 'secret',
    grant_types: ['client_credentials'],
    response_types: [],
    redirect_uris: [],
    id_token_signed_response_alg: alg,
  })),
  ttl: { ClientCredentials: (_ctx, _token, client) => (client.clientId === 'brief' ? 1 : 600) },
  features: {
    devInteractions: { enabled: false },
    clientCredentials: { enabled: true },
    resourceIndicators: {
      enabled: true,
      defaultResource: () => 'urn:semel',
      getResourceServerInfo: (_ctx, _resource, client) => ({
        scope: 'semel',
        audience: client.clientId === 'astray' ? 'elsewhere' : 'semel',
        accessTokenFormat: 'jwt',
        jwt: { sign: { alg } },
      }),
    },
  },
});
provider.on('server_error', (_ctx, error) => console.error(error));
provider.on('grant.error', (_ctx, error) => console.error(error));

const tls = { key: readFileSync(`${tlsDir}/tls.key`), cert: readFileSync(`${tlsDir}/tls.crt`) };
await once(http.createServer(provider.callback()).listen(Number(httpPort), '127.0.0.1'), 'listening');
await once(https.createServer(tls, provider.callback()).listen(Number(httpsPort), '127.0.0.1'), 'listening');
console.log('provider ready');
