import assert from "node:assert/strict";
import { test } from "node:test";
import type { Client } from "../client.ts";
import type { LockOptions } from "../../features/locks/api.ts";
import { hasErrorCode } from "../test/error-code.ts";
import { openCluster, until } from "../../features/queues/test/queue-fixture.ts";
import { LEASE_POOL_REUSE_MS } from "./lease-pool.ts";
import { LOCK_WATCH_DELAY_MS } from "../../features/locks/client/candidate.ts";

/** Holds a lock briefly, and returns the lease that it used. */
function leaseOfHold(client: Client, name: string, options: LockOptions = {}): Promise<string> {
  return client.withLock(name, options, async ({ key }) => (await client.get(key))!.lease!);
}

test("successive locks reuse a lease with the same settings, and concurrent ones never share it", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const first = await leaseOfHold(engine, "a");
  assert.equal(await leaseOfHold(engine, "b"), first);
  assert.equal(await leaseOfHold(engine.namespace("tenant/"), "c"), first);
  assert.notEqual(await leaseOfHold(engine, "a", { leaseTtlMs: 3_000 }), first);
  assert.notEqual(await leaseOfHold(engine, "a", { maxAppLagMs: 5_000 }), first);
  assert.equal(new Set(await Promise.all(["a", "a", "b"].map((name) => leaseOfHold(engine, name)))).size, 3);
  assert.equal(await engine.count({ all: true }), 0);
});

test("a reused lease is revoked within two seconds, together with any key that was attached to it", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  await engine.put("attached", "", { lease: await leaseOfHold(engine, "a") });
  for (let elapsedMs = 0; elapsedMs <= LEASE_POOL_REUSE_MS; elapsedMs += 100) {
    await leaseOfHold(engine, "a");
    await cluster.clock.advance(100);
  }
  assert.equal(await engine.get("attached"), undefined);
  await leaseOfHold(engine, "a");
  await cluster.clock.advance(LEASE_POOL_REUSE_MS + 100);
  assert.deepEqual(await engine.leases.list(), []);
});

test("a lock whose idle lease was revoked takes a new one without delay", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const revoked = await leaseOfHold(engine, "a");
  const [, next] = await Promise.all([engine.leases.revoke(revoked), leaseOfHold(engine, "a", { timeoutMs: 50 })]);
  assert.notEqual(next, revoked);
});

/** @guarantee locks */
test("a lock that has been released cannot affect the next lock on its lease", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const released = await engine.withLock("a", (lock) => lock);
  await engine.withLock("a", async (lock) => {
    assert.equal(lock.key, released.key);
    assert.ok(lock.token > released.token && released.signal.aborted);
    await released.release();
    await released.close();
    await assert.rejects(released.txn({ success: [{ put: "stale", value: "" }] }), hasErrorCode("LOST"));
    await lock.txn({ success: [{ put: "fresh", value: "" }] });
  });
});

/** @guarantee locks */
test("a holder that has not read its signal still learns that its key was deleted", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const lock = await engine.lock("a");
  await engine.delete(lock.key);
  await cluster.clock.advance(2 * LOCK_WATCH_DELAY_MS);
  assert.throws(() => lock.throwIfLost(), hasErrorCode("LOST"));
});

test("closing a client revokes its idle leases", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  await leaseOfHold(cluster.engine("n1"), "a", { leaseTtlMs: 3_600_000 });
  await cluster.engine("n1").close();
  await until(cluster, async () => (await cluster.engine("n2").leases.list()).length === 0);
});

test("a client that is created per request leaves no idle lease that counts toward its user's limit", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  await engine.auth.addUser({ name: "root", roles: ["root"] });
  await engine.auth.addRole({ name: "locks" });
  await engine.auth.grantPermission("locks", { access: "readwrite", target: { prefix: "a/" } });
  await engine.auth.addUser({ name: "ann", roles: ["locks"] });
  await engine.auth.setLimits({ user: "ann" }, { maxLeases: 2 });
  await engine.auth.enable();
  for (let request = 0; request < 5; request++) await leaseOfHold(engine.as("ann"), "a");
});

/** @guarantee locks */
test("a user who grants a released lease again with a shorter TTL cannot give another lock two holders", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const leader = await cluster.leader();
  const [victim, third] = cluster.engines.filter(({ name }) => name !== leader.name);
  await leader.auth.addUser({ name: "root", roles: ["root"] });
  await leader.auth.addUser({ name: "mallory" });
  await leader.auth.enable();
  const mallory = leader.as("mallory");
  const id = await leaseOfHold(victim!, "public");
  await cluster.clock.advance(50);
  await assert.rejects(mallory.get("private/"), hasErrorCode("PERMISSION_DENIED"));
  await mallory.leases.revoke(id).catch((error: unknown) => assert.ok(hasErrorCode("NOT_FOUND")(error)));
  await mallory.lease({ id, ttlMs: 500, keepAlive: false });
  await victim!.withLock("private", async (lock) => {
    cluster.partition([victim!.name], [leader.name, third!.name]);
    await cluster.clock.advance(2_000);
    lock.throwIfLost();
    const second = await leader.tryLock("private");
    cluster.heal();
    assert.ok(second === undefined, "the lock has two holders");
  });
});

test("no lease is reused by a client with credentials, or once auth is enabled", async (context) => {
  const cluster = await openCluster(context);
  for (const auth of [undefined, { token: "secret" }]) {
    const client = await cluster.connect({ auth });
    const first = await leaseOfHold(client, "a");
    assert.equal((await leaseOfHold(client, "a")) === first, auth === undefined);
  }
  const engine = cluster.engine("n1");
  await engine.auth.addUser({ name: "root", roles: ["root"] });
  const idle = await leaseOfHold(engine, "a");
  await engine.auth.enable();
  await cluster.clock.advance(10);
  assert.notEqual(await leaseOfHold(engine, "a"), idle);
});
