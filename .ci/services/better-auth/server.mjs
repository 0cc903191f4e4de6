// Better Auth as the accounts issuer of an agentmbx relay. See docs/integrations/better-auth.md.
import { createServer } from "node:http";
import { DatabaseSync } from "node:sqlite";
import { oauthProvider } from "@better-auth/oauth-provider";
import { betterAuth } from "better-auth";
import { getMigrations } from "better-auth/db/migration";
import { toNodeHandler } from "better-auth/node";
import { bearer, deviceAuthorization, jwt } from "better-auth/plugins";
import { hostEnrolment, requireCloudKey } from "./host-enrolment.mjs";

// Better Auth reads BETTER_AUTH_URL and BETTER_AUTH_SECRET itself.
const {
  RELAY_URL: relay,
  PORT = "3000",
  DATABASE = "auth.db",
  TOKEN_SECONDS = "600", // the relay accepts at most 900
  SIGNING_ALGORITHM = "EdDSA",
  POLL_INTERVAL = "5s",
} = process.env;
if (!relay) throw new Error("set RELAY_URL to the relay's public URL");

const options = {
  database: new DatabaseSync(DATABASE),
  // Anyone can sign up here. Use your own sign-in methods and restrictions.
  emailAndPassword: { enabled: true },
  telemetry: { enabled: false },
  // Only host enrolment creates clients, and only /oauth2/token issues JWTs.
  disabledPaths: ["/oauth2/create-client", "/token"],
  plugins: [
    deviceAuthorization({ interval: POLL_INTERVAL, validateClient: (id) => id === "agentmbx-cli" }),
    bearer(),
    jwt({ jwks: { keyPairConfig: { alg: SIGNING_ALGORITHM } } }),
    oauthProvider({
      loginPage: "/sign-in",
      consentPage: "/consent",
      scopes: ["relay"],
      resources: [relay],
      m2mAccessTokenExpiresIn: Number(TOKEN_SECONDS),
      // Users must not edit clients: a client's metadata decides its account.
      clientPrivileges: ({ action }) => ["create", "configure-client-credentials-scopes"].includes(action),
      resourcePrivileges: ({ action }) => action === "link",
      extensions: [requireCloudKey],
      customAccessTokenClaims: ({ metadata }) => ({ account: metadata?.account, org: metadata?.org }),
    }),
    hostEnrolment({ relay, createClient: (request) => auth.api.adminCreateOAuthClient(request) }),
  ],
};
await (await getMigrations(options)).runMigrations();
const auth = betterAuth(options);

createServer(toNodeHandler(auth)).listen(Number(PORT), "127.0.0.1", () => console.log(`listening on port ${PORT}`));
