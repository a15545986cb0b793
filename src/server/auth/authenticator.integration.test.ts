import assert from "node:assert/strict";
import { once } from "node:events";
import { readdirSync, readFileSync, statSync } from "node:fs";
import { request, type IncomingMessage } from "node:http";
import path from "node:path";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { hashPassword } from "../../client/auth/passwords.ts";
import { serve } from "../index.ts";
import { Servers } from "../test/servers.ts";
import { bytes, WireClient } from "../test/wire.ts";
import { MEMBER_TLS } from "../../transport/test/certificates.ts";
import type { AuthOptions } from "./auth-options.ts";
import {
  setUpAuth,
  AUTH,
  BAD_TOKEN,
  DENIED,
  logIn,
  NO_USER,
  outcomeOf,
  readWith,
  startWithAuth,
  AUTH_FAILED,
} from "./test/auth-server.ts";

const TOO_MANY = "8 etcdserver: too many requests";

/** Returns the process-wide CPU time in milliseconds, which other processes do not affect. */
async function measureCpuMs(work: () => Promise<unknown>): Promise<number> {
  const before = process.cpuUsage();
  await work();
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1_000;
}

test("tokens are read from headers as in etcd", async (t) => {
  const { client } = await startWithAuth(t);
  const token = await logIn(client, "ann");
  assert.match(token, /^[a-zA-Z]{16}\.\d+$/);
  const rows: readonly (readonly [readonly string[], string])[] = [
    [["token", token], "ok"],
    [["token", `Bearer ${token}`], "ok"],
    [["authorization", token], "ok"],
    [["authorization", `Bearer ${token}`], "ok"],
    [["authorization", `bearer ${token}`], BAD_TOKEN],
    [["authorization", `Basic ${token}`], BAD_TOKEN],
    [["token", ""], BAD_TOKEN],
    [["token", "abcdefghijklmnop.1"], BAD_TOKEN],
    [["token", token, "token", "junk"], "ok"],
    [["token", "junk", "authorization", token], BAD_TOKEN],
    [[], NO_USER],
  ];
  for (const [headers, expected] of rows) assert.equal(await readWith(client, headers), expected, headers.join(" "));
});

test("any token is accepted while auth is disabled, and old tokens are invalid once it is re-enabled", async (t) => {
  const { client, engine } = await startWithAuth(t);
  const token = await logIn(client, "ann");
  assert.equal(await readWith(client, token), "ok");
  await engine.auth.disable();
  for (const anyToken of [token, "junk", ""]) assert.equal(await readWith(client, anyToken, "b"), "ok");
  assert.equal(await outcomeOf(logIn(client, "ann")), "9 etcdserver: authentication is not enabled");
  await engine.auth.enable();
  for (const old of [token, "junk"]) assert.equal(await readWith(client, old), BAD_TOKEN);
});

/** @guarantee authentication */
test("identical authentications share one bcrypt, later ones skip it, and an unknown user costs as much as a wrong password", async (t) => {
  const { client, engine } = await startWithAuth(t);
  await engine.auth.addUser({ name: "bob", password: "bob" });
  await engine.auth.addUser({ name: "keyless" });
  const server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 1 });
  t.after(() => server.close({ graceMs: 0 }));
  const defaultCostClient = new WireClient(t, server.addresses[0]!);
  const logInConcurrently = (target: WireClient, name: string) =>
    Promise.all(Array.from({ length: 30 }, () => logIn(target, name)));
  // Start and warm up the threads.
  await Promise.all([logInConcurrently(client, "ann"), logInConcurrently(defaultCostClient, "ann")]);
  const costOf = (name: string) =>
    measureCpuMs(async () => assert.equal(await outcomeOf(logIn(defaultCostClient, name, "wrong")), AUTH_FAILED));
  const wrongMs = await costOf("bob");
  for (const name of ["nobody", "keyless"]) assert.ok((await costOf(name)) > wrongMs / 4, name);
  assert.ok((await measureCpuMs(() => logInConcurrently(defaultCostClient, "bob"))) < 8 * wrongMs);
  const sequentialMs = await measureCpuMs(async () => {
    for (let i = 0; i < 20; i++) await logIn(defaultCostClient, "bob");
  });
  assert.ok(sequentialMs < 8 * wrongMs);
  for (const password of ["", "bob\0", "bob".repeat(30)])
    assert.equal(await outcomeOf(logIn(defaultCostClient, "bob", password)), AUTH_FAILED);
});

/**
 * @guarantee authentication
 *
 * Acting as a user requires that user's password, token or certificate.
 *
 * - A token is invalidated when it expires, its user's password changes, it is logged out, or the cluster is
 *   restored. Tokens are never written to disk.
 * - A signed token is accepted only with the configured algorithm and keys. An external issuer can grant root
 *   only if explicitly allowed.
 * - Wrong passwords throttle only that user at that address.
 *
 * Exceptions: a token from an external issuer remains valid until it expires or is logged out, even if the
 * issuer has closed the account or the cluster is restored. Response timing can distinguish a nonexistent user
 * from one whose hash has a different cost than the server's. A client that floods the server with
 * authentication attempts can also infer whether a user exists from the CPU time that its name consumes.
 *
 * Logouts:
 *
 * - The cluster stores the last 32 revocations for each user. When it evicts one, it invalidates all of that
 *   user's tokens that were issued no later than the evicted token, and the affected clients reauthenticate.
 * - An OpenID Connect token is revoked for this cluster only. The cluster stores up to 8,192 such revocations in
 *   total. Beyond that, it evicts the revocations of the user who logged out least recently. To keep those
 *   tokens invalid, it then rejects any OpenID Connect token, for any user, that was issued no later and expires
 *   no later than they do.
 * - A member may not recognize a simple token that other members still accept, for example after a restart. In
 *   that case, it forwards the revocation to them through the log, and responds with `{"revoked":true}` once the
 *   request is committed. Each member rejects the token from the moment it applies the request. A server thread
 *   forwards at most ten such requests per second.
 *
 * Password hashing:
 *
 * - A connection's first authentication attempt is queued separately from attempts on connections that already
 *   have a failed or pending one. Once eight hashes are pending in a queue, attempts with unknown user names are
 *   no longer hashed, and every failure is delayed by a second instead. A client that guesses user names
 *   therefore delays a valid attempt from the same address by at most eight hashes, even if it reconnects for
 *   each guess. Attempts for existing users are always hashed, subject to the throttling of wrong passwords.
 *   Throttling also applies to the correct password, because it would otherwise not slow down guessing.
 * - Each server thread can queue 4,096 passwords for hashing. Beyond that, the address with the most queued
 *   attempts is rejected.
 */
test("a password change invalidates the cached password, and a racing authentication yields no valid token", async (t) => {
  const { client } = await startWithAuth(t);
  const asRoot = { headers: ["token", await logIn(client, "root")] };
  const change = (hash: string) =>
    client.call(AUTH, "UserChangePassword", { name: "ann", hashedPassword: Buffer.from(hash).toString("base64") }, asRoot);
  const [slow, fast] = await Promise.all([hashPassword("slow", 11), hashPassword("fast", 4)]);
  const token = await logIn(client, "ann");
  await change(slow);
  assert.equal(await readWith(client, token), BAD_TOKEN);
  const racing = logIn(client, "ann", "slow").catch(() => "none");
  await sleep(30);
  await change(fast);
  assert.equal(await readWith(client, await racing), BAD_TOKEN);
  for (const old of ["ann", "slow"]) assert.equal(await outcomeOf(logIn(client, "ann", old)), AUTH_FAILED);
  assert.equal(await readWith(client, await logIn(client, "ann", "fast")), "ok");
});

test("a certificate's common name or chosen SAN identifies the user unless a token is present", async (t) => {
  const { client, engine } = await startWithAuth(t);
  const { cert, key, ca } = MEMBER_TLS as Readonly<Record<"cert" | "key" | "ca", string>>;
  const start = async (auth: AuthOptions): Promise<WireClient> => {
    const server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 1, tls: { cert, key, ca }, auth });
    t.after(() => server.close({ graceMs: 0 }));
    return new WireClient(t, server.addresses[0]!, { cert, key, ca });
  };
  const [byCn, byDns, byUri, byNone] = await Promise.all(
    ([undefined, "dns", "uri", "none"] as const).map((certificateUser) => start({ certificateUser })),
  );
  const readWithAll = () => Promise.all([byCn!, byDns!, byUri!, byNone!].map((certClient) => readWith(certClient, [], "b")));
  await engine.auth.addUser({ name: "member", roles: ["root"] });
  assert.deepEqual(await readWithAll(), ["ok", DENIED, DENIED, NO_USER]);
  assert.equal(await readWith(byCn!, await logIn(client, "ann"), "b"), DENIED);
  assert.equal(await readWith(byCn!, "junk", "b"), BAD_TOKEN);
  await engine.auth.deleteUser("member");
  await engine.auth.addUser({ name: "localhost", roles: ["root"] });
  assert.deepEqual(await readWithAll(), [DENIED, "ok", DENIED, NO_USER]);
});

describe("time-dependent behavior", { concurrency: true }, () => {
  test("a simple token stays valid while in use, even on a server that never sees it, and expires when idle", async (t) => {
    const { client, engine } = await startWithAuth(t, { tokenTtlMs: 2_000 });
    const server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 1, auth: { tokenTtlMs: 2_000 } });
    t.after(() => server.close({ graceMs: 0 }));
    const other = new WireClient(t, server.addresses[0]!);
    const [used, idle] = [await logIn(client, "ann"), await logIn(client, "ann")];
    assert.equal(await readWith(other, idle), "ok");
    for (let i = 0; i < 22; i++) assert.equal(await sleep(200).then(() => readWith(client, used)), "ok");
    assert.equal(await readWith(other, used), "ok");
    assert.deepEqual([await readWith(client, idle), await readWith(other, idle)], [BAD_TOKEN, BAD_TOKEN]);
  });

  /** @guarantee authentication */
  test("wrong passwords throttle one user at one address, even if the attacker does not wait for responses", async (t) => {
    const { client, address } = await startWithAuth(t);
    await logIn(client, "root");
    const controller = new AbortController();
    const guess = (password: string) => outcomeOf(client.call(AUTH, "Authenticate", { name: "root", password }, controller));
    const guesses = Array.from({ length: 14 }, (_, i) => guess(`guess ${i}`));
    assert.deepEqual(await Promise.all([guesses[0], guesses[13]]), [AUTH_FAILED, TOO_MANY]);
    controller.abort();
    const correctLogin = outcomeOf(logIn(client, "root"));
    assert.equal(await outcomeOf(logIn(client, "ann")), "ok");
    // Only Linux has additional loopback addresses by default.
    if (process.platform === "linux") {
      const post = request(`http://${address}/v3/auth/authenticate`, { method: "POST", localAddress: "127.0.0.2", agent: false });
      const [response] = (await once(post.end(JSON.stringify({ name: "root", password: "root" })), "response")) as [
        IncomingMessage,
      ];
      assert.equal(response.resume().statusCode, 200);
    }
    assert.notEqual(await Promise.race([correctLogin, sleep(300, "waits")]), "ok");
  });
});

/** @guarantee authentication */
test("a token is immediately valid on every server thread of every member, and a partitioned member still ignores junk", async (t) => {
  const flags = () => ["--heartbeat-interval", "50", "--election-timeout", "500", "--bcrypt-cost", "4", "--server-threads", "2"];
  const servers = await Servers.start(t, "ours", 3, { flags });
  // The OS distributes a member's connections across its server threads.
  const clients = servers.addresses.flatMap((address) => [0, 1, 2].map(() => new WireClient(t, address)));
  await setUpAuth(clients[0]!);
  for (const client of [clients[0]!, clients[4]!]) {
    const token = await logIn(client, "ann");
    assert.deepEqual(new Set(await Promise.all(clients.map((other) => readWith(other, token)))), new Set(["ok"]));
    for (const name of readdirSync(servers.directories[0]!, { recursive: true, encoding: "utf8" })) {
      const file = path.join(servers.directories[0]!, name);
      assert.ok(
        !statSync(file).isFile() || !readFileSync(file).includes(token.slice(0, 16)),
        `${name} must not contain the token`,
      );
    }
  }
  await clients[0]!.call(AUTH, "AuthDisable", {}, { headers: ["token", await logIn(clients[0]!, "root")] });
  await Promise.all([1, 2].map((member) => servers.stop(member, "SIGKILL")));
  await clients[0]!.call("etcdserverpb.KV", "Range", { key: bytes("a"), serializable: true }, { headers: ["token", "junk"] });
});
