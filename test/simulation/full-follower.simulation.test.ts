/**
 * Tests a follower that needs a snapshot but has no space for it. The leader must retry
 * occasionally rather than on every heartbeat, and the follower must get the snapshot once it has
 * space.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { ObservedCluster } from "./observed-cluster.ts";
import type { SimNode } from "../../src/testing/simulated/sim-cluster.ts";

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
    // oxlint-disable-next-line no-await-in-loop -- virtual time advances in steps
    while (!condition()) await scheduler.advance(20).then(() => assert.ok(scheduler.now < deadline, description));
  };
  const leader = (): SimNode => nodes.find(({ engine }) => engine?.isLeader() === true)!;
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
    // oxlint-disable-next-line no-await-in-loop -- intentionally sequential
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
