/** Tests how much log a member retains, and that it takes no needless snapshots. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { ObservedCluster } from "./observed-cluster.ts";
import { countFileOperations } from "../../src/testing/test/sim-files.ts";
import type { FaultyCluster, FaultyNode } from "../../src/testing/test/faulty-cluster.ts";

const LIMIT_BYTES = 32 << 10;
const SEGMENT_BYTES = 8 << 10;
const VALUE = "v".repeat(2_000);

class Fixture {
  readonly cluster: FaultyCluster;
  leader!: FaultyNode;
  follower!: FaultyNode;

  constructor(store: "segments" | "memory") {
    this.cluster = new ObservedCluster({
      seed: 7,
      nodes: 3,
      segmentBytes: SEGMENT_BYTES,
      engine: { electionTimeoutMs: 300, heartbeatMs: 30 },
      node: { store, minSnapshotLogBytes: LIMIT_BYTES, maxHistoryRevisions: 20, minHistoryRevisions: 5 },
    });
  }

  async start(): Promise<this> {
    const { cluster } = this;
    for (const node of cluster.nodes) cluster.start(node);
    await cluster.scheduler.advance(3_000);
    this.leader = cluster.nodes.find(({ engine }) => engine!.isLeader())!;
    this.follower = cluster.nodes.find((node) => node !== this.leader)!;
    return this;
  }

  /** Writes entries sequentially. Returns the peak number of entries in the leader's log. */
  async write(entries: number): Promise<number> {
    const { cluster, leader } = this;
    let peak = 0;
    for (let i = 0; i < entries; i++) {
      leader.process!.deliver(() => void leader.engine!.put("k", VALUE).catch(() => {}));
      await cluster.scheduler.advance(20);
      const { firstIndex, lastIndex } = cluster.inspect(leader)!.raft!;
      peak = Math.max(peak, lastIndex - firstIndex + 1);
    }
    return peak;
  }
}

for (const store of ["segments", "memory"] as const) {
  for (const fault of ["full", "hung"] as const) {
    test(`a follower whose disk is ${fault} does not make the leader's log grow without bound, with the store ${store}`, async () => {
      const fixture = await new Fixture(store).start();
      const { cluster, leader, follower } = fixture;
      if (fault === "full") follower.disk.fileSystem.limit(0);
      else follower.disk.hang();
      const bytes = (await fixture.write(400)) * VALUE.length;
      // A hung follower is offered snapshots, each of which retains the log for ten election
      // timeouts, or 150 writes.
      const maxBytes = 4 * LIMIT_BYTES + (fault === "hung" ? 150 * VALUE.length : 0);
      assert.ok(bytes > LIMIT_BYTES && bytes < maxBytes, `the leader retained ${bytes} bytes`);
      if (fault === "full") follower.disk.fileSystem.clearFaults();
      else follower.disk.release();
      await cluster.scheduler.advance(10_000);
      assert.equal(cluster.inspect(follower)!.appliedIndex, cluster.inspect(leader)!.appliedIndex);
    });
  }
}

/** @guarantee bounded-memory */
test("a member that cannot apply a long log tail writes no snapshot twice", async () => {
  const { cluster, leader } = await new Fixture("memory").start();
  const names = cluster.nodes.map(({ name }) => name);
  cluster.network.partition(names, [names.filter((name) => name !== leader.name), [leader.name]]);
  leader.process!.deliver(() => void leader.engine!.put("k", "v".repeat(2 * LIMIT_BYTES)).catch(() => {}));
  await cluster.scheduler.advance(1_000);
  const operations = countFileOperations(leader.disk.fileSystem);
  await cluster.scheduler.advance(5_000);
  assert.ok(
    countFileOperations(leader.disk.fileSystem) - operations < 20,
    `${countFileOperations(leader.disk.fileSystem) - operations} file operations`,
  );
});
