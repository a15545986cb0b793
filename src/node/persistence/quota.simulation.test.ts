/**
 * Tests the byte and key quotas from the caller's side. A rejected write gets a typed error and
 * changes nothing, and writes resume once space is freed.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { EngineError } from "../../errors.ts";
import type { Engine } from "../../engine/engine.ts";
import { createTestCluster, type TestCluster } from "../../testing/test-cluster.ts";
import { LocalCluster } from "../test/local-cluster.ts";

const MIB = 1 << 20;
const VALUE = "v".repeat(20_000);

/** Puts keys of about 20 kB until one is rejected. Returns the number written and the error. */
async function fill(
  engine: Engine,
  prefix: string,
  maxWrites = 2_000,
): Promise<{ accepted: number; rejection: EngineError<"NO_SPACE"> }> {
  for (let accepted = 0; accepted < maxWrites; accepted++) {
    try {
      await engine.put(`${prefix}${accepted}`, VALUE);
    } catch (error) {
      assert.ok(EngineError.is(error, "NO_SPACE"), String(error));
      return { accepted, rejection: error };
    }
  }
  return assert.fail("no write was rejected");
}

async function until(cluster: TestCluster, condition: () => boolean): Promise<void> {
  for (let i = 0; i < 200 && !condition(); i++) await cluster.clock.advance(50);
  assert.ok(condition());
}

for (const via of ["the leader", "a follower"] as const) {
  test(`growth above the quota is rejected through ${via} until space is freed, while other calls continue`, async () => {
    const cluster = await createTestCluster({ seed: 7, engine: { limits: { maxDataBytes: 2 * MIB } } });
    const leader = await cluster.leader();
    const engine = via === "the leader" ? leader : cluster.engines.find((member) => member !== leader)!;
    await engine.put("kept", "1", { ttlMs: 3_600_000 });
    const { accepted, rejection } = await fill(engine, "k/");
    assert.equal(rejection.details.resource, "quota");
    assert.equal(rejection.details.max, 2 * MIB);
    assert.ok(rejection.details.used <= 2 * MIB && rejection.details.used > 1.9 * MIB, `${rejection.details.used} bytes`);
    assert.equal(rejection.mayHaveApplied, false);
    assert.equal(await engine.get(`k/${accepted}`), undefined, "nothing was changed");
    await until(cluster, () => engine.state.kind === "full");
    assert.ok(engine.state.kind === "full" && engine.state.error.details.resource === "quota");
    const { ready, live, reasons } = engine.health();
    assert.ok(live && ready && reasons[0]!.startsWith("full: "), reasons.join());
    assert.equal(leader.isLeader(), true);
    await assert.rejects(engine.put("k/0", "shorter"), { code: "NO_SPACE", mayHaveApplied: false });
    await assert.rejects(engine.compareAndSwap("k/0", VALUE, "other"), { code: "NO_SPACE" });

    // These calls share one event-loop tick, but each gets its own result.
    const mixed = await Promise.allSettled([
      engine.put("x", "1"),
      engine.delete("k/0"),
      engine.put("y", "1"),
      engine.get("kept"),
    ]);
    assert.deepEqual(
      mixed.map((result) => result.status),
      ["rejected", "fulfilled", "rejected", "fulfilled"],
    );
    assert.equal(await engine.get("x"), undefined);
    assert.equal(await engine.get("k/0"), undefined);

    // A delete alone frees nothing because history retains the data, so history is compacted early.
    assert.equal((await engine.delete({ prefix: "k/" })).deleted, accepted - 1);
    await until(cluster, () => engine.state.kind === "ready" && leader.state.kind === "ready");
    const refill = await fill(engine, "again/");
    assert.ok(refill.accepted >= accepted - 2, `${refill.accepted} of ${accepted} fit again`);
    await cluster.close();
  });
}

test("once a large write is rejected, smaller ones are too, until the large one would fit", async () => {
  const cluster = await createTestCluster({ nodes: 1, seed: 11, engine: { limits: { maxDataBytes: 2 * MIB } } });
  const engine = cluster.engine("n1");
  const large = "v".repeat(300_000);
  for (let i = 0; i < 6; i++) await engine.put(`k${i}`, large);
  await assert.rejects(engine.put("k6", large), { code: "NO_SPACE" });
  assert.equal(engine.state.kind, "full", "the state changes before the caller gets the error");
  await cluster.clock.advance(2_000);
  assert.equal(engine.state.kind, "full");
  assert.deepEqual((await engine.maintenance.status()).alarms, ["NOSPACE"]);
  await assert.rejects(engine.put("small", "1"), { code: "NO_SPACE" });

  await engine.delete("k0");
  await until(cluster, () => engine.state.kind === "ready");
  await engine.put("k6", large);
  await cluster.close();
});

test("a follower that rejected a large write accepts it after a delete, before the leader compacts history", async () => {
  const cluster = await createTestCluster({ seed: 13, engine: { limits: { maxDataBytes: 2 * MIB } } });
  const leader = await cluster.leader();
  const follower = cluster.engines.find((engine) => engine !== leader)!;
  const large = "v".repeat(420_000);
  for (let i = 0; i < 4; i++) await follower.put(`k${i}`, large);
  await assert.rejects(follower.put("k4", large), { code: "NO_SPACE" });
  await until(cluster, () => follower.state.kind === "full");
  await follower.delete("k0");
  await until(cluster, () => follower.state.kind === "ready");
  await follower.put("k4", large);
  await cluster.close();
});

test("a nearly empty node accepts other writes after rejecting one larger than the whole quota", async () => {
  const cluster = await createTestCluster({ nodes: 1, seed: 12, engine: { limits: { maxDataBytes: MIB } } });
  const engine = cluster.engine("n1");
  await engine.put("a", "1");
  await assert.rejects(engine.put("large", "v".repeat(1_200_000)), { code: "NO_SPACE" });
  await until(cluster, () => engine.state.kind === "ready");
  await engine.put("b", "1");
  await cluster.close();
});

/** @guarantee bounded-memory */
test("history is compacted early, so a key can be overwritten indefinitely", async () => {
  const cluster = await createTestCluster({ nodes: 1, seed: 3, engine: { limits: { maxDataBytes: 2 * MIB } } });
  const engine = cluster.engine("n1");
  for (let round = 0; round < 30; round++)
    await Promise.all(Array.from({ length: 10 }, (_, i) => engine.put(`k${i}`, `${round}${VALUE}`)));
  assert.equal((await engine.get("k3"))?.version, 30);
  assert.equal(engine.state.kind, "ready");
  await cluster.close();
});

test("bounded history is compacted early, and history kept forever fills the quota", async () => {
  for (const history of [{ maxAgeMs: Number.POSITIVE_INFINITY, maxRevisions: 100_000 }, "forever"] as const) {
    const cluster = await createTestCluster({ nodes: 1, seed: 3, engine: { history, limits: { maxDataBytes: 2 * MIB } } });
    const engine = cluster.engine("n1");
    let rejected = false;
    for (let round = 0; round < 30 && !rejected; round++) {
      const results = await Promise.allSettled(Array.from({ length: 10 }, (_, i) => engine.put(`k${i}`, `${round}${VALUE}`)));
      rejected = results.some(({ status }) => status === "rejected");
    }
    assert.equal(rejected, history === "forever");
    await cluster.close();
  }
});

test("a small put that keeps a large value is rejected if that value does not fit", async () => {
  const cluster = await createTestCluster({
    nodes: 1,
    seed: 3,
    engine: { history: "forever", limits: { maxDataBytes: 4 * MIB } },
  });
  const engine = cluster.engine("n1");
  await engine.put("large", "v".repeat(MIB));
  const results = await Promise.allSettled(
    Array.from({ length: 50 }, () => engine.put("large", undefined, { ignoreValue: true })),
  );
  const rejected = results.filter(({ status }) => status === "rejected");
  assert.ok(
    rejected.length > 0 && rejected.every((result) => EngineError.is((result as PromiseRejectedResult).reason, "NO_SPACE")),
  );
  const { dataBytes } = await engine.maintenance.status();
  assert.ok(dataBytes <= 4 * MIB, `${dataBytes} bytes`);
  await cluster.close();
});

/** @guarantee bounded-memory */
test("concurrent writes do not exceed the quota", async () => {
  const cluster = await createTestCluster({ seed: 5, engine: { limits: { maxDataBytes: 2 * MIB } } });
  const leader = await cluster.leader();
  const results = await Promise.allSettled(
    cluster.engines.flatMap((engine, at) => Array.from({ length: 150 }, (_, i) => engine.put(`${at}/${i}`, VALUE))),
  );
  const accepted = results.filter(({ status }) => status === "fulfilled").length;
  for (const result of results) {
    if (result.status === "rejected") assert.ok(EngineError.is(result.reason, "NO_SPACE") && !result.reason.mayHaveApplied);
  }
  const { kvs } = await leader.range({ all: true });
  assert.equal(kvs.length, accepted, "the store has exactly the acknowledged keys");
  const bytes = kvs.reduce((sum, { key, value }) => sum + key.length + value.length + 80, 0);
  assert.ok(bytes <= 2 * MIB, `${bytes} bytes`);
  assert.ok(bytes > 0.5 * MIB);
  await cluster.close();
});

/** @guarantee bounded-memory */
test("new keys are rejected above maxKeys, and accepted again once there are fewer", async () => {
  const cluster = await createTestCluster({ seed: 9, engine: { limits: { maxKeys: 100 } } });
  const leader = await cluster.leader();
  const results: PromiseSettledResult<unknown>[] = [];
  for (let i = 0; i < 120; i++) results.push(...(await Promise.allSettled([leader.put(`k${i}`, "1")])));
  const rejected = results.filter((result) => result.status === "rejected");
  assert.ok(rejected.length >= 20 && rejected.length <= 21, `${rejected.length} rejected`);
  const first = rejected[0] as PromiseRejectedResult;
  assert.ok(
    EngineError.is(first.reason, "NO_SPACE") && first.reason.details.resource === "keys" && first.reason.details.max === 100,
  );
  await leader.delete({ prefix: "k1" });
  await until(cluster, () => leader.state.kind === "ready");
  await leader.put("new", "1");
  await cluster.close();
});

/** @guarantee bounded-memory */
test("a leader enforces its own smaller quota on writes forwarded by a follower with a larger one", async () => {
  const cluster = await LocalCluster.create(["n1", "n2", "n3"]);
  try {
    const sizes: Record<string, number> = { n1: 2 * MIB, n2: 64 * MIB, n3: 64 * MIB };
    await Promise.all(Object.entries(sizes).map(([name, maxDataBytes]) => cluster.open(name, { limits: { maxDataBytes } })));
    const small = cluster.engines.get("n1")!;
    while (!(await cluster.leader()).isLeader());
    const first = await cluster.leader();
    if (first === small) {
      const { rejection } = await fill(cluster.engines.get("n2")!, "k/");
      assert.equal(rejection.details.max, 2 * MIB);
      assert.equal(rejection.mayHaveApplied, false);
      const mixed = await Promise.allSettled([
        cluster.engines.get("n3")!.put("x", "1"),
        cluster.engines.get("n3")!.delete("k/1"),
      ]);
      assert.deepEqual(
        mixed.map((result) => result.status),
        ["rejected", "fulfilled"],
      );
    } else {
      // A follower checks its own callers' writes.
      const { rejection } = await fill(small, "k/");
      assert.equal(rejection.details.max, 2 * MIB);
      await first.put("more", VALUE);
    }
  } finally {
    await cluster.destroy();
  }
});
