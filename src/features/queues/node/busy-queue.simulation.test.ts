/** A busy queue supersedes records without changing the revision. Nothing may keep them in memory or on disk without a limit. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { seeds } from "../../../../test/support/depth.ts";
import type { Engine } from "../../../engine/engine.ts";
import { HEALTHY_LINK } from "../../../testing/simulated/sim-network.ts";
import { createTestCluster } from "../../../testing/test-cluster.ts";
import { FaultyCluster, type FaultyNode } from "../../../testing/test/faulty-cluster.ts";

const PAYLOAD = "x".repeat(5_000);
const LARGE_PAYLOAD = PAYLOAD.repeat(10);
const LIMIT_BYTES = 200_000;

/** Three members, whose leader adds and completes jobs until the test ends. */
async function startBusyCluster(store: "segments" | "memory"): Promise<{
  cluster: FaultyCluster;
  leader: FaultyNode;
  follower: FaultyNode;
  peak(node: FaultyNode, jobs: number): Promise<number>;
}> {
  const limits = {
    minPinnedHistoryBytes: LIMIT_BYTES,
    maxDataBytes: 10 * LIMIT_BYTES,
    minSnapshotLogBytes: LIMIT_BYTES,
    maxStoreLagBytes: LIMIT_BYTES,
    maxLogMemoryBytes: LIMIT_BYTES,
  };
  const cluster = new FaultyCluster({ seed: 3, nodes: 3, segmentBytes: 64 << 10, node: { ...limits, store } });
  for (const node of cluster.nodes) cluster.start(node);
  await cluster.scheduler.advance(5_000);
  const leader = cluster.nodes.find(({ engine }) => engine?.isLeader())!;
  let completed = 0;
  const produce = async (engine: Engine): Promise<void> => {
    const queue = engine.queue("q", { keepCompleted: { maxCount: 0 } });
    queue.work({ concurrency: 10, onError: () => {} }, () => void completed++);
    for (;;) {
      await queue.add(LARGE_PAYLOAD).catch(() => {});
      await new Promise<void>((resolve) => leader.process!.applicationClock.setTimer(50, resolve));
    }
  };
  leader.process!.deliver(() => void produce(leader.engine!));
  const peak = async (node: FaultyNode, jobs: number): Promise<number> => {
    let bytes = 0;
    for (
      const [end, deadline] = [completed + jobs, cluster.scheduler.now + 600_000];
      completed < end;
      await cluster.scheduler.advance(20)
    ) {
      assert.ok(cluster.scheduler.now < deadline, "the queue makes progress");
      bytes = Math.max(bytes, cluster.inspect(node)?.machine?.retainedBytes ?? 0);
    }
    return bytes;
  };
  return { cluster, leader, follower: cluster.nodes.find((node) => node !== leader)!, peak };
}

for (const store of ["segments", "memory"] as const) {
  test(`a slow disk limits the superseded jobs in memory, with the store ${store}`, async () => {
    const { follower, peak } = await startBusyCluster(store);
    follower.disk.speed = { minMs: 500, maxMs: 1_000 };
    const bytes = await peak(follower, 160);
    assert.ok(bytes < 10 * LIMIT_BYTES, `${bytes} bytes were retained`);
  });
}

test("a snapshot download that is not read is aborted before it pins many jobs", async () => {
  const { leader, peak } = await startBusyCluster("segments");
  leader.process!.deliver(
    () => void leader.engine!.queue("parked").addBulk(Array.from({ length: 100 }, () => ({ data: PAYLOAD }))),
  );
  await peak(leader, 10);
  leader.process!.deliver(() => void leader.engine!.maintenance.snapshot()[Symbol.asyncIterator]().next());
  const bytes = await peak(leader, 160);
  assert.ok(bytes > 3 * LIMIT_BYTES && bytes < 15 * LIMIT_BYTES, `${bytes} bytes were retained`);
});

test("a slow snapshot transfer is restarted before it pins many jobs", async () => {
  const { cluster, leader, follower, peak } = await startBusyCluster("segments");
  leader.process!.deliver(
    () => void leader.engine!.queue("parked").addBulk(Array.from({ length: 100 }, () => ({ data: PAYLOAD }))),
  );
  cluster.crash(follower);
  await peak(leader, 60);
  cluster.network.setFaults((_from, to) => (to === follower.name ? { ...HEALTHY_LINK, bytesPerMs: 50 } : HEALTHY_LINK));
  cluster.start(follower);
  const bytes = await peak(leader, 160);
  assert.ok(bytes > 3 * LIMIT_BYTES && bytes < 15 * LIMIT_BYTES, `${bytes} bytes were retained`);
});

// With seed 8, a follower's disk fills up first, and its reserve cannot hold all the deletions.
for (const [nodes, seed] of [[1, 21], ...seeds([8]).map((each) => [3, each])]) {
  test(`disks that a backlog has filled regain space once it is drained, with ${nodes} members, seed ${seed}`, async () => {
    await using cluster = await createTestCluster({ nodes, seed });
    const engine = await cluster.leader();
    const queue = engine.queue("q", { keepCompleted: { maxCount: 0 } });
    for (let i = 0; i < 300; i++) await queue.add(PAYLOAD);
    await cluster.clock.advance(2_000);
    for (let at = 1; at <= nodes!; at++) cluster.disk(`n${at}`, "full");
    for (let round = 0; round < 3; round++) {
      await assert.rejects(
        async () => {
          for (let i = 0; i < 5_000; i++) await queue.add(PAYLOAD);
        },
        { code: "NO_SPACE" },
      );
      await using _ = queue.work({ concurrency: 50 }, () => {});
      const isReady = async (): Promise<boolean> =>
        (await queue.getCounts()).waiting === 0 && cluster.engines.every(({ state }) => state.kind === "ready");
      for (let i = 0; i < 600 && !(await isReady()); i++) await cluster.clock.advance(100);
      assert.ok(
        await isReady(),
        `round ${round}: ${JSON.stringify(await queue.getCounts())} ${cluster.engines.map(({ state }) => state.kind).join()}`,
      );
      for (let i = 0; i < 20; i++) await queue.add(PAYLOAD);
    }
  });
}

for (const seed of seeds(1)) {
  /** @guarantee slow-or-full-disks */
  test(`a follower whose disk fills up long before the others catches up once the backlog is drained, seed ${seed}`, async () => {
    await using cluster = await createTestCluster({ seed });
    const engine = await cluster.leader();
    const follower = cluster.engines.find((each) => each !== engine)!;
    const queue = engine.queue("q", { keepCompleted: { maxCount: 0 } });
    for (let i = 0; i < 100; i++) await queue.add(PAYLOAD);
    await cluster.clock.advance(2_000);
    cluster.disk(follower.name, "full");
    for (let round = 0; round < 2; round++) {
      for (let i = 0; i < 300; i++) await queue.add(PAYLOAD);
      await cluster.clock.advance(5_000);
      assert.equal(follower.state.kind, "full");
      await using _ = queue.work({ concurrency: 50 }, () => {});
      await cluster.clock.advance(15_000);
      assert.equal(follower.state.kind, "ready", `round ${round}`);
      assert.equal(cluster.inspect(follower.name)!.commitIndex, cluster.inspect(engine.name)!.commitIndex);
    }
  });
}

/** Three members. Another program takes all free space on one follower's disk, again and again. */
async function startWithFillingDisk(seed: number): Promise<{
  cluster: FaultyCluster;
  follower: FaultyNode;
  advance(ms: number, work?: (leader: Engine) => unknown): Promise<void>;
  reserveBytes(): number;
}> {
  const cluster = new FaultyCluster({ seed, nodes: 3, node: { minSnapshotLogBytes: LIMIT_BYTES } });
  for (const node of cluster.nodes) cluster.start(node);
  await cluster.scheduler.advance(5_000);
  const leader = cluster.nodes.find(({ engine }) => engine?.isLeader())!;
  const follower = cluster.nodes.find((node) => node !== leader)!;
  const advance = async (ms: number, work?: (leader: Engine) => unknown): Promise<void> => {
    leader.process!.deliver(() => void work?.(leader.engine!));
    for (let elapsedMs = 0; elapsedMs < ms; elapsedMs += 20) {
      follower.disk.fileSystem.limit(0);
      await cluster.scheduler.advance(20);
    }
  };
  return { cluster, follower, advance, reserveBytes: () => follower.disk.server!.gauges.reserveBytes };
}

for (const seed of seeds(1)) {
  test(`small snapshots leave a follower some reserve on a disk that keeps filling up, seed ${seed}`, async () => {
    const { advance, reserveBytes } = await startWithFillingDisk(seed);
    await advance(20, (leader) => leader.queue("q", { keepCompleted: { maxCount: 0 } }).work({ concurrency: 10 }, () => {}));
    for (let i = 0; i < 150; i++)
      await advance(100, (leader) => leader.queue("q", { keepCompleted: { maxCount: 0 } }).add(PAYLOAD));
    await advance(15_000);
    assert.ok(reserveBytes() >= 4_096, `${reserveBytes()} bytes are left`);
  });
}

test("a follower with a full disk releases none of its reserve for a large snapshot", async () => {
  const { cluster, follower, advance, reserveBytes } = await startWithFillingDisk(1);
  for (let i = 0; i < 40; i++) await advance(100, (leader) => leader.put(`a${i}`, PAYLOAD));
  assert.equal(follower.engine!.state.kind, "full");
  const bytes = reserveBytes();
  const others = cluster.nodes.filter((node) => node !== follower).map(({ name }) => name);
  // In a partition, the follower's report of its full disk expires, so the leader may make an ordinary offer afterward.
  for (let round = 0; round < 5; round++) {
    cluster.network.partition([...others, follower.name], [others, [follower.name]]);
    if (round === 0) for (let i = 0; i < 40; i++) await advance(300, (leader) => leader.put(`b${i}`, LARGE_PAYLOAD));
    await advance(2_500 + 740 * round);
    cluster.network.heal();
    await advance(5_000);
  }
  assert.ok(reserveBytes() > bytes / 2, `${reserveBytes()} of ${bytes} bytes are left`);
});
