// An OpenID provider with a new key: node provider.js PORT RS256|ES256. Each client's id is its claim `desk`.

import { generateKeyPairSync, randomUUID } from "node:crypto";
import Provider from "oidc-provider";

const [port, alg] = process.argv.slice(2);
const pair = alg === "RS256" ? generateKeyPairSync("rsa", { modulusLength: 2048 }) : generateKeyPairSync("ec", { namedCurve: "P-256" });
const client = { client_secret: "secret", grant_types: ["client_credentials"], redirect_uris: [], response_types: [] };
const provider = new Provider(`http://127.0.0.1:${port}`, {
  jwks: { keys: [{ ...pair.privateKey.export({ format: "jwk" }), kid: randomUUID() }] },
  clients: ["alice", "nobody"].map((id) => ({ ...client, client_id: id, id_token_signed_response_alg: alg })),
  extraTokenClaims: (_, token) => ({ desk: token.clientId }),
  features: {
    clientCredentials: { enabled: true },
    resourceIndicators: {
      getResourceServerInfo: (_, audience) => ({ audience, scope: "", accessTokenFormat: "jwt", jwt: { sign: { alg } } }),
    },
  },
});
provider.listen(Number(port), "127.0.0.1");
