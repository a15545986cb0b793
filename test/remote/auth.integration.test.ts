/**
 * Tests connect() with auth enabled: authentication, token invalidation, revoked permissions, and
 * `client.auth`.
 */
import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { clientMethod } from "../../src/wire/codec/client-methods.ts";
import { connect, type LogRecord } from "../../src/index.ts";
import { Servers } from "../../src/server/test/servers.ts";
import { startServed } from "../../src/server/test/wire.ts";
import { createBatchReader, blockThread, connectForTest } from "../../src/remote/test/clients.ts";
import { APP_CREDENTIALS, ROOT_CREDENTIALS, startServerWithUsers } from "../../src/remote/test/users.ts";
import { runAuthScenario } from "../../src/remote/test/auth-scenario.ts";

const APP_KEYS = { prefix: "app/" };
const LONG_TIMEOUTS = { connectTimeoutMs: 10_000, timeoutMs: 30_000 };
const INLINE = { ...LONG_TIMEOUTS, thread: "inline" } as const;

describe("connect() with auth enabled", { timeout: 120_000 }, () => {
  test("a client has the permissions of its password or token, and is rejected without either", async (context) => {
    const { address, client: wire } = await startServerWithUsers(context, APP_KEYS);
    const options = { endpoints: [address], ...INLINE };
    for (const auth of [undefined, { username: "app", password: "wrong" }, { token: "wrong" }])
      await assert.rejects(connect({ ...options, auth }), { code: "UNAUTHENTICATED" });
    const { token } = await wire.call("etcdserverpb.Auth", "Authenticate", { name: "app", password: "right" });
    for (const auth of [APP_CREDENTIALS, { token }, { token: () => token }]) {
      const client = await connectForTest(context, { ...options, auth });
      const [allowed, denied] = await Promise.allSettled([client.put("app/k", "v"), client.put("other", "v")]);
      assert.deepEqual([allowed.status, denied.status], ["fulfilled", "rejected"]);
      const calls = [client.get("other"), client.watch("other").ready(), client.lock("other"), client.auth.listUsers()];
      await Promise.all(calls.map((call) => assert.rejects(call, { code: "PERMISSION_DENIED", mayHaveApplied: false })));
    }
  });

  /** @guarantee remote-clients */
  test("writes are applied once and in order while tokens are invalidated, and a watch misses none", async (context) => {
    const { address, auth, engine } = await startServerWithUsers(context, APP_KEYS);
    const connections: string[] = [];
    const log = ({ message }: LogRecord): void => void (message === "connected" && connections.push(message));
    const client = await connectForTest(context, { endpoints: [address], ...INLINE, auth: APP_CREDENTIALS, log });
    const next = createBatchReader(client.watch("app/n"));
    const writes: Promise<number>[] = [];
    // Each round resets the password, which invalidates the tokens while writes are in flight.
    for (let round = 0; round < 5; round++) {
      const before = connections.length;
      const changed = auth.changePassword("app", "right");
      while (connections.length === before) {
        writes.push(client.increment("app/n", 1));
        await sleep(1);
      }
      await changed;
    }
    assert.deepEqual(
      await Promise.all(writes),
      writes.map((_, index) => index + 1),
    );
    const { version, createRevision } = (await engine.get("app/n"))!;
    assert.equal(version, writes.length);
    for (const index of writes.keys()) assert.equal((await next()).revision, createRevision + index);
  });

  /** @guarantee remote-clients */
  test("a client keeps working when it enables or disables auth, or sets its own password", async (context) => {
    const { address, auth } = await startServerWithUsers(context, APP_KEYS);
    await auth.disable();
    const client = await connectForTest(context, { endpoints: [address], ...INLINE, auth: ROOT_CREDENTIALS });
    const next = createBatchReader(client.watch("k"));
    const steps = [() => client.auth.enable(), () => client.auth.changePassword("root", "right"), () => client.auth.disable()];
    for (const step of [...steps, ...steps.slice(0, 1)]) {
      await step();
      const { revision } = await client.put("k", "v");
      assert.equal((await next()).revision, revision);
    }
  });

  /** @guarantee remote-clients */
  test("a client gets UNAUTHENTICATED after its password changes, and recovers when the old one is restored", async (context) => {
    const { address, auth } = await startServerWithUsers(context, APP_KEYS);
    const client = await connectForTest(context, { endpoints: [address], ...INLINE, auth: APP_CREDENTIALS });
    const watch = client.watch("app/k");
    const lock = await client.lock("app/l", { leaseTtlMs: 2_000 });
    await auth.changePassword("app", "another");
    const rejection = { code: "UNAUTHENTICATED", message: /authentication failed/, mayHaveApplied: false };
    const startedAt = performance.now();
    await Promise.all(
      [createBatchReader(watch)(), client.put("app/k", ""), client.get("app/k")].map((call) => assert.rejects(call, rejection)),
    );
    assert.ok(performance.now() - startedAt < LONG_TIMEOUTS.timeoutMs / 2, "the calls must fail well before their timeout");
    if (!lock.signal.aborted) await once(lock.signal, "abort");
    await auth.changePassword("app", "right");
    while (!(await client.put("app/k", "").then(Boolean, () => false))) await sleep(50);
  });

  /** @guarantee remote-clients */
  test("a watch, a lock and a lock wait end when their permission is revoked, and other leases survive", async (context) => {
    const { address, auth } = await startServerWithUsers(context, APP_KEYS);
    const client = await connectForTest(context, { endpoints: [address], ...INLINE, auth: APP_CREDENTIALS });
    const watch = client.watch(APP_KEYS, { only: "deletes" });
    const [lock, lease] = await Promise.all([client.lock("app/l", { leaseTtlMs: 3_000 }), client.lease({ ttlMs: 3_000 })]);
    const waiting = assert.rejects(client.lock("app/l", { timeoutMs: Number.POSITIVE_INFINITY }), { code: "PERMISSION_DENIED" });
    while ((await client.count(APP_KEYS)) < 2) await sleep(10);
    await auth.revokeRole("app", "app");
    await Promise.all([waiting, assert.rejects(createBatchReader(watch)(), { code: "PERMISSION_DENIED" })]);
    if (!lock.signal.aborted) await once(lock.signal, "abort");
    assert.throws(() => lock.throwIfLost(), { code: "LOST" });
    assert.equal(lease.signal.aborted, false);
  });

  test("a stream with an invalid token is closed even if its client ignores the notice", async (context) => {
    const { auth, client: wire } = await startServerWithUsers(context, APP_KEYS);
    const { token } = await wire.call("etcdserverpb.Auth", "Authenticate", { name: "app", password: "right" });
    const stream = wire.rpc.stream(clientMethod("d_engine.remote.Remote", "Calls"), { headers: ["token", token] });
    stream.send({ hello: 0, protocol: 1 });
    const received: string[] = [];
    await assert.rejects(async () => {
      for await (const { fields } of stream) if (received.push(fields) === 1) await auth.deleteUser("app");
    }, /invalid auth token/);
    assert.match(received[0]!, /"user":"app"/);
    assert.match(received.at(-1)!, /"kind":"failed","call":0,.*UNAUTHENTICATED/);
  });
});

/** @guarantee remote-clients */
test("the lease renewal thread reauthenticates while the application is blocked", { timeout: 60_000 }, async (context) => {
  const flags = ["--bcrypt-cost", "4", "--auth-token-ttl", "1", "--auth-token-ends-streams"];
  const { addresses: endpoints } = await Servers.start(context, "ours", 1, { flags: () => flags });
  const messages: string[] = [];
  const log = ({ message, fields }: LogRecord): void => void (fields["thread"] === "leases" && messages.push(message));
  const client = await connectForTest(context, { endpoints, ...LONG_TIMEOUTS, auth: ROOT_CREDENTIALS, log });
  await client.auth.addUser({ name: "root", password: "right", roles: ["root"] });
  await client.auth.enable();
  const lease = await client.lease({ ttlMs: 4_000 });
  while (!messages.includes("connected")) await sleep(10);
  blockThread(4_500);
  assert.ok(lease.remainingMs() > 0);
  await client.put("k", "v", { lease });
  assert.ok(messages.includes("connection lost"), "the stream must close when its token expires");
});

for (const protocol of ["auto", "etcd"] as const) {
  test(`client.auth changes the users and roles of this server: protocol ${protocol}`, async (context) => {
    const endpoints = [(await startServed(context, { auth: { bcryptCost: 4 } }, { thread: "inline" })).address];
    const client = await connectForTest(context, { endpoints, ...INLINE, protocol, auth: ROOT_CREDENTIALS });
    assert.deepEqual(await client.auth.status(), { enabled: false, revision: 1 });
    await runAuthScenario(client, endpoints);
  });
}
