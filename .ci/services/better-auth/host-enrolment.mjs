// The two endpoints that Better Auth lacks. They register a host's cloud key as an
// OAuth client of the signed-in user. docs/reference/protocol.md#issuer-endpoints describes the requests.
import { createHash, createPublicKey, randomBytes, verify } from "node:crypto";
import { APIError, createAuthEndpoint, sessionMiddleware } from "better-auth/api";

const nonceSeconds = 300;
const post = { method: "POST", use: [sessionMiddleware] };

const refuse = (status, error, description) => new APIError(status, { error, error_description: description });
const isKey = (key) => typeof key === "string" && /^[A-Za-z0-9+/]{43}=$/.test(key);
const nonceID = (ctx, nonce) => `host-enrolment:${ctx.context.session.session.id}:${nonce}`;

const toJWK = (key) => ({ crv: "Ed25519", kty: "OKP", x: Buffer.from(key, "base64").toString("base64url") });

// The members are in the order that RFC 7638 requires.
const thumbprint = ({ crv, kty, x }) => createHash("sha256").update(JSON.stringify({ crv, kty, x })).digest("base64url");

// Better Auth verifies a DPoP proof, but accepts any key. A copied sign-in could then get tokens for
// new cloud keys, each of which enrols a host. Pass this in oauthProvider's extensions.
export const requireCloudKey = {
  claims: {
    accessToken({ ctx, client }) {
      const proof = ctx.headers?.get("dpop");
      if (proof && proofKey(proof) !== client.softwareId) {
        throw refuse("BAD_REQUEST", "invalid_dpop_proof", "the DPoP proof must be signed by the client's cloud key");
      }
    },
  },
};

function proofKey(proof) {
  try {
    return thumbprint(JSON.parse(Buffer.from(proof.split(".")[0], "base64url")).jwk);
  } catch {
    throw refuse("BAD_REQUEST", "invalid_dpop_proof", "the DPoP proof is malformed");
  }
}

// Database adapters return a client's metadata as text or as an object.
const hostOf = ({ metadata }) => (typeof metadata === "string" ? JSON.parse(metadata) : metadata)?.host_pub;

function signedBy(key, message, signature) {
  const publicKey = createPublicKey({ key: toJWK(key), format: "jwk" });
  return typeof signature === "string" && verify(null, Buffer.from(message), publicKey, Buffer.from(signature, "base64"));
}

export const hostEnrolment = ({ relay, createClient }) => ({
  id: "agentmbx-host-enrolment",
  endpoints: {
    hostChallenge: createAuthEndpoint("/v1/host/enrolments/challenge", post, async (ctx) => {
      const { host_name, host_pub, cloud_pub } = ctx.body ?? {};
      if (typeof host_name !== "string" || host_name.length > 64 || !isKey(host_pub) || !isKey(cloud_pub)) {
        throw refuse("BAD_REQUEST", "invalid_request", "host_name, host_pub and cloud_pub are required");
      }
      const nonce = randomBytes(32).toString("base64url");
      await ctx.context.internalAdapter.createVerificationValue({
        identifier: nonceID(ctx, nonce),
        value: JSON.stringify({ host_name, host_pub, cloud_pub }),
        expiresAt: new Date(Date.now() + nonceSeconds * 1000),
      });
      return ctx.json({ nonce, expires_in: nonceSeconds });
    }),

    hostEnrol: createAuthEndpoint("/v1/host/enrolments", post, async (ctx) => {
      const { nonce, certificate, proof } = ctx.body ?? {};
      const { baseURL: issuer, session, adapter, internalAdapter } = ctx.context;
      const challenge = await internalAdapter.consumeVerificationValue(nonceID(ctx, nonce));
      if (!challenge || challenge.expiresAt < new Date()) {
        throw refuse("BAD_REQUEST", "invalid_grant", "the nonce is unknown or expired: sign in again");
      }
      const { host_name, host_pub, cloud_pub } = JSON.parse(challenge.value);

      // The host key certifies the cloud key, in JSON with sorted members.
      const iat = certificate?.payload?.iat;
      const payload = JSON.stringify({ aud: issuer, cloud_pub, host_pub, iat, type: "cloud-key", v: 1 });
      if (!signedBy(host_pub, payload, certificate?.sig)) {
        throw refuse("BAD_REQUEST", "invalid_request", `the certificate is not valid for this issuer: sign in at ${issuer}`);
      }
      if (!signedBy(cloud_pub, ["agentmbx-cloud-pop-v1", nonce, host_pub, cloud_pub, issuer].join("\n"), proof)) {
        throw refuse("BAD_REQUEST", "invalid_request", "the proof is not signed by the cloud key");
      }

      // software_id holds the key's thumbprint, so a second login finds the same client.
      const jwk = toJWK(cloud_pub);
      const kid = thumbprint(jwk);
      const clients = await adapter.findMany({ model: "oauthClient", where: [{ field: "softwareId", value: kid }] });
      if (clients.some((client) => client.disabled)) {
        throw refuse("FORBIDDEN", "access_denied", "this cloud key was revoked");
      }
      if (clients.some((client) => (hostOf(client) ?? host_pub) !== host_pub)) {
        throw refuse("CONFLICT", "invalid_request", "this cloud key belongs to another host: move cloud.key and account.json away and sign in again");
      }
      const account = session.user.id;
      let id = clients.find((client) => client.userId === account)?.clientId;
      if (!id) {
        const body = {
          client_name: host_name,
          software_id: kid,
          token_endpoint_auth_method: "private_key_jwt",
          jwks: { keys: [{ ...jwk, kid, alg: "EdDSA" }] },
          grant_types: ["client_credentials"],
          client_credentials_scopes: ["relay"],
          resources: [relay],
          metadata: { account, org: account, host_pub },
        };
        id = (await createClient({ headers: ctx.headers, body })).client_id;
      }
      return ctx.json({
        host_id: id, // Better Auth uses the client ID as the token's sub
        client_id: id,
        token_endpoint: `${issuer}/oauth2/token`,
        jwks_uri: `${issuer}/jwks`,
        resources: { relay },
      });
    }),
  },
});
