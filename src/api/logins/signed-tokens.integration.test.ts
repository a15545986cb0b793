import assert from "node:assert/strict";
import { generateKeyPairSync, type KeyObject } from "node:crypto";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { decodeJwt, SignJWT, UnsecuredJWT, type JWTPayload } from "jose";
import { serve } from "../../server/index.ts";
import { Servers } from "../../server/test/servers.ts";
import { bytes, WireClient } from "../../server/test/wire.ts";
import { resolveLoginOptions } from "./login-options.ts";
import { addAccounts, AUTH, BAD_TOKEN, logIn, outcomeOf, readWith, startWithAccounts } from "./test/served-accounts.ts";
import { resolveKeySource, TokenKeys, type SignedTokenOptions } from "./token-keys.ts";
import { curve, EC, file, KINDS, pem } from "./test/signing-keys.ts";

const inAMinute = (): number => Math.floor(Date.now() / 1_000) + 60;
const sign = (claims: JWTPayload, key: KeyObject | Uint8Array = EC.privateKey, alg = "ES256"): Promise<string> =>
  new SignJWT(claims).setProtectedHeader({ alg }).sign(key);

test("every key type signs tokens that any server with the key accepts", async (t) => {
  const { engine } = await startWithAccounts(t);
  const start = async (signedTokens: SignedTokenOptions): Promise<WireClient> => {
    const server = await serve(engine, { listen: "127.0.0.1:0", frontEnds: 1, auth: { signedTokens } });
    t.after(() => server.close({ timeoutMs: 0 }));
    return new WireClient(t, server.addresses[0]!);
  };
  let ofAnotherKey = "a.b.c";
  for (const kind of KINDS) {
    const [token, other] = [await logIn(await start(kind), "ann"), await start(kind)];
    assert.deepEqual(Object.keys(decodeJwt(token)), ["username", "revision", "exp", "cluster", "jti"]);
    assert.equal(await readWith(other, token), "ok", kind.algorithm);
    assert.equal(await readWith(other, ofAnotherKey), BAD_TOKEN, kind.algorithm);
    ofAnotherKey = token;
  }
});

test("a server with only a public key accepts only tokens that have all of etcd's claims", async (t) => {
  const publicKey = pem(EC.publicKey);
  const { client } = await startWithAccounts(t, { signedTokens: { algorithm: "ES256", publicKey } });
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
    "is signed with another key": await sign(good, curve().privateKey),
    "is not signed": new UnsecuredJWT(good).encode(),
    "has another algorithm": await sign(good, bytes(publicKey), "HS256"),
  };
  for (const [what, token] of Object.entries(bad)) assert.equal(await readWith(client, token), BAD_TOKEN, what);
});

test("a signed token survives changes to other users but not a change of its user's password", async (t) => {
  const { client, engine } = await startWithAccounts(t, { signedTokens: KINDS[3] });
  const [ann, root] = [await logIn(client, "ann"), await logIn(client, "root")];
  await engine.auth.addRole({ name: "other" });
  assert.equal(await readWith(client, ann), "ok");
  await client.call(AUTH, "UserChangePassword", { name: "ann", password: "new" }, { headers: ["token", root] });
  assert.deepEqual([await readWith(client, ann), await readWith(client, root)], [BAD_TOKEN, "ok"]);
  assert.equal(await readWith(client, await logIn(client, "ann", "new")), "ok");
});

test("a token expires even while in use, and closes its stream only if so configured", async (t) => {
  const outcomes = [true, false].map(async (endStreamsWithToken) => {
    const { client } = await startWithAccounts(t, { signedTokens: KINDS[3], tokenTtlMs: 3_000, endStreamsWithToken });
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
    (await Promise.all(outcomes)).map((each) => each.split(" ")[0]),
    ["14", "open"],
  );
});

test("a replaced key file is loaded at the first token of the new key, and old tokens stay valid", async (t) => {
  const privateKey = file("replaced", pem(curve().privateKey));
  const { client, engine } = await startWithAccounts(t, { signedTokens: { algorithm: "ES256", privateKey } });
  const old = await logIn(client, "ann");
  file("replaced", pem(EC.privateKey));
  assert.equal(await readWith(client, await sign(decodeJwt(old))), "ok");
  assert.equal(await readWith(client, old), "ok");
  const auth = { signedTokens: { algorithm: "ES256", publicKey: pem(EC.publicKey) } } as const;
  const server = await serve(engine, { listen: "127.0.0.1:0", frontEnds: 1, auth });
  t.after(() => server.close({ timeoutMs: 0 }));
  const other = new WireClient(t, server.addresses[0]!);
  assert.deepEqual([await readWith(other, await logIn(client, "ann")), await readWith(other, old)], ["ok", BAD_TOKEN]);
});

test("a removed key expires after one token TTL, and corrupt key files are ignored", () => {
  const next = curve();
  const [privateKey, publicKey] = [file("key", pem(EC.privateKey)), file("key.pub", pem(EC.publicKey))];
  const source = resolveKeySource({ algorithm: "ES256", privateKey, publicKey });
  const keys = new TokenKeys(source, 1_000);
  const ends = (of = keys) => of.accepted.map(({ key, endsAtMs }) => [key.equals(next.publicKey) ? "next" : "first", endsAtMs]);
  file("key", pem(next.privateKey));
  assert.throws(() => keys.look(1), /none of its keys belongs/);
  file("key.pub", pem(EC.publicKey) + pem(next.publicKey).slice(0, 90));
  assert.throws(() => keys.look(2), /whole keys/);
  assert.ok(keys.signing!.equals(EC.privateKey));
  file("key.pub", pem(EC.publicKey) + pem(next.publicKey));
  keys.look(3);
  assert.ok(keys.signing!.equals(next.privateKey));
  assert.deepEqual(ends().flat(), ["first", Infinity, "next", Infinity]);
  file("key.pub", pem(next.publicKey));
  keys.look(5_000);
  assert.deepEqual(ends().flat(), ["next", Infinity, "first", 6_000]);
  assert.deepEqual(ends(new TokenKeys(source, 1_000)).flat(), ["next", Infinity]);
});

test("mismatched or weak keys are rejected at startup", () => {
  const refused: readonly (readonly [object, RegExp])[] = [
    [{ algorithm: "none", privateKey: pem(EC.privateKey) }, /must be one of/],
    [{ privateKey: pem(EC.privateKey) }, /must be one of/],
    [{ algorithm: "ES256" }, /needs privateKey or publicKey/],
    [{ algorithm: "ES384", privateKey: pem(EC.privateKey) }, /secp384r1, not prime256v1/],
    [{ algorithm: "RS256", privateKey: pem(generateKeyPairSync("rsa", { modulusLength: 1024 }).privateKey) }, /2048 bits/],
    [{ algorithm: "HS256", privateKey: bytes("short") }, /at least 32 bytes/],
    [{ algorithm: "HS256", privateKey: "a secret in place of a path" }, /: its file cannot be read: ENOENT$/],
  ];
  for (const [signedTokens, message] of refused)
    assert.throws(() => resolveLoginOptions({ signedTokens } as never), { code: "INVALID_ARGUMENT", message });
});

test("the CLI accepts etcd's signed token setting, and tokens survive a restart", async (t) => {
  const flags = () => [
    "--bcrypt-cost",
    "4",
    "--front-ends",
    "2",
    "--auth-token",
    `jwt,sign-method=EdDSA,priv-key=${KINDS[3]!.privateKey}`,
  ];
  const servers = await Servers.start(t, "ours", 1, { flags });
  const client = new WireClient(t, servers.addresses[0]!);
  await addAccounts(client);
  const token = await logIn(client, "ann");
  await servers.stop(0, "SIGKILL");
  await servers.start(0);
  const reads = Array.from({ length: 8 }, () => readWith(new WireClient(t, servers.addresses[0]!), token));
  assert.deepEqual(new Set(await Promise.all(reads)), new Set(["ok"]));
});
