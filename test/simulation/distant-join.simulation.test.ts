import assert from "node:assert/strict";
import { test } from "node:test";
import type { LogRecord } from "../../src/client/settings.ts";
import { HEALTHY_LINK } from "../../src/testing/simulated/sim-network.ts";
import { FaultyCluster } from "../../src/testing/test/faulty-cluster.ts";

const ROUND_TRIP_MS = 200;

test("a distant new member starts to receive its snapshot as soon as it hears from the leader", async () => {
  const loggedAt = new Map<string, number>();
  const log = ({ message }: LogRecord): void => void loggedAt.set(message, cluster.scheduler.now);
  const node = { minSnapshotLogBytes: 100_000 };
  const cluster: FaultyCluster = new FaultyCluster({
    seed: 1,
    nodes: 2,
    joiners: 1,
    segmentBytes: 64 << 10,
    node,
    engine: { log },
  });
  const [leader, joiner] = [cluster.nodes[0]!, cluster.nodes[1]!];
  cluster.start(leader);
  await cluster.scheduler.advance(2_000);
  for (let i = 0; i < 30; i++) {
    leader.process!.deliver(() => void leader.engine!.put(`key${i}`, new Uint8Array(20_000)));
    await cluster.scheduler.advance(100);
  }
  cluster.network.setFaults(() => ({ ...HEALTHY_LINK, delayMinMs: ROUND_TRIP_MS / 2, delayMaxMs: ROUND_TRIP_MS / 2 }));
  cluster.start(joiner);
  await cluster.scheduler.advance(5_000);
  assert.equal(joiner.engine?.state.kind, "ready");
  const delayMs = loggedAt.get("receiving snapshot")! - loggedAt.get("leader")!;
  assert.ok(delayMs < ROUND_TRIP_MS / 2, `the transfer started after ${delayMs} ms`);
});
