/**
 * Tests clusters with full or slow disks: which writes are rejected, which continue, who leads, and
 * that all writes resume without a restart once space is freed.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Engine } from "../../engine/engine.ts";
import { EngineError } from "../../errors.ts";
import { createTestCluster, type TestCluster } from "../../testing/test-cluster.ts";

const VALUE = "v".repeat(5_000);

async function until(cluster: TestCluster, description: string, condition: () => boolean): Promise<void> {
  for (let i = 0; i < 400 && !condition(); i++) await cluster.clock.advance(50);
  assert.ok(condition(), description);
}

async function fillDisk(engine: Engine, maxWrites = 500): Promise<EngineError<"NO_SPACE">> {
  for (let i = 0; i < maxWrites; i++) {
    try {
      await engine.put(`k${i % 10}`, VALUE);
    } catch (error) {
      assert.ok(EngineError.is(error, "NO_SPACE"), String(error));
      return error;
    }
  }
  return assert.fail("the disk did not fill up");
}

test("a single node on a full disk rejects only growth, and needs no restart once space is freed", async () => {
  const cluster = await createTestCluster({ nodes: 1, seed: 2 });
  const engine = cluster.engine("n1");
  await engine.put("kept", "1");
  await engine.put("leased", "1", { ttlMs: 60_000 });
  await cluster.clock.advance(2_000);
  cluster.disk("n1", "full");
  const error = await fillDisk(engine);
  assert.equal(error.details.resource, "disk");
  assert.equal(error.mayHaveApplied, false);
  assert.ok(error.details.used > 0);
  assert.ok(engine.state.kind === "full" && engine.state.error.details.resource === "disk");
  assert.ok(engine.health().live && engine.health().ready && engine.isLeader());
  for (let i = 0; i < 5; i++) await engine.delete(`k${i}`);
  assert.equal((await engine.get("kept"))?.text(), "1");
  await assert.rejects(engine.put("x", "1"), { code: "NO_SPACE" });
  await cluster.clock.advance(10_000);
  assert.equal(engine.state.kind, "full", "there is no space yet");
  cluster.disk("n1", "ok");
  await until(cluster, "the node is ready again", () => engine.state.kind === "ready");
  await engine.put("x", "1");
  await cluster.clock.advance(2_000);
  cluster.disk("n1", "full");
  await cluster.crash("n1");
  const restarted = await cluster.restart("n1");
  assert.equal((await restarted.get("x"))?.text(), "1");
  assert.equal(await restarted.get("k0"), undefined);
  await restarted.delete("x");
  await cluster.close();
});

for (const isCompacted of [false, true]) {
  const description = isCompacted ? "and compacted, with history kept forever" : "with the default history retention";
  /** @guarantee slow-or-full-disks */
  test(`a disk filled with a node's own data regains space after everything is deleted ${description}`, async () => {
    const cluster = await createTestCluster({ nodes: 1, seed: 21, engine: isCompacted ? { history: "forever" } : {} });
    const engine = cluster.engine("n1");
    await engine.put("other", "1");
    await cluster.clock.advance(2_000);
    for (let i = 0; i < 300; i++) await engine.put(`k${i}`, VALUE);
    await cluster.clock.advance(2_000);
    cluster.disk("n1", "full");
    for (let round = 0; round < 3; round++) {
      await fillDisk(engine, 5_000);
      const { revision } = await engine.delete({ prefix: "k" });
      if (isCompacted) await engine.maintenance.compact(revision);
      await until(cluster, `round ${round}: space is available`, () => engine.state.kind === "ready");
      for (let i = 0; i < 20; i++) await engine.put(`k${i}`, VALUE);
    }
    await cluster.crash("n1");
    const restarted = await cluster.restart("n1");
    assert.equal((await restarted.get("other"))?.text(), "1");
    assert.equal((await restarted.range({ prefix: "k" })).kvs.length, 20);
    await cluster.close();
  });
}

/** @guarantee slow-or-full-disks */
test("a node on a full disk keeps history that is only a small part of its files", async () => {
  const cluster = await createTestCluster({ nodes: 1, seed: 23 });
  const engine = cluster.engine("n1");
  for (let i = 0; i < 100; i++) await engine.put(`k${i}`, VALUE);
  await cluster.clock.advance(2_000);
  cluster.disk("n1", "full");
  for (let i = 100; i < 5_000 && engine.state.kind !== "full"; i++) await engine.put(`k${i}`, VALUE).catch(() => {});
  assert.equal(engine.state.kind, "full");
  await engine.delete("k0");
  const before = await engine.maintenance.status();
  await cluster.clock.advance(200_000);
  const after = await engine.maintenance.status();
  assert.equal(after.compactRevision, before.compactRevision);
  assert.equal(engine.state.kind, "full");
  assert.ok(after.appliedIndex - before.appliedIndex <= 2, `${after.appliedIndex - before.appliedIndex} entries`);
  await cluster.close();
});

for (const full of ["the leader", "a follower", "every member"] as const) {
  test(`deleting everything frees space on the full disk of ${full}`, async () => {
    // With this seed, a follower once lagged by more than its reserve could absorb.
    const cluster = await createTestCluster({ seed: 29 });
    const leader = await cluster.leader();
    const follower = cluster.engines.find((member) => member !== leader)!;
    for (let i = 0; i < 200; i++) await leader.put(`k${i}`, VALUE);
    await cluster.clock.advance(3_000);
    const affected = { "the leader": [leader], "a follower": [follower], "every member": cluster.engines }[full];
    for (const { name } of affected) cluster.disk(name, "full");
    await Promise.all(affected.map((engine) => (full === "a follower" ? engine.put("k", VALUE) : fillDisk(engine, 5_000))));
    for (let i = 0; i < 50 && affected.some((member) => member.state.kind !== "full"); i++) {
      await (await cluster.leader()).put(`k${i}`, VALUE).catch(() => {});
      await cluster.clock.advance(10);
    }
    await until(cluster, "the affected members report a full disk", () =>
      affected.every((member) => member.state.kind === "full"),
    );
    await (await cluster.leader()).delete({ prefix: "k" });
    await until(cluster, "space is available", () => cluster.engines.every((member) => member.state.kind === "ready"));
    for (const engine of cluster.engines) await engine.put(`after ${engine.name}`, VALUE);
    assert.equal((await follower.range({ all: true })).kvs.length, 3);
    await cluster.close();
  });
}

/** @guarantee slow-or-full-disks */
test("a node that exhausts its reserve stays full across restarts, and continues once there is space", async () => {
  const cluster = await createTestCluster({ nodes: 1, seed: 4 });
  let engine = cluster.engine("n1");
  await cluster.clock.advance(2_000);
  cluster.disk("n1", "full");
  await fillDisk(engine);
  let deletions = 0;
  const deleteForever = async (): Promise<void> => {
    for (; deletions < 2_000; deletions++) await engine.delete(`nothing${deletions}`);
  };
  await assert.rejects(deleteForever(), { code: "TIMEOUT", mayHaveApplied: true });
  assert.ok(deletions > 20, `${deletions} deletions fit`);
  for (let restart = 0; restart < 3; restart++) {
    await cluster.crash("n1");
    engine = await cluster.restart("n1");
    await cluster.clock.advance(5_000);
    assert.equal(engine.state.kind, "full");
    assert.equal(engine.health().ready, false);
  }
  cluster.disk("n1", "ok");
  await until(cluster, "the node is ready again", () => engine.state.kind === "ready");
  assert.equal((await engine.range({ prefix: "k" })).kvs.length, 10);
  await engine.put("x", "1");
  await cluster.close();
});

/** @guarantee slow-or-full-disks */
test("a leader with a full disk transfers leadership to a member with space, and its own callers get an error", async () => {
  const cluster = await createTestCluster({ seed: 11 });
  const before = await cluster.leader();
  await before.put("a", "1");
  await cluster.clock.advance(3_000);
  cluster.disk(before.name, "full");
  await fillDisk(before);
  await until(cluster, "another member leads", () => cluster.engines.some((member) => member !== before && member.isLeader()));
  const after = await cluster.leader();
  assert.notEqual(after, before);
  for (let i = 0; i < 100; i++) await after.put(`new${i}`, VALUE);
  assert.equal(before.state.kind, "full");
  await assert.rejects(before.put("x", "1"), { code: "NO_SPACE", mayHaveApplied: false });
  assert.equal(
    (await before.get("a", { consistency: "eventual" }))?.text(),
    "1",
    "the member with the full disk still serves eventual reads",
  );
  cluster.disk(before.name, "ok");
  await cluster.settle();
  assert.equal((await before.get("new99"))?.text(), VALUE);
  await cluster.close();
});

/** @guarantee slow-or-full-disks */
test("deletes and votes continue when all members' disks are full", async () => {
  const cluster = await createTestCluster({ seed: 13 });
  const first = await cluster.leader();
  for (let i = 0; i < 20; i++) await first.put(`k${i}`, VALUE);
  await cluster.clock.advance(3_000);
  for (const { name } of cluster.engines) cluster.disk(name, "full");
  const writers = cluster.engines.map((engine) => fillDisk(engine));
  for (const error of await Promise.all(writers)) assert.equal(error.details.resource, "disk");
  await until(cluster, "all members report a full disk or no quorum", () =>
    cluster.engines.every((member) => member.state.kind === "full" || member.state.kind === "noQuorum"),
  );
  for (let i = 0; i < 5; i++) await cluster.engines[i % 3]!.delete(`k${i}`);
  const leader = await cluster.leader();
  cluster.pause(leader.name);
  await until(cluster, "a vote can still be persisted", () =>
    cluster.engines.some((member) => member !== leader && member.isLeader()),
  );
  cluster.resume(leader.name);
  await cluster.clock.advance(5_000);
  await cluster.engines[0]!.delete("k7");
  for (const { name } of cluster.engines) cluster.disk(name, "ok");
  await cluster.settle();
  await cluster.engines[1]!.put("after", "1");
  assert.equal((await cluster.engines[2]!.range({ prefix: "k" })).kvs.length, 14);
  await cluster.close();
});

/**
 * @guarantee slow-or-full-disks
 *
 * A slow or full disk does not stop the other members.
 *
 * A sync that takes seconds delays the calls that depend on it, but not heartbeats, and is logged as a warning.
 * If the leader's disk is full, or a write to it takes an election timeout and eight times as long as another
 * voter took to acknowledge it, the leader transfers leadership to the voter with the most up-to-date log. If
 * all disks are equally slow, leadership stays where it is, and an election waits for the votes to be synced.
 *
 * If another program holds a file, as virus scanners do on Windows, the member retries for a minute before it
 * fails. Appends continue meanwhile, unless the file is the segment that the log has just created. With `thread:
 * "inline"`, it blocks for up to 3 s instead.
 *
 * A member whose disk is full enters the `full` state and rejects writes that grow the data. Votes, deletes,
 * compaction and leases continue in a spare log segment. The member detects when space is available again and
 * leaves the state automatically. If its own data filled the disk, it also reclaims space as clients delete
 * keys. If the spare segment is exhausted first, the member's writes wait until there is space. Opening needs no
 * space and uses none of the spare, so a member opens in the `full` state however often it restarts and however
 * far it lags, and catches up by itself once there is space. A record store batch or new store that does not fit
 * on the disk is abandoned, and the log continues.
 *
 * The whole cluster is `full` if there is no quorum of members with free space, either because a majority of the
 * disks is full, or because one disk is full and another member is down or waiting for a snapshot. Writes that
 * grow the data are then rejected immediately with NO_SPACE, while deletes, compaction and leases continue.
 *
 * A member whose own disk is stalled still learns which entries are committed and responds to its clients:
 * immediately for reads, and within a heartbeat interval for writes.
 *
 * Exceptions:
 *
 * - A single-member cluster syncs writes of up to 32 KiB inline on the member's thread as long as syncs average
 *   under 1 ms. If such a sync stalls, only reads of a single key's current value are served: the engine's own
 *   `get()`, etcd's Range, and probes such as `/readyz`. Even these wait if their thread has opened a watch in
 *   the meantime. All other calls wait for that sync or until they fail with TIMEOUT, including `get()` with
 *   `revision` or `maxStalenessMs`, `engine.as()`, `connect()`, `/kv` and metrics. If the sync took more than
 *   250 ms, all syncs move to the disk thread for a minute, during which the guarantee above holds again.
 * - Lease renewals also wait for an inline sync, so the member does not sync inline while any lease is within
 *   five seconds of expiring. A longer stall can expire a lease even though its holder kept renewing it.
 * - Clients of a member with a stalled disk also have to wait for the disk if another member has taken over
 *   leadership from it and 1 MiB has been written since.
 * - A sync that reports ENOSPC, as on NFS, can still fail the member once the spare is used up. Opening with a
 *   higher election timeout than before must record it, and rejects with NO_SPACE if the spare is used up.
 * - Operations that are never rejected eventually exhaust the spare segment. For example, each renewal of a
 *   kept-alive lease writes half a kilobyte. The spare is 8 to 64 MiB, depending on the load, and 2 to 8 MiB
 *   while the directory stores less than 1 MiB.
 * - On a copy-on-write file system, even a write to a preallocated file may need new space, which makes the
 *   spare segment less effective. Opening then needs the spare's space too.
 */
test("if a majority's disks are full but the leader's is not, growth is rejected immediately while deletes and leases continue", async () => {
  const cluster = await createTestCluster({ seed: 31 });
  const leader = await cluster.leader();
  const followers = cluster.engines.filter((engine) => engine !== leader);
  for (let i = 0; i < 20; i++) await leader.put(`k${i}`, VALUE);
  const lease = await leader.lease({ ttlMs: 5_000 });
  await cluster.clock.advance(3_000);
  for (const { name } of followers) cluster.disk(name, "full");
  const error = await fillDisk(leader);
  assert.ok(error.details.resource === "disk" && !error.mayHaveApplied && error.details.used > 0);
  // Every member's callers get the error, even if that member's own disk has space.
  for (const engine of cluster.engines) {
    await until(cluster, `${engine.name} reports a full disk`, () => engine.state.kind === "full");
    await assert.rejects(engine.put("x", "1"), { code: "NO_SPACE", mayHaveApplied: false });
  }
  for (let i = 0; i < 20; i++) await leader.delete(`k${i}`);
  await cluster.clock.advance(10_000);
  assert.ok(lease.remainingMs() > 0, "the lease was renewed throughout");
  const shortLease = await leader.lease({ ttlMs: 60_000 });
  await shortLease.revoke();
  assert.ok(leader.isLeader(), "the leader does not transfer leadership, because no other member has more space");
  for (const { name } of followers) cluster.disk(name, "ok");
  await cluster.settle();
  for (const engine of cluster.engines) await engine.put(`after ${engine.name}`, VALUE);
  await cluster.close();
});

/** @guarantee slow-or-full-disks */
test("if one follower's disk is full and the other is down, growth is rejected until the latter returns", async () => {
  const cluster = await createTestCluster({ seed: 37 });
  const leader = await cluster.leader();
  const [full, down] = cluster.engines.filter((engine) => engine !== leader) as [Engine, Engine];
  await leader.put("a", VALUE);
  await cluster.clock.advance(3_000);
  cluster.disk(full.name, "full");
  for (let i = 0; full.state.kind !== "full"; i++) await leader.put(`k${i % 10}`, VALUE);
  await leader.put("b", "two members have room");
  await cluster.crash(down.name);
  await until(cluster, "the leader reports a full disk", () => leader.state.kind === "full");
  await assert.rejects(leader.put("c", VALUE), { code: "NO_SPACE", mayHaveApplied: false });
  await leader.delete("a");
  await cluster.restart(down.name);
  await until(cluster, "space is available", () => leader.state.kind === "ready");
  await leader.put("c", VALUE);
  await cluster.close();
});

/** @guarantee slow-or-full-disks */
test("a follower with a full disk uses at most half its reserve for growth, and catches up once it has space", async () => {
  const cluster = await createTestCluster({ seed: 17 });
  const leader = await cluster.leader();
  const follower = cluster.engines.find((member) => member !== leader)!;
  await cluster.clock.advance(3_000);
  cluster.disk(follower.name, "full");
  for (let i = 0; i < 200; i++) await leader.put(`k${i}`, VALUE);
  await until(cluster, "the follower reports a full disk", () => follower.state.kind === "full");
  await cluster.clock.advance(20_000);
  assert.equal(follower.state.kind, "full", "the follower has not failed");
  assert.equal(leader.isLeader(), true);
  cluster.disk(follower.name, "ok");
  await cluster.settle();
  assert.equal((await follower.get("k199", { consistency: "eventual" }))?.text(), VALUE);
  await cluster.close();
});

/** @guarantee slow-or-full-disks */
test("a leader whose disk stalls for an election timeout transfers leadership without a campaign", async () => {
  const cluster = await createTestCluster({ seed: 19, engine: { electionTimeoutMs: 100, heartbeatMs: 10 } });
  const before = await cluster.leader();
  await before.put("a", "1");
  const { term } = before.leader()!;
  cluster.disk(before.name, "slow"); // Each write takes 50 to 200 ms.
  const hasNewLeader = (): boolean => cluster.engines.some((member) => member !== before && member.isLeader());
  for (let i = 0; i < 100 && !hasNewLeader(); i++) {
    await before.put("b", "1");
    await cluster.clock.advance(10);
  }
  assert.ok(hasNewLeader(), "another member leads");
  const after = await cluster.leader();
  assert.equal(after.leader()!.term, term + 1, "leadership was transferred, with no other election");
  await after.put("c", "1");
  assert.equal((await before.get("b"))?.text(), "1");
  cluster.disk(before.name, "ok");
  await cluster.settle();
  await cluster.close();
});
