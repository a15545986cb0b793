/** Tests that logouts and restores invalidate tokens. */
import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { decodeJwt, SignJWT } from "jose";
import { Engine } from "../../index.ts";
import { serve } from "../index.ts";
import { NAMES, ServedCluster } from "../test/served-cluster.ts";
import { bytes, startServed, WireClient } from "../test/wire.ts";
import { setUpAuth, AUTH, BAD_TOKEN, logIn, logOut, readWith, startWithAuth } from "./test/auth-server.ts";
import { EC, pem } from "./test/signing-keys.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

const TIMEOUT = { timeout: 120_000 };
const SIGNED = { bcryptCost: 4, signedTokens: { algorithm: "ES256", privateKey: pem(EC.privateKey) } } as const;

for (const [kind, auth] of Object.entries({ simple: { bcryptCost: 4 }, signed: SIGNED })) {
  test(`a logout revokes one ${kind} token and its watches on every member, also after a restart`, TIMEOUT, async (t) => {
    const cluster = await ServedCluster.start(t);
    const start = async (name: string) => {
      const server = await serve(cluster.engines.get(name)!, { listen: "127.0.0.1:0", serverThreads: 1, auth });
      t.after(() => server.close({ graceMs: 0 }));
      return { address: server.addresses[0]!, client: new WireClient(t, server.addresses[0]!) };
    };
    const members = await Promise.all(NAMES.map(start));
    const [first, second] = [members[0]!, members[1]!];
    await setUpAuth(first.client);
    const [revoked, valid] = [await logIn(first.client, "ann"), await logIn(first.client, "ann")];
    const watch = second.client.stream("etcdserverpb.Watch", "Watch", { headers: ["token", revoked] });
    const responses = watch[Symbol.asyncIterator]();
    watch.send({ create_request: { key: bytes("a") } });
    assert.equal((await responses.next()).value?.canceled, false);
    assert.deepEqual(await logOut(first.address, revoked), { revoked: true });
    for (const { client } of members)
      assert.deepEqual([await readWith(client, revoked), await readWith(client, valid)], [BAD_TOKEN, "ok"]);
    assert.match((await responses.next()).value!.cancel_reason, /invalid auth token/);
    assert.deepEqual(await logOut(second.address, revoked), { revoked: false });
    await cluster.stop("n3");
    await cluster.open("n3");
    await cluster.engines.get("n3")!.waitReady({ timeoutMs: 60_000 });
    assert.equal(await readWith((await start("n3")).client, revoked), BAD_TOKEN);
  });
}

/** @guarantee authentication */
test("a logout revokes a simple token that only other servers still know", TIMEOUT, async (t) => {
  const { client, engine } = await startWithAuth(t);
  const [revoked, valid] = [await logIn(client, "ann"), await logIn(client, "ann")];
  const watch = client.stream("etcdserverpb.Watch", "Watch", { headers: ["token", revoked] });
  const responses = watch[Symbol.asyncIterator]();
  watch.send({ create_request: { key: bytes("a") } });
  assert.equal((await responses.next()).value?.canceled, false);
  // A server that starts later has not seen the logins.
  const later = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 1 });
  t.after(() => later.close({ graceMs: 0 }));
  assert.equal(await readWith(new WireClient(t, later.addresses[0]!), revoked), BAD_TOKEN);
  assert.deepEqual(await logOut(later.addresses[0]!, revoked), { revoked: true });
  assert.match((await responses.next()).value!.cancel_reason, /invalid auth token/);
  assert.deepEqual([await readWith(client, revoked), await readWith(client, valid)], [BAD_TOKEN, "ok"]);
  const before = await engine.auth.status();
  await logOut(later.addresses[0]!, "aaaaaaaaaaaaaaaa.1");
  assert.deepEqual(await engine.auth.status(), before, "a forged token does not change the auth store");
});

/** Signs a token with only etcd's claims. */
async function signExternally(client: WireClient): Promise<string> {
  const { authRevision: revision } = await client.call(AUTH, "AuthStatus", {});
  return new SignJWT({ username: "ann", revision })
    .setExpirationTime("1h")
    .setProtectedHeader({ alg: "ES256" })
    .sign(EC.privateKey);
}

/** @guarantee authentication */
test("a restore invalidates every earlier token, also when the same backup is restored again", TIMEOUT, async (t) => {
  const { client, engine } = await startWithAuth(t, SIGNED);
  const directory = temporaryDirectory();
  const earlier = [await signExternally(client), await logIn(client, "ann")];
  for (const token of earlier) assert.equal(await readWith(client, token), "ok");
  const chunks: Uint8Array[] = [];
  for await (const chunk of engine.maintenance.snapshot()) chunks.push(chunk);
  const backup = async function* (): AsyncGenerator<Uint8Array> {
    yield* chunks;
  };
  for (const name of ["first", "second"]) {
    const dataDir = path.join(directory, name);
    await Engine.restore({ from: backup(), dataDir, name: "n1" });
    const { client: restored, engine: restoredEngine } = await startServed(t, { auth: SIGNED }, { dataDir });
    for (const token of earlier) assert.equal(await readWith(restored, token), BAD_TOKEN);
    const issued = [await signExternally(restored), await logIn(restored, "ann")];
    for (const token of issued) assert.equal(await readWith(restored, token), "ok");
    assert.equal((await restoredEngine.auth.status()).revision, decodeJwt(issued[0]!)["revision"]);
    earlier.push(...issued);
  }
});
