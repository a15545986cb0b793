import assert from "node:assert/strict";
import { test } from "node:test";
import { HEALTHY_DISK } from "../../testing/simulated/sim-disk.ts";
import { HEALTHY_LINK } from "../../testing/simulated/sim-network.ts";
import { decodeRaftMessage } from "../../transport/message-codec.ts";
import { FaultyCluster, type FaultyNode } from "../../testing/test/faulty-cluster.ts";

const STALL_MS = 10_000;

test("a follower does not acknowledge entries that a newer leader replaced while they waited for the disk", async () => {
  const cluster = new FaultyCluster({ seed: 1, nodes: 5 });
  const { nodes, network, scheduler } = cluster;
  const raftOf = (node: FaultyNode) => cluster.inspect(node)!.raft!;
  for (const node of nodes) cluster.start(node);
  await scheduler.advance(10_000);
  const deposed = nodes.find((node) => raftOf(node).role === "leader")!;
  const [follower, ...others] = nodes.filter((node) => node !== deposed) as [FaultyNode, ...FaultyNode[]];
  const { term, lastIndex } = raftOf(deposed);
  const index = lastIndex + 1;
  const acknowledgedTerms = new Set<number>();
  network.observe = ({ name, memberId }, to, _lane, frame) => {
    const message = decodeRaftMessage(frame, { from: memberId, to });
    if (name === follower.name && message?.kind === "AppendEntriesReply" && message.success && message.index >= index)
      acknowledgedTerms.add(message.term);
  };

  // 1. The leader's entry reaches only the follower, whose disk stalls.
  for (const { name } of others) {
    network.setLinkFaults(deposed.name, name, { ...HEALTHY_LINK, cut: true });
    network.setLinkFaults(name, deposed.name, { ...HEALTHY_LINK, cut: true });
  }
  follower.disk.speed = { minMs: STALL_MS, maxMs: STALL_MS };
  deposed.engine!.put("a", "1").catch(() => {});
  await scheduler.advance(100);
  assert.equal(raftOf(follower).termAt(index), term);

  // 2. The others elect a leader, which replaces that entry.
  await scheduler.advance(STALL_MS / 2);
  const newTerm = raftOf(follower).termAt(index)!;
  assert.deepEqual([newTerm > term, acknowledgedTerms.size], [true, 0]);

  // 3. The write completes, and releases the acknowledgments that waited for it.
  follower.disk.speed = HEALTHY_DISK;
  await scheduler.advance(STALL_MS);
  assert.deepEqual([...acknowledgedTerms], [newTerm]);
});
