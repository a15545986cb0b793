/** An OpenID Connect issuer. */
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import type { IncomingHttpHeaders, RequestListener } from "node:http";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import type { TestContext } from "node:test";
import { SignJWT, type JWTPayload } from "jose";
import { CERTIFICATE, KEY } from "../../../rpc/test/certificate.ts";

const PAIRS = {
  one: generateKeyPairSync("ec", { namedCurve: "P-256" }),
  two: generateKeyPairSync("ec", { namedCurve: "P-256" }),
};

type KeyId = "one" | "two";

interface Issuer {
  readonly state: { published: KeyId[]; fetches: number; requests: IncomingHttpHeaders[]; handler: RequestListener | undefined };
  readonly sign: (claims: JWTPayload, kid?: KeyId, header?: object) => Promise<string>;
  readonly oidc: { readonly issuer: string; readonly audience: string; readonly ca: string };
}

export function keySetOf(kids: readonly KeyId[]): string {
  return JSON.stringify({ keys: kids.map((kid) => ({ kid, ...PAIRS[kid].publicKey.export({ format: "jwk" }) })) });
}

/** Starts an HTTPS issuer. Tests can change the keys that it publishes or override its key response. */
export async function startIssuer(
  t: TestContext,
  tls: Record<"cert" | "key", string> = { cert: CERTIFICATE, key: KEY },
): Promise<Issuer> {
  const state = {
    published: ["one"] as KeyId[],
    fetches: 0,
    requests: [] as IncomingHttpHeaders[],
    handler: undefined as RequestListener | undefined,
  };
  const server = createServer(tls, (request, response) => {
    state.requests.push(request.headers);
    if (request.url === "/realm/.well-known/openid-configuration")
      return void response.end(JSON.stringify({ issuer, jwks_uri: `${issuer}/keys` }));
    state.fetches++;
    if (state.handler !== undefined) return state.handler(request, response);
    response.end(keySetOf(state.published));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  const issuer: string = `https://127.0.0.1:${(server.address() as AddressInfo).port}/realm`;
  const sign = (claims: JWTPayload, kid: KeyId = "one", header: object = { kid }): Promise<string> =>
    new SignJWT({
      iss: issuer,
      aud: "store",
      sub: "ann",
      iat: Math.floor(Date.now() / 1_000),
      exp: Date.now() / 1_000 + 1e6,
      ...claims,
    })
      .setProtectedHeader({ alg: "ES256", ...header })
      .sign(PAIRS[kid].privateKey);
  return { state, sign, oidc: { issuer, audience: "store", ca: CERTIFICATE } };
}
