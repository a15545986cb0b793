import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { Engine, EngineError, type Client } from "../index.ts";
import { createTestCluster, type TestCluster, type TestClusterOptions } from "../testing/test-cluster.ts";
import { attachEngine, createEngineHandle } from "./attached-engine.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";
import { AUTH_CACHE_STALE_MS_MAX } from "./auth/auth-cache.ts";

async function addUsers({ auth }: Client): Promise<void> {
  await auth.addRole({ name: "team", permissions: [{ access: "readwrite", target: { prefix: "t/" } }] });
  for (const name of ["u", "v"]) await auth.addUser({ name, roles: ["team"] });
  await auth.addUser({ name: "unprivileged" });
  await auth.addUser({ name: "root", roles: ["root"] });
}

async function openCluster(t: TestContext, options: TestClusterOptions = {}): Promise<{ cluster: TestCluster; engine: Engine }> {
  const cluster = await createTestCluster({ seed: 15, ...options });
  t.after(() => cluster.close());
  const engine = await cluster.leader();
  await addUsers(engine);
  // A user's first call loads the auth cache for this thread.
  await engine.as("u").get("t/a");
  return { cluster, engine };
}

/** Resolves with "ok" or the error code for each call. */
function outcomesOf(calls: readonly Promise<unknown>[]): Promise<string[]> {
  return Promise.all(
    calls.map((call) =>
      call.then(
        () => "ok",
        (error: unknown) => (EngineError.is(error) ? error.code : String(error)),
      ),
    ),
  );
}

/** @guarantee user-limits */
test("a prefix limit applies to everyone and a user limit to that user, and all members agree on usage", async (t) => {
  const { cluster, engine } = await openCluster(t);
  await engine.put("t/old", "12345");
  await engine.auth.setLimits({ prefix: "t/" }, { maxKeys: 3 });
  await engine.auth.setLimits({ user: "u" }, { maxBytes: 15 });
  await engine.as("u").put("t/a", "12");
  await assert.rejects(cluster.engine("n2").as("u").increment("t/a", 100), {
    code: "NO_SPACE",
    mayHaveApplied: false,
    details: { resource: "quota", used: 15, max: 15, user: "u" },
  });
  await engine.as("v").put("t/b", "more than u may");
  const full = { code: "NO_SPACE", details: { resource: "keys", used: 3, max: 3, prefix: "t/" } };
  await assert.rejects(engine.put("t/c", ""), full);
  await assert.rejects((await cluster.connect()).put("t/c", ""), full);
  await engine.as("u").put("t/old", "less");
  const { name } = cluster.engines.find((member) => member !== engine)!;
  await cluster.crash(name);
  await cluster.restart(name);
  for (const member of cluster.engines) {
    const used = (await member.auth.listLimits()).map(({ target, used: { keys, bytes } }) => [target, keys, bytes]);
    assert.deepEqual(used, [
      [{ user: "u" }, 3, 32],
      [{ prefix: "t/" }, 3, 32],
    ]);
    assert.equal(member.state.kind, "ready");
  }
  await engine.auth.deleteUser("u");
  await engine.auth.setLimits({ prefix: "t/" }, {});
  assert.deepEqual(await engine.auth.listLimits(), []);
  await engine.put("t/c", "");
});

/** @guarantee user-limits */
test("only administrators can set limits or see those of others", async (t) => {
  const { engine } = await openCluster(t);
  for (const subject of [{ user: "u" }, { user: "v" }, { prefix: "t/secret" }])
    await engine.as("root").auth.setLimits(subject, { maxKeys: 1 });
  await assert.rejects(engine.as("u").auth.setLimits({ user: "u" }, {}), { code: "PERMISSION_DENIED" });
  const visibleLimits = async (client: Client): Promise<unknown[]> =>
    (await client.maintenance.status()).limits.map(({ target }) => target);
  assert.deepEqual(await visibleLimits(engine.as("u")), [{ user: "u" }]);
  assert.deepEqual(await visibleLimits(engine.as("unprivileged")), []);
  assert.equal((await visibleLimits(engine.as("root"))).length, 3);
  assert.doesNotMatch(await engine.metrics(), /secret/);
  await assert.rejects(engine.auth.setLimits({ user: "nobody" }, {}), { details: { resource: "user", id: "nobody" } });
  for (const [subject, limits] of [
    [{ user: "u" }, { maxKeys: -1 }],
    [{ user: "u" }, { maxOperationsPerSecond: 0 }],
    [{ user: "u" }, { keys: 1 }],
    [{ user: "u", prefix: "t/" }, {}],
    [{ prefix: "" }, {}],
    [{ prefix: "x".repeat(257) }, {}],
  ])
    await assert.rejects(engine.auth.setLimits(subject as never, limits as never), { code: "INVALID_ARGUMENT" });
});

/** @guarantee user-limits */
test("a rate-limited user receives a retry delay, and can still delete and renew", async (t) => {
  const { cluster, engine } = await openCluster(t);
  await engine.auth.setLimits({ user: "u" }, { maxOperationsPerSecond: 4 });
  const user = engine.as("u");
  const lease = await user.lease({ ttlMs: 60_000, keepAlive: false });
  await cluster.clock.advance(1_000);
  const allowed = [user.put("t/a", ""), user.get("t/a"), user.getMany(["t/a", "t/b"])];
  const rejection = user.put("t/refused", "").catch((error: unknown) => error);
  const rejected = [user.get("t/a"), user.range({ prefix: "t/" }), user.increment("t/n"), user.lease({ ttlMs: 5_000 })];
  const deletion = user.txn({ success: [{ delete: "t/b" }] });
  const exempt = [
    user.delete("t/a"),
    deletion,
    user.leases.renew(lease.id),
    engine.as("v").put("t/v", ""),
    engine.put("t/own", ""),
  ];
  assert.deepEqual(new Set(await outcomesOf(rejected)), new Set(["OVERLOADED"]));
  assert.deepEqual(new Set(await outcomesOf([...allowed, ...exempt])), new Set(["ok"]));
  const error = await rejection;
  assert.ok(EngineError.is(error, "OVERLOADED") && !error.mayHaveApplied);
  assert.deepEqual(error.details, { limit: "maxOperationsPerSecond", max: 4, retryAfterMs: 250, user: "u" });
  assert.equal(await engine.get("t/refused"), undefined);
  await cluster.clock.advance(250);
  assert.deepEqual(await outcomesOf([user.put("t/a", ""), user.put("t/a", "")]), ["ok", "OVERLOADED"]);
  const [{ used }] = (await engine.auth.listLimits()) as [Awaited<ReturnType<typeof engine.auth.listLimits>>[0]];
  assert.deepEqual([used.operations, used.rejectedOperations], [6, 6]);
});

/** @guarantee user-limits */
test("a call that is denied or reads beyond a prefix consumes none of that prefix's budget", async (t) => {
  const { engine } = await openCluster(t);
  await engine.auth.setLimits({ prefix: "t/a/" }, { maxOperationsPerSecond: 1 });
  const [user, unprivileged] = [engine.as("u"), engine.as("unprivileged")];
  const calls = [
    unprivileged.put("t/a/1", ""),
    user.range({ prefix: "t/" }),
    user.put("t/a/1", ""),
    engine.as("v").put("t/a/2", ""),
  ];
  assert.deepEqual(await outcomesOf([...calls, user.range({ prefix: "t/" })]), [
    "PERMISSION_DENIED",
    "ok",
    "ok",
    "OVERLOADED",
    "ok",
  ]);
});

/** @guarantee user-limits */
test("a remote client's rejected write does not fail the rest of its batch", async (t) => {
  const { cluster, engine } = await openCluster(t);
  await engine.auth.setLimits({ prefix: "t/" }, { maxOperationsPerSecond: 2 });
  const client = await cluster.connect();
  await client.auth.status();
  const [first, second, third] = [client.put("t/1", ""), client.put("t/2", ""), client.put("t/3", "")];
  const others = [client.delete("t/1"), client.put("free", "")];
  await assert.rejects(third, {
    mayHaveApplied: false,
    details: { limit: "maxOperationsPerSecond", max: 2, retryAfterMs: 500, prefix: "t/" },
  });
  await Promise.all([first, second, ...others]);
  await assert.rejects(client.put("t/4", ""), { code: "OVERLOADED", mayHaveApplied: false });
  assert.deepEqual(
    (await engine.range({ all: true })).kvs.map(({ key }) => Buffer.from(key).toString()),
    ["free", "t/2"],
  );
  assert.equal((await client.auth.listLimits())[0]!.used.rejectedOperations, 2);
});

/** @guarantee user-limits */
test("watches and operations are counted across a member's threads, including watches that predate the limit", async (t) => {
  const engine = await Engine.open({ dataDir: "memory:" });
  t.after(() => engine.close());
  const other = await attachEngine(createEngineHandle(engine));
  t.after(() => other.close());
  await addUsers(engine);
  const older = other.as("u").watch("t/a");
  await older.ready();
  await engine.auth.setLimits({ user: "u" }, { maxWatches: 2, maxOperationsPerSecond: 1 });
  await other.auth.status();
  await engine.as("u").watch({ prefix: "t/" }).ready();
  const details = { limit: "maxWatches", max: 2, retryAfterMs: 1_000, user: "u" };
  for (const thread of [engine, other])
    await assert.rejects(thread.as("u").watch("t/b").ready(), { code: "OVERLOADED", details });
  await engine.as("v").watch("t/b").ready();
  assert.equal((await engine.auth.listLimits())[0]!.used.watches, 2);
  await older.close();
  await engine.as("u").watch("t/b").ready();
  assert.deepEqual(await outcomesOf([engine.as("u").put("t/a", ""), other.as("u").put("t/a", "")]), ["ok", "OVERLOADED"]);
});

/** @guarantee user-limits */
test("renewals, status, the auth cache and administrators get through while users exhaust maxPendingCalls", async (t) => {
  const { cluster, engine } = await openCluster(t, { engine: { limits: { maxPendingCalls: 10 } } });
  const user = engine.as("u");
  const lease = await user.lease({ ttlMs: 60_000, keepAlive: false });
  const watch = user.watch("t/a");
  await watch.ready();
  for (let calls = 0; calls < 10; calls++) user.get("t/a", { minRevision: 1_000, timeoutMs: 60_000 }).catch(() => {});
  await cluster.clock.advance(AUTH_CACHE_STALE_MS_MAX + 2_000);
  await assert.rejects(user.put("t/a", ""), { details: { limit: "maxPendingCalls", max: 10, retryAfterMs: 50 } });
  await assert.rejects(user.auth.deleteUser("v"), { code: "OVERLOADED" });
  // The watch would have been canceled if the auth cache had not reached the leader.
  await watch.requestProgress();
  const statusCalls = outcomesOf(Array.from({ length: 1_100 }, () => user.maintenance.status()));
  const renewals = outcomesOf(Array.from({ length: 1_100 }, () => user.leases.renew(lease.id)));
  await engine.as("root").auth.deleteUser("v");
  for (const flood of [await statusCalls, await renewals]) assert.deepEqual([flood[1_000], flood.at(-1)], ["ok", "OVERLOADED"]);
});

/** @guarantee user-limits */
test("with auth disabled, a user can neither predict nor occupy the IDs of locks, TTL keys and jobs", async (t) => {
  const engine = await Engine.open({ dataDir: temporaryDirectory(), thread: "inline", unsafeNoFsync: true, timeoutMs: 60_000 });
  t.after(() => engine.close());
  await addUsers(engine);
  const user = engine.as("u");
  const kinds = [
    { prefix: "t/lock/", step: 1n, create: (key: string) => engine.lock(key) },
    { prefix: "t/ttl/", step: 1n << 16n, create: (key: string) => engine.put(key, "", { ttlMs: 600_000 }) },
  ];
  for (const { prefix, step, create } of kinds) {
    const leases = async (): Promise<string[]> => (await user.range({ prefix })).kvs.map(({ lease }) => lease!);
    await create(`${prefix}a`);
    const seen = BigInt(`0x${(await leases())[0]}`);
    const guesses = Array.from({ length: 20 }, (_, i) => (seen + BigInt(i + 1) * step).toString(16));
    await Promise.all(guesses.map((id) => user.lease({ id, ttlMs: 600_000, keepAlive: false })));
    for (const name of ["b", "c"]) await create(prefix + name);
    assert.equal(new Set((await leases()).map((id) => id.slice(0, 10))).size, 3, prefix);
  }
  const queue = engine.queue("jobs");
  const guess = (await queue.add(1)).id.replace("-1", "-2");
  assert.notEqual((await queue.add(2)).id, guess);
});

test("a user's call times out while its permissions cannot be confirmed", async (t) => {
  const { cluster, engine } = await openCluster(t);
  for (const { name } of cluster.engines) if (name !== engine.name) cluster.pause(name);
  await assert.rejects(engine.as("unprivileged").get("t/a", { timeoutMs: 50 }), {
    code: "TIMEOUT",
    message: /confirm the user's permissions/,
  });
});
