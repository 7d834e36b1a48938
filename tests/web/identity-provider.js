// An OpenID Connect provider for tests, based on the package oidc-provider. It runs as a child process, so that a test
// can shift its clock. The parent process changes `settings` with messages.

import { generateKeyPairSync, randomUUID } from 'node:crypto';
import http from 'node:http';

import Provider from 'oidc-provider';

const settings = { accounts: {}, clockOffsetSeconds: 0, isDown: false, tenonUrl: '', clientSecret: '' };
/** The number of token requests that were dropped while the provider was down. */
let droppedRequests = 0;
let handleRequest;

const realNow = Date.now;
Date.now = () => realNow() + settings.clockOffsetSeconds * 1000;

const server = http.createServer((request, response) => {
  if (!settings.isDown) return handleRequest(request, response);
  if (request.url === '/token') droppedRequests += 1;
  return request.socket.destroy();
});
await new Promise((resolve) => { server.listen(0, '127.0.0.1', resolve); });
// Browsers treat `localhost` and `127.0.0.1` as different sites, so the tests also cover the SameSite rules of cookies.
const issuer = `http://localhost:${server.address().port}`;

function createProvider() {
  const key = generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ format: 'jwk' });
  const provider = new Provider(issuer, {
    clients: [{
      client_id: 'tenon',
      client_secret: settings.clientSecret,
      grant_types: ['authorization_code', 'refresh_token'],
      redirect_uris: [`${settings.tenonUrl}/v1/sign-in/callback`],
      post_logout_redirect_uris: [`${settings.tenonUrl}/signin`],
    }],
    jwks: { keys: [key] },
    cookies: { keys: [randomUUID()] },
    claims: { email: ['email', 'email_verified'], profile: ['groups'] },
    // If this is true, the groups and the e-mail address are only available at the userinfo endpoint.
    conformIdTokenClaims: settings.useUserinfo,
    pkce: { required: () => true },
    rotateRefreshToken: true,
    findAccount: (_, id) => settings.accounts[id] && {
      accountId: id,
      claims: () => ({ sub: id, email: `${id}@example.com`, email_verified: true, groups: settings.accounts[id] }),
    },
  });
  // The built-in pages import a font from the internet, which tests must not contact.
  provider.use(async (context, next) => {
    await next();
    if (typeof context.body === 'string') context.body = context.body.replace(/@import url\(.*?\);/g, '');
  });
  return provider.callback();
}

process.on('message', (changes) => {
  Object.assign(settings, changes);
  handleRequest ??= createProvider();
  process.send({ droppedRequests });
});
process.on('disconnect', () => process.exit());
process.send({ issuer });
