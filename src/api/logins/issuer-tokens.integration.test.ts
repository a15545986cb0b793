import assert from "node:assert/strict";
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import type { RequestListener } from "node:http";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { test, type TestContext } from "node:test";
import { SignJWT, type JWTPayload } from "jose";
import { createNodeClock } from "../../host/node-clock.ts";
import { CERTIFICATE, KEY } from "../../rpc/test/certificate.ts";
import { IssuerTokens } from "./issuer-tokens.ts";
import { resolveLoginOptions } from "./login-options.ts";
import { Signatures } from "./signatures.ts";
import { BAD_TOKEN, DENIED, logIn, readWith, startWithAccounts } from "./test/served-accounts.ts";

const PAIRS = {
  one: generateKeyPairSync("ec", { namedCurve: "P-256" }),
  two: generateKeyPairSync("ec", { namedCurve: "P-256" }),
};

/**
 * Starts an issuer with https. The test may change which keys it publishes, or how it answers for
 * them.
 */
async function startIssuer(t: TestContext) {
  const state = { published: ["one"] as (keyof typeof PAIRS)[], fetches: 0, answer: undefined as RequestListener | undefined };
  const server = createServer({ cert: CERTIFICATE, key: KEY }, (request, response) => {
    if (request.url === "/realm/.well-known/openid-configuration")
      return void response.end(JSON.stringify({ issuer, jwks_uri: `${issuer}/keys` }));
    state.fetches++;
    if (state.answer !== undefined) return state.answer(request, response);
    response.end(
      JSON.stringify({ keys: state.published.map((kid) => ({ kid, ...PAIRS[kid].publicKey.export({ format: "jwk" }) })) }),
    );
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  const issuer: string = `https://127.0.0.1:${(server.address() as AddressInfo).port}/realm`;
  const sign = (claims: JWTPayload, kid: keyof typeof PAIRS = "one"): Promise<string> =>
    new SignJWT({ iss: issuer, aud: "store", sub: "ann", exp: Date.now() / 1_000 + 1e6, ...claims })
      .setProtectedHeader({ alg: "ES256", kid })
      .sign(PAIRS[kid].privateKey);
  return { state, sign, oidc: { issuer, audience: "store", ca: CERTIFICATE } };
}

test("a token of the issuer names an account, and only a token for this audience counts", async (t) => {
  const { oidc, sign, state } = await startIssuer(t);
  const { client } = await startWithAccounts(t, { oidc });
  assert.equal(await readWith(client, ["authorization", `Bearer ${await sign({})}`]), "ok");
  assert.equal(await readWith(client, await sign({}), "b"), DENIED);
  assert.equal(await readWith(client, await sign({ sub: "nobody" })), DENIED);
  assert.equal(await readWith(client, await logIn(client, "ann")), "ok");
  const now = Date.now() / 1_000;
  for (const claims of [
    { aud: "other" },
    { iss: `${oidc.issuer}/` },
    { exp: now - 1 },
    { exp: undefined },
    { nbf: now + 600 },
    { sub: "" },
  ])
    assert.equal(await readWith(client, await sign(claims as JWTPayload)), BAD_TOKEN, JSON.stringify(claims));
  for (let i = 0; i < 20; i++) assert.equal(await readWith(client, await sign({}, "two")), BAD_TOKEN);
  assert.ok(state.fetches <= 2, "tokens of unknown keys cause no flood of fetches");
});

test("a claim may list the roles, and root counts only where a setting says so", async (t) => {
  const { oidc, sign } = await startIssuer(t);
  const withRoles = { ...oidc, userClaim: "email", rolesClaim: "access.roles" };
  const as = (roles: unknown, more = {}) => sign({ email: "ann", access: { roles }, ...more });
  const { client } = await startWithAccounts(t, { oidc: withRoles });
  assert.equal(await readWith(client, await as(["unknown", 7, "readers"])), "ok");
  assert.equal(await readWith(client, await as("readers")), "ok");
  assert.equal(await readWith(client, await as(undefined)), DENIED, "the account of the same name does not count");
  assert.equal(await readWith(client, await as("readers", { email_verified: false })), BAD_TOKEN);
  assert.equal(await readWith(client, await as("root")), DENIED);
  assert.equal(await readWith((await startWithAccounts(t, { oidc })).client, await sign({ sub: "root" })), DENIED);
  const { client: trusting } = await startWithAccounts(t, { oidc: { ...withRoles, allowRoot: true } });
  assert.equal(await readWith(trusting, await as("root"), "b"), "ok");
});

test("new keys of the issuer are found, withdrawn keys end, and the last keys outlast its outage by a day", async (t) => {
  const { oidc, sign, state } = await startIssuer(t);
  const real = createNodeClock();
  let aheadMs = 0;
  const clock = { ...real, now: () => real.now() + aheadMs, wallNow: () => real.wallNow() + aheadMs };
  const warnings: string[] = [];
  const tokens = new IssuerTokens(resolveLoginOptions({ oidc }).oidc!, clock, new Signatures(), (_, why) => warnings.push(why));
  const verify = async (kid: keyof typeof PAIRS) => tokens.verify(await sign({}, kid), { source: "" });
  const first = await verify("one");
  state.published = ["one", "two"];
  aheadMs += 5_000;
  await verify("two");
  assert.equal(first.use(), true);
  state.published = ["two"];
  aheadMs += 300_000;
  assert.equal(first.use(), false);
  await assert.rejects(verify("one"), { code: "UNAUTHENTICATED" });
  const outages: readonly (readonly [RequestListener, RegExp])[] = [
    [(_, response) => response.end(" ".repeat(300_000)), /more than 262144 bytes/],
    [(_, response) => response.writeHead(302, { location: "/" }).end(), /status 302/],
    [(_, response) => response.end("null"), /list of at most 100 keys/],
    [(request) => request.destroy(), /hang up/],
  ];
  for (const [answer, warning] of outages) {
    state.answer = answer;
    aheadMs += 300_000;
    await verify("two");
    assert.match(warnings.pop()!, warning);
  }
  aheadMs += 86_400_000;
  await assert.rejects(verify("two"), { code: 14 });
});

test("an issuer needs https and a certificate that is trusted", async (t) => {
  assert.throws(() => resolveLoginOptions({ oidc: { issuer: "http://127.0.0.1.example", audience: "a" } }), /with https/);
  const { oidc, sign } = await startIssuer(t);
  const { client } = await startWithAccounts(t, { oidc: { ...oidc, ca: undefined } });
  assert.equal(await readWith(client, await sign({})), "14 etcdserver: the issuer of the token does not answer");
});
