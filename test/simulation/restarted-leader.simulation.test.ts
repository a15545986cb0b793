/** Tests a follower that still holds part of a snapshot from a leader that has since restarted. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { FRAME_SNAPSHOT_BEGIN, FRAME_SNAPSHOT_CHUNK } from "../../src/node/frames/peer-frames.ts";
import type { FaultyNode } from "../../src/testing/test/faulty-cluster.ts";
import { ObservedCluster } from "./observed-cluster.ts";

/** No frame has this type, so the receiver ignores it. */
const FRAME_UNKNOWN = 255;

/**
 *   1. The follower gets the metadata of a snapshot, but none of its chunks.
 *   2. The leader restarts, leads again, and applies more writes.
 *   3. The follower gets the chunks of a second snapshot, but not its metadata.
 */
/** @guarantee identical-members */
test("a follower does not take the chunks of a restarted leader's snapshot for those of its previous one", async () => {
  const cluster = new ObservedCluster({
    seed: 1,
    nodes: 3,
    segmentBytes: 4 << 10,
    priorities: [100, 0, 0],
    node: { minSnapshotLogBytes: 4 << 10 },
  });
  const { scheduler, network } = cluster;
  const [leader, follower] = [cluster.node("n1"), cluster.node("n3")];
  const waitUntil = async (description: string, condition: () => boolean): Promise<void> => {
    const deadline = scheduler.now + 60_000;
    while (!condition()) await scheduler.advance(20).then(() => assert.ok(scheduler.now < deadline, description));
  };
  const revisionOf = (node: FaultyNode): number => cluster.inspect(node)!.machine!.revision;
  const write = async (): Promise<void> => {
    leader.process!.deliver(() => void leader.engine!.put("key", "x".repeat(1_000)));
    await scheduler.advance(20);
  };
  for (const node of cluster.nodes) cluster.start(node);
  await waitUntil("n1 leads", () => leader.engine?.isLeader() === true && follower.engine?.state.kind === "ready");
  network.partition(["n1", "n2", "n3"], [["n1", "n2"], ["n3"]]);
  while (cluster.inspect(leader)!.raft!.firstIndex <= cluster.inspect(follower)!.raft!.lastIndex + 1) await write();

  let lostType: number | undefined = FRAME_SNAPSHOT_CHUNK;
  let deliveredChunks = 0;
  const { observe } = network;
  network.observe = (from, to, lane, frame) => {
    observe?.(from, to, lane, frame);
    const isFromOther = lane === "snapshot" && from.memberId !== leader.memberId;
    if (frame[0] === lostType || isFromOther) frame[0] = FRAME_UNKNOWN;
    if (frame[0] === FRAME_SNAPSHOT_CHUNK) deliveredChunks++;
  };
  network.heal();
  await waitUntil("n3 expects a snapshot", () => cluster.inspect(follower)!.raft!.pendingSnapshot !== undefined);
  await write();
  cluster.kill(leader);
  await scheduler.advance(100);

  lostType = FRAME_SNAPSHOT_BEGIN;
  cluster.start(leader);
  await waitUntil("n1 sends another snapshot", () => deliveredChunks > 0);
  await scheduler.advance(500);
  assert.equal(revisionOf(follower), 1, "n3 has installed nothing");

  lostType = undefined;
  await waitUntil("n3 has caught up", () => revisionOf(follower) === revisionOf(leader));
});
