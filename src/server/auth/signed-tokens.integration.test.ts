import assert from "node:assert/strict";
import { generateKeyPairSync, type KeyObject } from "node:crypto";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { decodeJwt, SignJWT, UnsecuredJWT, type JWTPayload } from "jose";
import { serve } from "../index.ts";
import { Servers } from "../test/servers.ts";
import { bytes, WireClient } from "../test/wire.ts";
import { resolveAuthOptions } from "./auth-options.ts";
import { setUpAuth, AUTH, BAD_TOKEN, logIn, outcomeOf, readWith, startWithAuth } from "./test/auth-server.ts";
import { resolveKeySource, TokenKeys, type SignedTokenOptions } from "./token-keys.ts";
import { generateEcKeyPair, EC, writeKeyFile, SIGNING_KEYS, pem } from "./test/signing-keys.ts";

const inAMinute = (): number => Math.floor(Date.now() / 1_000) + 60;
const sign = (claims: JWTPayload, key: KeyObject | Uint8Array = EC.privateKey, alg = "ES256"): Promise<string> =>
  new SignJWT(claims).setProtectedHeader({ alg }).sign(key);

test("every key type signs tokens that any server with the key accepts", async (t) => {
  const { engine } = await startWithAuth(t);
  const start = async (signedTokens: SignedTokenOptions): Promise<WireClient> => {
    const server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 1, auth: { signedTokens } });
    t.after(() => server.close({ graceMs: 0 }));
    return new WireClient(t, server.addresses[0]!);
  };
  let foreignToken = "a.b.c";
  for (const kind of SIGNING_KEYS) {
    const [token, other] = [await logIn(await start(kind), "ann"), await start(kind)];
    assert.deepEqual(Object.keys(decodeJwt(token)), ["username", "revision", "exp", "cluster", "jti"]);
    assert.equal(await readWith(other, token), "ok", kind.algorithm);
    assert.equal(await readWith(other, foreignToken), BAD_TOKEN, kind.algorithm);
    foreignToken = token;
  }
});

/** @guarantee authentication */
test("a server with only a public key accepts only tokens that have all of etcd's claims", async (t) => {
  const publicKey = pem(EC.publicKey);
  const { client } = await startWithAuth(t, { signedTokens: { algorithm: "ES256", publicKey } });
  assert.match(await outcomeOf(logIn(client, "ann")), /^2 auth: token signing attempted with verify-only key/);
  const revision = Number((await client.call(AUTH, "AuthStatus", {})).authRevision);
  const good = { username: "ann", revision, exp: inAMinute() };
  assert.equal(await readWith(client, await sign(good)), "ok");
  const bad = {
    "has expired": await sign({ ...good, exp: good.exp - 61 }),
    "never expires": await sign({ username: "ann", revision }),
    "has no revision": await sign({ ...good, revision: undefined }),
    "is ahead of the cluster": await sign({ ...good, revision: revision + 1 }),
    "has no user": await sign({ ...good, username: "" }),
    "has a number as its user": await sign({ ...good, username: 7 }),
    "is signed with another key": await sign(good, generateEcKeyPair().privateKey),
    "is not signed": new UnsecuredJWT(good).encode(),
    "has another algorithm": await sign(good, bytes(publicKey), "HS256"),
  };
  for (const [description, token] of Object.entries(bad)) assert.equal(await readWith(client, token), BAD_TOKEN, description);
});

/** @guarantee authentication */
test("a signed token survives changes to other users but not a change of its user's password", async (t) => {
  const { client, engine } = await startWithAuth(t, { signedTokens: SIGNING_KEYS[3] });
  const [ann, root] = [await logIn(client, "ann"), await logIn(client, "root")];
  await engine.auth.addRole({ name: "other" });
  assert.equal(await readWith(client, ann), "ok");
  await client.call(AUTH, "UserChangePassword", { name: "ann", password: "new" }, { headers: ["token", root] });
  assert.deepEqual([await readWith(client, ann), await readWith(client, root)], [BAD_TOKEN, "ok"]);
  assert.equal(await readWith(client, await logIn(client, "ann", "new")), "ok");
});

test("a token expires even while in use, and closes its stream only if so configured", async (t) => {
  const outcomes = [true, false].map(async (endStreamsWithToken) => {
    const { client } = await startWithAuth(t, { signedTokens: SIGNING_KEYS[3], tokenTtlMs: 3_000, endStreamsWithToken });
    const token = await logIn(client, "ann");
    assert.equal(await readWith(client, token), "ok");
    const watch = client.stream("etcdserverpb.Watch", "Watch", { headers: ["token", token] });
    watch.send({ create_request: { key: bytes("a") } });
    const ended = outcomeOf(
      (async () => {
        for await (const response of watch) assert.equal(response.canceled, false);
      })(),
    );
    await sleep(decodeJwt(token).exp! * 1_000 - Date.now() + 20);
    assert.equal(await readWith(client, token), BAD_TOKEN);
    return Promise.race([ended, sleep(endStreamsWithToken ? 5_000 : 300, "open", { ref: false })]);
  });
  assert.deepEqual(
    (await Promise.all(outcomes)).map((outcome) => outcome.split(" ")[0]),
    ["14", "open"],
  );
});

test("a replaced key file is loaded at the first token of the new key, and old tokens stay valid", async (t) => {
  const privateKey = writeKeyFile("replaced", pem(generateEcKeyPair().privateKey));
  const { client, engine } = await startWithAuth(t, { signedTokens: { algorithm: "ES256", privateKey } });
  const old = await logIn(client, "ann");
  writeKeyFile("replaced", pem(EC.privateKey));
  assert.equal(await readWith(client, await sign(decodeJwt(old))), "ok");
  assert.equal(await readWith(client, old), "ok");
  const auth = { signedTokens: { algorithm: "ES256", publicKey: pem(EC.publicKey) } } as const;
  const server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 1, auth });
  t.after(() => server.close({ graceMs: 0 }));
  const other = new WireClient(t, server.addresses[0]!);
  assert.deepEqual([await readWith(other, await logIn(client, "ann")), await readWith(other, old)], ["ok", BAD_TOKEN]);
});

/** @guarantee authentication */
test("a removed key expires after one token TTL, and corrupt key files are ignored", () => {
  const next = generateEcKeyPair();
  const [privateKey, publicKey] = [writeKeyFile("key", pem(EC.privateKey)), writeKeyFile("key.pub", pem(EC.publicKey))];
  const source = resolveKeySource({ algorithm: "ES256", privateKey, publicKey });
  const keys = new TokenKeys(source, 1_000);
  const expiries = (tokenKeys = keys) =>
    tokenKeys.accepted.map(({ key, expiresAtMs }) => [key.equals(next.publicKey) ? "next" : "first", expiresAtMs]);
  writeKeyFile("key", pem(next.privateKey));
  assert.throws(() => keys.reload(1), /no public key matches/);
  writeKeyFile("key.pub", pem(EC.publicKey) + pem(next.publicKey).slice(0, 90));
  assert.throws(() => keys.reload(2), /complete PEM-encoded keys/);
  assert.ok(keys.signing!.equals(EC.privateKey));
  writeKeyFile("key.pub", pem(EC.publicKey) + pem(next.publicKey));
  keys.reload(3);
  assert.ok(keys.signing!.equals(next.privateKey));
  assert.deepEqual(expiries().flat(), ["first", Infinity, "next", Infinity]);
  writeKeyFile("key.pub", pem(next.publicKey));
  keys.reload(5_000);
  assert.deepEqual(expiries().flat(), ["next", Infinity, "first", 6_000]);
  assert.deepEqual(expiries(new TokenKeys(source, 1_000)).flat(), ["next", Infinity]);
});

test("mismatched or weak keys are rejected at startup", () => {
  const rejected: readonly (readonly [object, RegExp])[] = [
    [{ algorithm: "none", privateKey: pem(EC.privateKey) }, /must be one of/],
    [{ privateKey: pem(EC.privateKey) }, /must be one of/],
    [{ algorithm: "ES256" }, /privateKey or .*publicKey is required/],
    [{ algorithm: "ES384", privateKey: pem(EC.privateKey) }, /secp384r1, got prime256v1/],
    [{ algorithm: "RS256", privateKey: pem(generateKeyPairSync("rsa", { modulusLength: 1024 }).privateKey) }, /2048 bits/],
    [{ algorithm: "HS256", privateKey: bytes("short") }, /at least 32 bytes/],
    [{ algorithm: "HS256", privateKey: "a secret in place of a path" }, /: failed to read key file: ENOENT$/],
  ];
  for (const [signedTokens, message] of rejected)
    assert.throws(() => resolveAuthOptions({ signedTokens } as never), { code: "INVALID_ARGUMENT", message });
});

test("the CLI accepts etcd's signed token setting, and tokens survive a restart", async (t) => {
  const flags = () => [
    "--bcrypt-cost",
    "4",
    "--server-threads",
    "2",
    "--auth-token",
    `jwt,sign-method=EdDSA,priv-key=${SIGNING_KEYS[3]!.privateKey}`,
  ];
  const servers = await Servers.start(t, "ours", 1, { flags });
  const client = new WireClient(t, servers.addresses[0]!);
  await setUpAuth(client);
  const token = await logIn(client, "ann");
  await servers.stop(0, "SIGKILL");
  await servers.start(0);
  const reads = Array.from({ length: 8 }, () => readWith(new WireClient(t, servers.addresses[0]!), token));
  assert.deepEqual(new Set(await Promise.all(reads)), new Set(["ok"]));
});
