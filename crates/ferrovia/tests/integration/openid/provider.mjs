// An OpenID provider for tests: node provider.mjs FOLDER PORT CALLBACK. FOLDER has oidc-provider in node_modules.
// Everybody logs in with any password. Tokens of the client `brief` last four seconds.
// The client `plain` gets no refresh token, and its tokens last two seconds.
import { createRequire } from 'node:module'

const [folder, port, callback] = process.argv.slice(2)
const { default: Provider } = await import(createRequire(`${folder}/-`).resolve('oidc-provider'))
const groups = { ann: ['admins', 'staff'], bob: ['staff'], carl: [...Array(250)].map((_, n) => `department-number-${n}-of-many`) }
const client = id => ({
  client_id: id,
  client_secret: 'a secret of the client',
  redirect_uris: [callback],
  post_logout_redirect_uris: [new URL('/bye', callback).href],
  grant_types: ['authorization_code', 'refresh_token'],
})
const life = (_, __, { clientId }) => ({ brief: 4, plain: 2 })[clientId] ?? 600
const provider = new Provider(`http://127.0.0.1:${port}`, {
  clients: ['shop', 'brief', 'plain'].map(client),
  claims: { openid: ['sub', 'sid'], profile: ['groups'], email: ['email'] },
  conformIdTokenClaims: false,
  cookies: { keys: ['for tests'] },
  findAccount: (_, id) => ({
    accountId: id,
    claims: () => ({ sub: id, email: `${id}@example.org`, groups: groups[id] ?? [] }),
  }),
  issueRefreshToken: async (_, { clientId }) => clientId !== 'plain',
  pkce: { required: () => true },
  rotateRefreshToken: true,
  ttl: { AccessToken: life, IdToken: life, RefreshToken: 600, Session: 600, Grant: 600, Interaction: 600 },
  features: { rpInitiatedLogout: { enabled: true }, introspection: { enabled: true }, revocation: { enabled: true } },
})
provider.listen(Number(port), '127.0.0.1', () => console.log('ready'))
