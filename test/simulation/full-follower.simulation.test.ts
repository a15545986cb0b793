/**
 * Tests a follower that needs a snapshot but has no space for it. The leader must retry
 * occasionally rather than on every heartbeat, and the follower must get the snapshot once it has
 * space. A follower must also open on a full disk, however far it lags.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { ObservedCluster } from "./observed-cluster.ts";
import type { FaultyNode } from "../../src/testing/test/faulty-cluster.ts";

/** @guarantee bounded-memory */
test("snapshot offers to a follower with a full disk back off, and it accepts one once there is space", async () => {
  const cluster = new ObservedCluster({
    seed: 7,
    nodes: 3,
    segmentBytes: 4 << 10,
    engine: { electionTimeoutMs: 300, heartbeatMs: 30 },
    node: { minSnapshotLogBytes: 4 << 10, maxHistoryRevisions: 60, minHistoryRevisions: 10 },
  });
  const { scheduler, network, nodes } = cluster;
  const waitUntil = async (description: string, condition: () => boolean): Promise<void> => {
    const deadline = scheduler.now + 60_000;
    while (!condition()) await scheduler.advance(20).then(() => assert.ok(scheduler.now < deadline, description));
  };
  const leader = (): FaultyNode => nodes.find(({ engine }) => engine?.isLeader() === true)!;
  for (const node of nodes) cluster.start(node);
  await waitUntil("all members are ready", () => nodes.every(({ engine }) => engine?.state.kind === "ready"));
  const follower = nodes.find((node) => node !== leader())!;
  const names = nodes.map(({ name }) => name);
  network.partition(names, [names.filter((name) => name !== follower.name), [follower.name]]);
  const needsSnapshot = (): boolean =>
    cluster.inspect(leader())!.raft!.firstIndex > cluster.inspect(follower)!.raft!.lastIndex + 1;
  for (let round = 0; !needsSnapshot(); round++) {
    const { process, engine } = leader();
    process!.deliver(() => {
      for (let i = 0; i < 10; i++) engine!.put(`k${i}`, `${round} ${"x".repeat(200)}`).catch(() => {});
    });
    await scheduler.advance(50);
  }
  follower.disk.fileSystem.limit(0);
  network.heal();
  await scheduler.advance(10_000);
  let frames = 0;
  const { observe } = network;
  network.observe = (from, to, lane, frame) => {
    if (lane === "snapshot" && to === follower.memberId) frames++;
    observe?.(from, to, lane, frame);
  };
  await scheduler.advance(20_000);
  assert.ok(frames < 60, `${frames} snapshot frames in 20 seconds (600 heartbeats)`);
  follower.disk.fileSystem.clearFaults();
  await waitUntil("the follower has caught up", () => follower.engine!.state.kind === "ready" && !needsSnapshot());
});

const LAGS = {
  "large writes": { writes: 150, valueBytes: 4_000, minSnapshotLogBytes: 64 << 20 },
  "deletes that exceed its reserve": { writes: 200, valueBytes: 0, minSnapshotLogBytes: 64 << 20 },
  "a snapshot": { writes: 150, valueBytes: 4_000, minSnapshotLogBytes: 4 << 10 },
};

for (const [lag, { writes, valueBytes, minSnapshotLogBytes }] of Object.entries(LAGS)) {
  /** @guarantee slow-or-full-disks */
  test(`a follower that lags by ${lag} opens on a full disk any number of times, and catches up once there is space`, async () => {
    for (const [seed, freeBytes] of [0, 0, 4 << 10, 100 << 10].entries()) {
      const cluster = new ObservedCluster({
        seed,
        nodes: 3,
        segmentBytes: 16 << 10,
        engine: { electionTimeoutMs: 300, heartbeatMs: 30 },
        node: { minSnapshotLogBytes },
      });
      const { scheduler, nodes } = cluster;
      const waitUntil = async (description: string, condition: () => boolean): Promise<void> => {
        for (const deadline = scheduler.now + 20_000; !condition(); await scheduler.advance(5))
          assert.ok(scheduler.now < deadline, `seed ${seed}: ${description}: ${JSON.stringify(follower?.engine?.state)}`);
      };
      const leader = (): FaultyNode | undefined => nodes.find(({ engine }) => engine?.isLeader() === true);
      let follower: FaultyNode | undefined;
      for (const node of nodes) cluster.start(node);
      await waitUntil("all members are ready", () => nodes.every(({ engine }) => engine?.state.kind === "ready"));
      await scheduler.advance(2_000);
      // Stopping the leader puts the entries that it lacks in a later term.
      const lagging = (follower = seed % 2 === 0 ? leader()! : nodes.find((node) => node !== leader())!);
      cluster.kill(lagging);
      await waitUntil("there is a leader", () => leader() !== undefined);
      let isWritten = false;
      const write = async ({ engine }: FaultyNode): Promise<void> => {
        for (let i = 0; i < writes; i++)
          await (valueBytes === 0 ? engine!.delete("k".repeat(1_000)) : engine!.put(`k${i}`, "x".repeat(valueBytes)));
        // With a smaller state, the follower could recover by itself from a snapshot.
        await engine!.put("last", "x".repeat(8_000));
        isWritten = true;
      };
      leader()!.process!.deliver(() => void write(leader()!));
      await waitUntil("the writes are done", () => isWritten);
      assert.equal(cluster.inspect(leader()!)!.raft!.firstIndex > 20, lag === "a snapshot");
      for (let restart = 0; restart < 6; restart++) {
        lagging.disk.fileSystem.limit(restart === 0 ? freeBytes : 0);
        cluster.start(lagging);
        await waitUntil(`restart ${restart}`, () => lagging.openError !== undefined || lagging.engine?.state.kind === "full");
        assert.ifError(lagging.openError);
        await scheduler.advance(1_500);
        assert.equal(lagging.engine!.state.kind, "full");
        if (restart === 5) break;
        if (restart % 2 === 0) cluster.kill(lagging);
        else cluster.crash(lagging);
      }
      lagging.disk.fileSystem.clearFaults();
      await waitUntil("the follower is ready", () => lagging.engine!.state.kind === "ready");
      assert.equal(cluster.inspect(lagging)!.machine!.revision, cluster.inspect(leader()!)!.machine!.revision);
    }
  });
}
