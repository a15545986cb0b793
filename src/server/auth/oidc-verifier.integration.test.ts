import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer as createHttpServer, type IncomingMessage, type RequestListener } from "node:http";
import { connect, type AddressInfo, type Socket } from "node:net";
import path from "node:path";
import { pipeline } from "node:stream";
import { test, type TestContext } from "node:test";
import { gzipSync } from "node:zlib";
import type { JWTPayload } from "jose";
import { createCertificate, generatePrivateKey } from "../../host/tls/node-x509.ts";
import { AuthStore } from "../../core/kv/auth/auth-store.ts";
import { until } from "../../host/test/until.ts";
import { EngineError, type LogRecord } from "../../index.ts";
import { startServed } from "../test/wire.ts";
import { ManualClock } from "../../transport/test/manual-clock.ts";
import { TOKEN_LENGTH_MAX } from "../../wire/limits.ts";
import { OidcVerifier } from "./oidc-verifier.ts";
import { resolveAuthOptions, type OidcOptions } from "./auth-options.ts";
import { setUpAuth, BAD_TOKEN, DENIED, logIn, logOut, readWith, startWithAuth } from "./test/auth-server.ts";
import { keySetOf, startIssuer } from "./test/issuer.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";
import { SignatureQueue } from "./tokens.ts";

const WAIT_MS = 60_000;

test("an issuer's token identifies a user and must match the audience", async (t) => {
  const { oidc, sign, state } = await startIssuer(t);
  const startedAt = performance.now();
  const { client } = await startWithAuth(t, { oidc });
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
    { iat: undefined },
    { nbf: now + 600 },
    { sub: "" },
  ])
    assert.equal(await readWith(client, await sign(claims as JWTPayload)), BAD_TOKEN, JSON.stringify(claims));
  for (let i = 0; i < 20; i++) assert.equal(await readWith(client, await sign({}, "two")), BAD_TOKEN);
  assert.ok(
    state.fetches <= 2 + (performance.now() - startedAt) / 5_000,
    "tokens with unknown keys do not cause a flood of fetches",
  );
});

/** @guarantee authentication */
test("a claim can list roles, but root is honored only if configured", async (t) => {
  const { oidc, sign } = await startIssuer(t);
  const withRoles = { ...oidc, userClaim: "email", rolesClaim: "access.roles" };
  const signWithRoles = (roles: unknown, extraClaims = {}) => sign({ email: "ann", access: { roles }, ...extraClaims });
  const { client } = await startWithAuth(t, { oidc: withRoles });
  assert.equal(await readWith(client, await signWithRoles(["unknown", 7, "readers"])), "ok");
  assert.equal(await readWith(client, await signWithRoles("readers")), "ok");
  assert.equal(await readWith(client, await signWithRoles({ readers: true })), "ok");
  for (const denial of [false, "false", null, 0])
    assert.equal(await readWith(client, await signWithRoles({ readers: denial })), DENIED);
  assert.equal(await readWith(client, await signWithRoles(undefined)), DENIED, "the local user with the same name is ignored");
  assert.equal(await readWith(client, await signWithRoles("readers", { email_verified: false })), BAD_TOKEN);
  assert.equal(await readWith(client, await signWithRoles("root")), DENIED);
  assert.equal(await readWith((await startWithAuth(t, { oidc })).client, await sign({ sub: "root" })), DENIED);
  const { client: trusting } = await startWithAuth(t, { oidc: { ...withRoles, allowRoot: true } });
  assert.equal(await readWith(trusting, await signWithRoles("root"), "b"), "ok");
});

/** @guarantee authentication */
test("a logout revokes one token of the issuer, whether its user is local or not", async (t) => {
  const { oidc, sign } = await startIssuer(t);
  for (const options of [oidc, { ...oidc, rolesClaim: "roles" }]) {
    const { client, address } = await startWithAuth(t, { oidc: options });
    const [revoked, kept] = [await sign({ roles: "readers", jti: "1" }), await sign({ roles: "readers", jti: "2" })];
    assert.equal(await readWith(client, revoked), "ok");
    assert.deepEqual(await logOut(address, revoked), { revoked: true });
    assert.deepEqual([await readWith(client, revoked), await readWith(client, kept)], [BAD_TOKEN, "ok"]);
    assert.deepEqual(await logOut(address, revoked), { revoked: false });
  }
});

/** Returns a verifier in virtual time, with what it has logged. */
function createVerifier(t: TestContext, oidc: OidcOptions) {
  const clock = new ManualClock();
  const startedAt = Date.now() - clock.now();
  clock.wallNow = () => startedAt + clock.now();
  const warnings: string[] = [];
  const tokens = new OidcVerifier(resolveAuthOptions({ oidc }).oidc!, {
    clock,
    signatures: new SignatureQueue(),
    authStore: () => new AuthStore(),
    warn: (_, reason) => warnings.push(reason),
    onRejected: () => {},
  });
  t.after(() => tokens.close());
  const verify = async (token: Promise<string>) => tokens.verify(await token, { source: "" });
  return { clock, warnings, verify };
}

test("new issuer keys are discovered, withdrawn keys are dropped, and cached keys survive an outage for a day", async (t) => {
  const { oidc, sign, state } = await startIssuer(t);
  const { clock, warnings, verify } = createVerifier(t, oidc);
  const first = await verify(sign({}));
  state.published = ["one", "two"];
  clock.advance(5_000);
  await verify(sign({}, "two"));
  assert.equal(first.use(), true);
  state.published = ["two"];
  clock.advance(300_000);
  assert.equal(first.use(), false);
  await until(
    () =>
      verify(sign({})).then(
        () => false,
        (error: unknown) => EngineError.is(error, "UNAUTHENTICATED"),
      ),
    WAIT_MS,
  );
  const outages: readonly (readonly [RequestListener, RegExp])[] = [
    [(_, response) => response.end(" ".repeat(262_145)), /exceeds 262144 bytes/],
    [
      (_, response) => response.writeHead(200, { "content-encoding": "gzip" }).end(gzipSync(" ".repeat(262_145))),
      /exceeds 262144/,
    ],
    [(_, response) => response.writeHead(302, { location: "/" }).end(), /stopped after 5 redirects/],
    [(_, response) => response.writeHead(302, { location: "http://127.0.0.1:1/" }).end(), /does not use https/],
    [(_, response) => response.writeHead(503).end(), /GET https:.*realm.keys: HTTP status 503/],
    [(_, response) => response.writeHead(101, { connection: "upgrade", upgrade: "h2c" }).end(), /HTTP status 101/],
    [(_, response) => response.end("<html>"), /not valid JSON/],
    [(_, response) => response.end("null"), /array of at most 100 keys/],
    [(request) => request.destroy(), /hang up/],
  ];
  for (const [handler, warning] of outages) {
    state.handler = handler;
    clock.advance(clock.nextDueInMs);
    await until(() => warnings.length > 0, WAIT_MS);
    assert.match(warnings.pop()!, warning);
    await verify(sign({}, "two"));
  }
  clock.advance(86_400_000);
  await assert.rejects(verify(sign({}, "two")), { code: 14 });
});

test("an issuer that hangs delays no token whose key is known, and a late response still counts", async (t) => {
  const { oidc, sign, state } = await startIssuer(t);
  const { clock, verify } = createVerifier(t, oidc);
  await verify(sign({}));
  let respond: (() => void) | undefined;
  state.handler = (_, response) => (respond = () => void response.end(keySetOf(["two"])));
  clock.advance(300_000);
  await until(() => respond !== undefined, WAIT_MS);
  // Time stands still, so a request that waited for the issuer would never complete.
  await verify(sign({}));
  clock.advance(20_000);
  await assert.rejects(verify(sign({}, "two")), { code: 14 });
  respond!();
  await until(() => verify(sign({}, "two")).then(Boolean, () => false), WAIT_MS);
});

test("the log gives the reason for each rejected token, and forged tokens cannot crowd out the others", async (t) => {
  const { oidc, sign } = await startIssuer(t);
  const reasons: string[] = [];
  const log = ({ message, fields }: LogRecord): void =>
    void (/rejected OpenID Connect token/.test(message) && reasons.push(String(fields["reason"])));
  const { client } = await startServed(t, { auth: { bcryptCost: 4, oidc: { ...oidc, rolesClaim: "groups" } } }, { log });
  await setUpAuth(client);
  const expectReason = async (token: string, reason: RegExp): Promise<void> => {
    assert.equal(await readWith(client, token), BAD_TOKEN);
    await until(() => reasons.some((logged) => reason.test(logged)), WAIT_MS);
    assert.ok(!reasons.join().includes(token.split(".")[2]!));
  };
  await expectReason(await sign({ iss: "https://other.test" }), /issuer is "https:..other.test", expected "https:..127/);
  await expectReason(await sign({}, "two"), /does not match any key .* \(kid "two", alg "ES256"\)/);
  await expectReason("an.opaque.access.token", /not a signed JWT/);
  await expectReason("a.b.".padEnd(TOKEN_LENGTH_MAX + 1, "c"), /exceeds 15360 characters/);
  for (let i = 0; i < 40; i++) await readWith(client, await sign({ iss: `https://${i}.test` }));
  assert.ok(reasons.length <= 32);
  await expectReason(await sign({ aud: "account" }), /audience is "account", expected "store"/);
  await expectReason(await sign({ exp: 1 }), /expired/);
  await expectReason(await sign({ nbf: Date.now() / 1_000 + 6_000 }), /not valid yet/);
  await expectReason(await sign({ sub: "" }), /claim "sub" is not a valid user name/);
  await expectReason(await sign({ _claim_names: { groups: "src1" } }), /omitted claim "groups"/);
});

test("tokens in the shapes of Cognito, Google, Entra, Zitadel, Keycloak and Kubernetes are accepted", async (t) => {
  const { oidc, sign, state } = await startIssuer(t);
  state.published = ["two", "one"];
  const shapes: readonly (readonly [Partial<OidcOptions>, Readonly<Record<string, unknown>>])[] = [
    [{ rolesClaim: "cognito:groups" }, { aud: undefined, client_id: "store", "cognito:groups": ["app"] }],
    [{ rolesClaim: "groups" }, { iss: oidc.issuer.slice("https://".length), groups: ["app"] }],
    [
      { rolesClaim: "roles", audience: ["store", "api://store"], issuerAliases: ["https://sts.test/tenant/"] },
      { iss: "https://sts.test/tenant/", aud: "api://store", roles: ["app"] },
    ],
    [{ rolesClaim: "urn:zitadel:roles" }, { aud: ["17", "store"], "urn:zitadel:roles": { app: { 17: "shop.test" } } }],
    [{ rolesClaim: "access.store.test.roles" }, { access: { store: {}, "store.test": { roles: ["app"] } } }],
    [{ rolesClaim: "kubernetes.io.namespace" }, { "kubernetes.io": { namespace: "app" } }],
  ];
  for (const [options, claims] of shapes)
    assert.deepEqual((await createVerifier(t, { ...oidc, ...options }).verify(sign(claims))).caller.roles, ["app"]);
  const { verify } = createVerifier(t, oidc);
  await verify(sign({}, "one", {}));
  for (const claims of [
    { aud: "other", client_id: "store" },
    { aud: [], client_id: "store" },
    { aud: undefined },
    { iss: "https://sts.test/tenant/" },
  ])
    await assert.rejects(verify(sign(claims as JWTPayload)), { code: "UNAUTHENTICATED" });
});

test("of hundreds of groups, those that are roles count, including roles that are added later", async (t) => {
  const { oidc, sign } = await startIssuer(t);
  const { client, engine } = await startWithAuth(t, { oidc: { ...oidc, rolesClaim: "groups" } });
  const token = await sign({ groups: [...Array.from({ length: 900 }, (_, i) => `team-${i}`), "readers"] });
  assert.ok(token.length > 12_000);
  assert.deepEqual([await readWith(client, token), await readWith(client, token, "b")], ["ok", DENIED]);
  await engine.auth.addRole({ name: "team-7", permissions: [{ access: "read", target: "b" }] });
  await until(async () => (await readWith(client, token, "b")) === "ok", WAIT_MS);
});

test("keys come from a file, from another URL, or from behind a bearer token that stays at its origin", async (t) => {
  const [{ oidc, sign, state }, other] = [await startIssuer(t), await startIssuer(t)];
  const named = { ...oidc, issuer: "kubernetes/serviceaccount" };
  const file = path.join(temporaryDirectory(), "file");
  assert.throws(() => createVerifier(t, { ...named, jwksFile: file }), /jwksFile.*ENOENT/);
  writeFileSync(file, keySetOf(["one"]));
  const fromFile = createVerifier(t, { ...named, jwksFile: file });
  await fromFile.verify(sign({ iss: named.issuer }));
  writeFileSync(file, keySetOf(["two"]));
  fromFile.clock.advance(5_000);
  await fromFile.verify(sign({ iss: named.issuer }, "two"));
  await createVerifier(t, { ...named, jwksUrl: `${other.oidc.issuer}/keys` }).verify(sign({ iss: named.issuer }));

  state.handler = (_, response) => response.writeHead(307, { location: `${other.oidc.issuer}/keys` }).end();
  other.state.handler = (_, response) =>
    response.writeHead(200, { "content-encoding": "gzip" }).end(gzipSync(`\uFEFF${keySetOf(["one"])}`));
  writeFileSync(file, "first\n");
  const { clock, verify } = createVerifier(t, { ...oidc, bearerTokenFile: file });
  await verify(sign({}));
  writeFileSync(file, "second");
  clock.advance(5_000);
  await assert.rejects(verify(sign({}, "two")), { code: "UNAUTHENTICATED" });
  assert.deepEqual(
    state.requests.map(({ authorization }) => authorization),
    ["Bearer first", "Bearer first", "Bearer second", "Bearer second"],
  );
  assert.ok(other.state.requests.every((headers) => headers.authorization === undefined && headers["user-agent"] === "d-engine"));
});

test("the issuer is reached through the proxy in HTTPS_PROXY or HTTP_PROXY, and its certificate is still verified", async (t) => {
  const key = generatePrivateKey();
  const cert = createCertificate({ name: "issuer", kind: "server", hosts: ["issuer.test"], validityMs: 3_600_000 }, key);
  const { oidc, sign } = await startIssuer(t, { cert, key });
  const proxy = createHttpServer(({ url }, response) => response.end(url === "http://issuer.test/keys" ? keySetOf(["one"]) : ""));
  proxy.on("connect", ({ headers }: IncomingMessage, socket: Socket) => {
    if (headers["proxy-authorization"] !== `Basic ${btoa("ann:p@ss")}`) return void socket.end("HTTP/1.1 407 No\r\n\r\n");
    socket.write("HTTP/1.1 200 OK\r\n\r\n");
    pipeline(socket, connect(Number(new URL(oidc.issuer).port), "127.0.0.1"), socket, () => {});
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  const environment = process.env;
  t.after(() => void (proxy.close(), (process.env = environment)));
  const address = `127.0.0.1:${(proxy.address() as AddressInfo).port}`;
  const outcomeVia = async (variables: Record<string, string>, jwksUrl: string): Promise<string> => {
    process.env = variables;
    const { verify, warnings } = createVerifier(t, { ...oidc, ca: cert, jwksUrl, allowHttp: true });
    return verify(sign({})).then(
      () => "ok",
      () => warnings.join(),
    );
  };
  const HTTPS_PROXY = `http://ann:p%40ss@${address}`;
  assert.equal(await outcomeVia({ HTTPS_PROXY }, "https://issuer.test/keys"), "ok");
  assert.equal(await outcomeVia({ http_proxy: address }, "http://issuer.test/keys"), "ok");
  assert.match(await outcomeVia({ HTTPS_PROXY }, "https://other.test/keys"), /does not match certificate/);
  assert.match(await outcomeVia({ HTTPS_PROXY: address }, "https://issuer.test/keys"), /rejected CONNECT with HTTP status 407/);
});

test("an issuer requires HTTPS and a trusted certificate", async (t) => {
  assert.throws(
    () => resolveAuthOptions({ oidc: { issuer: "http://127.0.0.1.example", audience: "a" } }),
    /must be an https URL/,
  );
  const { oidc, sign } = await startIssuer(t);
  const { client } = await startWithAuth(t, { oidc: { ...oidc, ca: undefined } });
  assert.equal(await readWith(client, await sign({})), "14 etcdserver: token issuer is unavailable");
});
