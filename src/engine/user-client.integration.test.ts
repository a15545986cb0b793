import assert from "node:assert/strict";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import { Engine, type Client } from "../index.ts";
import { createTestCluster, type TestCluster } from "../testing/test-cluster.ts";
import { whenAborted } from "../client/test/wait-helpers.ts";
import { describeRevisions } from "../client/data/timestamps.ts";
import { internalsOf } from "./engine-internals.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";
import { AUTH_CACHE_STALE_MS_MAX } from "./auth/auth-cache.ts";

const DENIED = { code: "PERMISSION_DENIED", mayHaveApplied: false };

/** Adds the user u, with read permission on "r/", write on "w/", and both on "rw/". */
async function addUser({ auth }: Client): Promise<void> {
  const permissions = [
    { access: "read", target: { prefix: "r/" } },
    { access: "write", target: { prefix: "w/" } },
    { access: "readwrite", target: { prefix: "rw/" } },
  ] as const;
  await auth.addRole({ name: "team", permissions });
  await auth.addUser({ name: "u", roles: ["team"] });
}

async function open(t: TestContext): Promise<{ readonly engine: Engine; readonly user: Client }> {
  const engine = await Engine.open({ dataDir: "memory:" });
  t.after(() => engine.close());
  await addUser(engine);
  return { engine, user: engine.as("u") };
}

async function openCluster(t: TestContext): Promise<TestCluster> {
  const cluster = await createTestCluster({ seed: 15 });
  t.after(() => cluster.close());
  await addUser(await cluster.leader());
  return cluster;
}

async function collect<T>(source: AsyncIterable<T>): Promise<T[]> {
  const elements = [];
  for await (const element of source) elements.push(element);
  return elements;
}

/** @guarantee authorization */
test("a user's client is restricted by its roles even while auth is disabled", async (t) => {
  const { engine, user } = await open(t);
  await Promise.all([engine.put("r/a", "1"), engine.put("secret", "2"), user.put("w/a", "3"), user.increment("rw/n")]);
  assert.equal((await user.get("r/a", { consistency: "eventual" }))?.text(), "1");
  assert.equal((await collect(user.scan({ prefix: "r/" }))).length, 1);
  await assert.rejects(user.get("secret"), { ...DENIED, details: { access: "read", target: "secret" } });
  const calls = [
    user.get("w/a", { consistency: "eventual" }),
    user.get("secret", { revision: 3 }),
    user.getMany(["r/a", "secret"]),
    user.range({ start: "r/", end: "rw0" }),
    user.count({ all: true }),
    collect(user.scan({ prefix: "s" })),
    collect(user.watch("secret", { initial: true })),
    user.view({ prefix: "s" }),
    user.put("r/a", "x"),
    user.put("w/a", "x", { prevKv: true }),
    user.delete({ prefix: "w" }),
    user.compareAndSwap("w/a", "3", "x"),
    user.increment("w/a"),
    user.txn({ success: [{ get: "secret" }] }),
    user.txn({ success: [{ put: "rw/a", value: "x" }], failure: [{ txn: { success: [{ delete: "secret" }] } }] }),
    user.lock("w/lock"),
    user.leases.list(),
    user.maintenance.compact(2),
    user.maintenance.hash(),
    collect(user.maintenance.snapshot()),
    user.cluster.finishUpgrade(),
    user.auth.listUsers(),
    user.auth.grantRole("u", "root"),
    engine.as("nobody").get("r/a"),
  ];
  await Promise.all(calls.map((call, i) => assert.rejects(call, DENIED, `call ${i}`)));
  assert.equal((await user.maintenance.status()).revision, 5);
});

/** @guarantee authorization */
test("a write is authorized against the permissions at its log position", async (t) => {
  const { engine, user } = await open(t);
  const [before, , after] = [user.put("w/a", "1"), engine.auth.revokeRole("u", "team"), user.put("w/a", "2")];
  await Promise.all([before, assert.rejects(after, DENIED)]);
  assert.equal((await engine.get("w/a"))?.text(), "1");
});

/** @guarantee authorization */
test("a watch receives the write right after it, and ends before the first event after a revocation", async (t) => {
  const { engine, user } = await open(t);
  const events = user.watch({ prefix: "r/" })[Symbol.asyncIterator]();
  await engine.put("r/a", "1");
  assert.equal((await events.next()).value?.kind, "events");
  const next = assert.rejects(events.next(), DENIED);
  await Promise.all([engine.auth.grantPermission("team", { access: "write", target: { prefix: "r/" } }), engine.put("r/a", "2")]);
  await next;
});

test("a denied watch never reaches the node, but one permitted through another member does", async (t) => {
  const cluster = await openCluster(t);
  const leader = await cluster.leader();
  const follower = cluster.engines.find((engine) => !engine.isLeader())!;
  const user = follower.as("u");
  await user.get("r/a");
  cluster.link(leader.name, follower.name, { delayMs: 300 });
  await leader.auth.grantPermission("team", { access: "read", target: "new" });
  const [denied, granted] = [user.watch("secret"), user.watch("new")];
  assert.match(await follower.metrics(), /^etcd_debugging_mvcc_watcher_total 0$/m);
  await assert.rejects(denied.ready(), DENIED);
  await granted.ready();
  assert.match(await follower.metrics(), /^etcd_debugging_mvcc_watcher_total 1$/m);
});

/** @guarantee authorization */
test("a lease is authorized against all of its keys, however many", async (t) => {
  const { engine, user } = await open(t);
  const lease = await user.lease({ ttlMs: 60_000, keepAlive: false });
  await Promise.all(Array.from({ length: 3_000 }, (_, i) => user.put(`rw/${i}`, "", { lease })));
  await lease.renew();
  await engine.put("secret", "", { lease });
  await assert.rejects(user.put("rw/a", "", { lease }), DENIED);
  await assert.rejects(user.leases.renew(lease.id), DENIED);
  await assert.rejects(user.leases.revoke(lease.id), DENIED);
  await assert.rejects(user.leases.get(lease.id, { keys: true }), { ...DENIED, message: /^(?!.*secret)/ });
  await engine.delete("secret");
  await user.leases.revoke(lease.id);
});

test("a holder whose permission is revoked loses its lock and that lease, but keeps its other leases", async (t) => {
  const cluster = await openCluster(t);
  const engine = cluster.engine("n2");
  const user = engine.as("u");
  const [lost, kept] = await Promise.all([user.lease({ ttlMs: 3_000 }), user.lease({ ttlMs: 3_000 })]);
  await Promise.all([user.put("rw/a", "", { lease: lost }), user.put("w/a", "", { lease: kept })]);
  const lock = await user.lock("rw/lock");
  await engine.auth.revokePermission("team", { prefix: "rw/" });
  await cluster.clock.advance(15_000);
  assert.deepEqual([lock.signal.aborted, lost.signal.aborted, kept.signal.aborted], [true, true, false]);
  assert.equal(await engine.count({ prefix: "rw/" }), 0);
});

test("closing a user's client closes only what it created", async (t) => {
  const { engine, user } = await open(t);
  const [lock, lease] = await Promise.all([user.lock("rw/lock"), user.lease({ ttlMs: 1_000 })]);
  const watched = assert.rejects(collect(user.watch("r/a")), { code: "CLOSED" });
  await user.close();
  await Promise.all([watched, whenAborted(lock.signal), whenAborted(lease.signal)]);
  await assert.rejects(user.get("r/a"), { code: "CLOSED" });
  assert.equal(await engine.as("u").count({ prefix: "rw/" }), 0);
});

/** @guarantee authorization */
test("a permission granted through another member takes effect immediately", async (t) => {
  const cluster = await openCluster(t);
  const leader = await cluster.leader();
  const follower = cluster.engines.find((engine) => !engine.isLeader())!;
  await follower.as("u").get("r/a");
  cluster.link(leader.name, follower.name, { delayMs: 300 });
  await leader.auth.grantPermission("team", { access: "read", target: "new" });
  await follower.as("u").get("new", { consistency: "eventual" });
});

/** @guarantee authorization */
test("a member without a quorum rejects users after ten seconds, but still serves its application", async (t) => {
  const cluster = await openCluster(t);
  const engine = cluster.engine("n3");
  const read = (): Promise<unknown> => engine.as("u").get("r/a", { consistency: "eventual" });
  await read();
  const watch = engine.as("u").watch("r/a");
  await watch.ready();
  cluster.partition(["n1", "n2"], ["n3"]);
  await cluster.clock.advance(AUTH_CACHE_STALE_MS_MAX - 1_500);
  await read();
  await cluster.clock.advance(1_600);
  await assert.rejects(watch.requestProgress(), { code: "UNAVAILABLE" });
  await assert.rejects(read(), { code: "UNAVAILABLE" });
  await engine.get("r/a", { consistency: "eventual" });
  await cluster.settle();
  await read();
});

/** @guarantee authorization */
test("users, roles and authors survive a restart and a restore", async () => {
  const directory = temporaryDirectory();
  const first = await Engine.open({ dataDir: join(directory, "first") });
  await addUser(first);
  await Promise.all([first.as("u").put("w/a", "1"), first.put("w/a", "2")]);
  const time = await first.getRevisionTime(2);
  assert.ok(Math.abs(Number(time) - Date.now()) < 60_000);
  await Engine.restore({ from: first.maintenance.snapshot(), dataDir: join(directory, "second"), bumpRevision: 0 });
  await first.close();
  for (const name of ["first", "second"]) {
    const engine = await Engine.open({ dataDir: join(directory, name) });
    try {
      await engine.as("u").get("r/a");
      await assert.rejects(engine.as("u").get("w/a"), DENIED);
      const keys = ["w/a", "w/a", "r/a"].map((key) => Buffer.from(key));
      const infos = await describeRevisions(internalsOf(engine)!.context, [2, 3, 2], keys, {});
      assert.deepEqual(
        infos.map(({ author }) => author),
        ["u", undefined, undefined],
      );
      assert.deepEqual(infos[0]!.writtenAt, time);
    } finally {
      await engine.close();
    }
  }
});
