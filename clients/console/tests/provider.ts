// A real OpenID Connect provider. Any password signs in, and a person's group is their name.
import { generateKeyPairSync } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import Provider from "oidc-provider";
import type { Cluster } from "./cluster.ts";

const LIFETIME_S = 600;

/** Serves the provider with the certificate of the cluster's nodes. Returns a function that stops it. */
export function startProvider(cluster: Cluster, port: number) {
  const key = generateKeyPairSync("rsa", { modulusLength: 2_048 }).privateKey.export({ format: "jwk" });
  const provider = new Provider(`https://127.0.0.1:${port}`, {
    clients: [
      {
        client_id: "console",
        token_endpoint_auth_method: "none",
        redirect_uris: [`${cluster.url()}/login/callback`],
      },
    ],
    jwks: { keys: [{ ...key, kid: "1", alg: "RS256", use: "sig" }] },
    claims: { email: ["email"], profile: ["groups"] },
    conformIdTokenClaims: false,
    findAccount: (_, id) => ({
      accountId: id,
      claims: () => ({ sub: id, email: `${id}@example.com`, groups: [id] }),
    }),
    ttl: Object.fromEntries(
      ["AccessToken", "Grant", "IdToken", "Interaction", "Session"].map(name => [name, LIFETIME_S]),
    ),
  });
  // Its forms load a font from another host.
  provider.use(async (context, next) => {
    await next();
    if (typeof context.body === "string") context.body = context.body.replace(/@import url\(.*?\);/, "");
  });
  const file = (name: string) => readFileSync(`${cluster.directory}/${name}`);
  const server = createServer({ cert: file("node.pem"), key: file("node.key") }, provider.callback());
  server.listen(port, "127.0.0.1");
  return () => server.close().closeAllConnections();
}
