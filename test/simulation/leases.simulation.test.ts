import assert from "node:assert/strict";
import { test } from "node:test";
import type { Engine } from "../../src/engine/engine.ts";
import { CROWDED, FAILOVERS, RESTARTS } from "./profiles.ts";
import { ObservedCluster } from "./observed-cluster.ts";
import { simulate } from "./simulation.ts";
import type { FaultyCluster, FaultyNode } from "../../src/testing/test/faulty-cluster.ts";
import { seeds, slowTest } from "../support/depth.ts";

/** @guarantee expiry */
slowTest(
  "with a leader lost every second for ten minutes, kept-alive leases survive and others expire on time",
  async (context) => {
    // A 5 s lease may outlive its TTL by 100 ms per failover during its life, plus any leaderless
    // time at its end.
    const { leaseGuarantees } = FAILOVERS;
    assert.deepEqual(leaseGuarantees, { maxLateMs: 1_000, keepAliveHolds: true });
    const result = await simulate({
      seed: 1,
      profile: { ...FAILOVERS, faultsMs: 600_000, workload: { ...CROWDED, clientsPerNode: 1, thinkMs: 500, timeoutMs: 5_000 } },
    });
    const failovers = Object.entries(result.faults)
      .filter(([kind]) => kind === "isolateLeader" || kind === "pauseLeader")
      .reduce((sum, [, count]) => sum + count, 0);
    context.diagnostic(`${failovers} leaders lost in ${Math.round(result.simulatedMs / 1_000)} s`);
    assert.ok(failovers > 400);
  },
);

/** @guarantee expiry */
test("if a single member restarts every second, unrenewed leases expire on time and no lease expires early", async () => {
  assert.deepEqual(RESTARTS.leaseGuarantees, { maxLateMs: 1_000, keepAliveHolds: false });
  for (const seed of seeds(5)) {
    const { faults } = await simulate({ seed, profile: RESTARTS });
    // Faults come at random intervals, about 20 per run.
    const restarts = (faults["kill"] ?? 0) + (faults["close"] ?? 0);
    assert.ok(restarts > 10, `seed ${seed} had only ${restarts} restarts`);
  }
});

/** A single member whose keys are named after their TTL in seconds. */
class SingleMember {
  readonly cluster: FaultyCluster;
  readonly node: FaultyNode;

  constructor() {
    this.cluster = new ObservedCluster({ seed: 1, nodes: 1, segmentBytes: 4 << 10, node: { minSnapshotLogBytes: 4 << 10 } });
    this.node = this.cluster.nodes[0]!;
  }

  async start(): Promise<void> {
    this.cluster.start(this.node);
    while (this.node.engine?.state.kind !== "ready") await this.cluster.scheduler.advance(5);
  }

  call(run: (engine: Engine) => Promise<unknown>): void {
    this.node.process!.deliver(() => void run(this.node.engine!));
  }

  putWithTtls(...seconds: readonly number[]): void {
    for (const ttlSeconds of seconds) this.call((engine) => engine.put(`ttl/${ttlSeconds}`, "", { ttlMs: ttlSeconds * 1_000 }));
  }

  /**
   * Kills the process ("kill") or cuts the power ("crash"), and restarts the member after `downMs`.
   * Returns the remaining keys.
   */
  async restart(method: "kill" | "crash", downMs: number): Promise<readonly number[]> {
    this.cluster[method](this.node);
    await this.cluster.scheduler.advance(downMs);
    await this.start();
    return this.remainingTtls();
  }

  async remainingTtls(): Promise<readonly number[]> {
    let ttls: readonly number[] | undefined;
    this.call(async (engine) => {
      const { kvs } = await engine.range({ prefix: "ttl/" });
      ttls = kvs.map(({ key }) => Number(Buffer.from(key).toString().slice(4))).toSorted((a, b) => a - b);
    });
    while (ttls === undefined) await this.cluster.scheduler.advance(5);
    return ttls;
  }
}

/** @guarantee expiry */
test("a restarted member knows how much time has passed, even if its log no longer has the start of the term", async () => {
  const member = new SingleMember();
  const { cluster, node } = member;
  await member.start();
  const termStart = cluster.inspect(node)!.raft!.lastIndex;
  member.putWithTtls(60, 120);
  for (let i = 0; i < 100; i++) member.call((engine) => engine.put("k", "x".repeat(500)));
  await cluster.scheduler.advance(5_000);
  assert.ok(cluster.inspect(node)!.raft!.firstIndex > termStart, "the log has been compacted");
  assert.deepEqual(await member.restart("kill", 40_000), [60, 120]);
  assert.deepEqual(await member.restart("kill", 30_000), [120]);
});

/** @guarantee expiry */
test("after a single member loses power, its leases may expire late but not early", async () => {
  const member = new SingleMember();
  const { scheduler } = member.cluster;
  await member.start();
  member.putWithTtls(10, 60);
  await scheduler.advance(2_000);
  assert.deepEqual(await member.restart("crash", 100_000), [10, 60]);
  await scheduler.advance(11_000);
  assert.deepEqual(await member.remainingTtls(), [60]);
  assert.deepEqual(await member.restart("kill", 50_000), []);
});
