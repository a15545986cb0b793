import assert from "node:assert/strict";
import { test } from "node:test";
import type { LogRecord } from "../../src/client/settings.ts";
import { FRAME_SNAPSHOT_CHUNK } from "../../src/node/frames/peer-frames.ts";
import { HEALTHY_LINK } from "../../src/testing/simulated/sim-network.ts";
import { FaultyCluster } from "../../src/testing/test/faulty-cluster.ts";

const ROUND_TRIP_MS = 200;

/** Returns a cluster whose leader has compacted its log, and whose other member has not started. */
async function startLeader(log: (record: LogRecord) => void): Promise<FaultyCluster> {
  const node = { minSnapshotLogBytes: 100_000 };
  const cluster = new FaultyCluster({ seed: 1, nodes: 2, joiners: 1, segmentBytes: 64 << 10, node, engine: { log } });
  const leader = cluster.nodes[0]!;
  cluster.start(leader);
  await cluster.scheduler.advance(2_000);
  for (let i = 0; i < 30; i++) {
    leader.process!.deliver(() => void leader.engine!.put(`key${i}`, new Uint8Array(20_000)));
    await cluster.scheduler.advance(100);
  }
  return cluster;
}

test("a new member reports a damaged snapshot once, and joins when it gets an intact one", async () => {
  const errors: LogRecord[] = [];
  const cluster = await startLeader((record) => void (record.level === "error" && errors.push(record)));
  const joiner = cluster.nodes[1]!;
  cluster.network.observe = (_from, _to, _lane, frame) => {
    if (frame[0] === FRAME_SNAPSHOT_CHUNK && frame.length > 10_000) frame[5_000]! ^= 1;
  };
  cluster.start(joiner);
  await cluster.scheduler.advance(20_000);
  assert.equal(errors.length, 1);
  assert.match(`${errors[0]!.message}: ${errors[0]!.fields["reason"]}`, /^rejected the leader's snapshot.* checksum$/);
  cluster.network.observe = undefined;
  await cluster.scheduler.advance(20_000);
  assert.equal(joiner.engine?.state.kind, "ready");
});

test("a distant new member starts to receive its snapshot as soon as it hears from the leader", async () => {
  const loggedAt = new Map<string, number>();
  let cluster: FaultyCluster | undefined = undefined;
  cluster = await startLeader(({ message }) => void loggedAt.set(message, cluster?.scheduler.now ?? 0));
  const joiner = cluster.nodes[1]!;
  cluster.network.setFaults(() => ({ ...HEALTHY_LINK, delayMinMs: ROUND_TRIP_MS / 2, delayMaxMs: ROUND_TRIP_MS / 2 }));
  cluster.start(joiner);
  await cluster.scheduler.advance(5_000);
  assert.equal(joiner.engine?.state.kind, "ready");
  const delayMs = loggedAt.get("receiving snapshot")! - loggedAt.get("leader")!;
  assert.ok(delayMs < ROUND_TRIP_MS / 2, `the transfer started after ${delayMs} ms`);
});
