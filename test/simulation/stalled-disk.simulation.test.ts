/**
 * Tests disks that take seconds per operation, in virtual time. The affected member and its peers
 * must keep doing as much as possible.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Engine } from "../../src/engine/engine.ts";
import type { NodeOptions } from "../../src/node/context/node-options.ts";
import { buildSimulator } from "./mutants/mutant-bundle.ts";
import { simulate, SLOW_SYNCS } from "./slow-disks.ts";
import { HEALTHY_DISK } from "../../src/testing/simulated/sim-disk.ts";
import { ObservedCluster } from "./observed-cluster.ts";
import type { FaultyCluster, FaultyNode } from "../../src/testing/test/faulty-cluster.ts";
import { unlessShort } from "../support/depth.ts";

const TIMING = { electionTimeoutMs: 300, heartbeatMs: 30 };
const STALL_MS = 5_000;

class StallFixture {
  readonly cluster: FaultyCluster;
  /** Call latencies in milliseconds, by call kind and node. */
  readonly latencies = new Map<string, number[]>();

  constructor(seed: number, node: Partial<NodeOptions> = {}, nodes = 3) {
    this.cluster = new ObservedCluster({ seed, nodes, engine: { ...TIMING, timeoutMs: 30_000 }, node, segmentBytes: 8 << 10 });
    for (const member of this.cluster.nodes) this.cluster.start(member);
  }

  async waitUntil(condition: () => boolean): Promise<void> {
    const { scheduler } = this.cluster;
    const deadline = scheduler.now + 60_000;
    while (!condition()) {
      assert.ok(scheduler.now < deadline, "timed out after a minute");
      await scheduler.advance(5);
    }
  }

  async ready(): Promise<void> {
    await this.waitUntil(() => this.cluster.nodes.every(({ engine }) => engine?.state.kind === "ready"));
  }

  get leader(): FaultyNode {
    return this.cluster.nodes.find(({ engine }) => engine?.isLeader() === true)!;
  }

  get terms(): readonly (number | undefined)[] {
    return this.cluster.nodes.map((node) => this.cluster.inspect(node)?.raft?.term);
  }

  call(label: string, node: FaultyNode, run: (engine: Engine) => Promise<unknown>): void {
    const { scheduler } = this.cluster;
    const startedAt = scheduler.now;
    const latencies = this.latencies.get(label) ?? [];
    this.latencies.set(label, latencies);
    // Infinity marks a call that is still in flight.
    const index = latencies.push(Number.POSITIVE_INFINITY) - 1;
    node.process!.deliver(() => {
      run(node.engine!).then(
        () => (latencies[index] = scheduler.now - startedAt),
        () => {},
      );
    });
  }

  /** Asserts that every call so far took less than `ms`. */
  assertUnder(ms: number): void {
    for (const [label, latencies] of this.latencies)
      assert.ok(Math.max(...latencies) < ms, `${label}: ${Math.max(...latencies)} ms`);
  }

  readEverywhere(): void {
    for (const node of this.cluster.nodes) {
      if (node.engine === undefined) continue;
      for (const consistency of ["linearizable", "lease", "eventual"] as const)
        this.call(`${consistency} at ${node.name}`, node, (engine) => engine.get("k/1", { consistency }));
    }
  }

  /** Partitions a follower while the others write, and returns it. */
  async leaveBehind(writes: number): Promise<FaultyNode> {
    const { cluster, leader } = this;
    const lagging = cluster.nodes.find((node) => node !== leader)!;
    const names = cluster.nodes.map(({ name }) => name);
    // The leader retains what a follower has not acknowledged, so let the last acknowledgments
    // arrive first.
    await cluster.scheduler.advance(TIMING.heartbeatMs);
    cluster.network.partition(names, [names.filter((name) => name !== lagging.name), [lagging.name]]);
    let done = 0;
    for (let i = 0; i < writes; i++)
      leader.process!.deliver(() => void leader.engine!.put(`k/${i % 50}`, "x".repeat(500)).then(() => done++));
    await this.waitUntil(() => done === writes);
    await cluster.scheduler.advance(500);
    return lagging;
  }
}

// A running cluster reads from disk only for log entries evicted from memory. The state and its
// history are always in memory.

/** @guarantee slow-or-full-disks */
test("a leader keeps leading and serving reads while its disk takes five seconds to read entries for a lagging follower", async () => {
  const stall = new StallFixture(1, { maxLogMemoryBytes: 1_000 });
  await stall.ready();
  const lagging = await stall.leaveBehind(100);
  const { cluster, leader, terms } = stall;
  leader.disk.hangAt("read");
  cluster.network.heal();
  await stall.waitUntil(() => leader.disk.isHung);
  for (let elapsedMs = 0; elapsedMs < STALL_MS; elapsedMs += 50) {
    for (const member of cluster.nodes.filter((other) => other !== lagging)) {
      stall.call(`a read at ${member.name}`, member, (engine) => engine.get("k/1"));
      stall.call(`a historical read at ${member.name}`, member, (engine) => engine.get("k/1", { revision: 20 }));
    }
    stall.call("an eventual read at the lagging follower", lagging, (engine) => engine.get("k/1", { consistency: "eventual" }));
    await cluster.scheduler.advance(50);
  }
  assert.ok(leader.disk.isHung);
  stall.assertUnder(20);
  assert.deepEqual([stall.leader.name, stall.terms], [leader.name, terms]);
  leader.disk.release();
  await stall.waitUntil(() => cluster.inspect(lagging)?.appliedIndex === cluster.inspect(leader)?.appliedIndex);
  assert.deepEqual([stall.leader.name, stall.terms], [leader.name, terms]);
});

/** @guarantee slow-or-full-disks */
test("a follower that needs a snapshot gets it even if the leader's disk stalls", async () => {
  const stall = new StallFixture(3, { minSnapshotLogBytes: 16 << 10 });
  await stall.ready();
  const lagging = await stall.leaveBehind(300);
  const { cluster, leader, terms } = stall;
  assert.ok(cluster.inspect(leader)!.raft!.firstIndex > cluster.inspect(lagging)!.raft!.lastIndex);
  leader.disk.hang();
  cluster.network.heal();
  await stall.waitUntil(() => cluster.inspect(lagging)?.appliedIndex === cluster.inspect(leader)?.appliedIndex);
  assert.deepEqual([leader.disk.isHung, stall.leader.name, stall.terms], [true, leader.name, terms]);
});

/** @guarantee slow-or-full-disks */
test("a member whose disk takes five seconds to open does not delay the others, and does not campaign before it is open", async () => {
  const stall = new StallFixture(2);
  await stall.ready();
  const { cluster, leader } = stall;
  const opening = cluster.nodes.find((node) => node !== leader)!;
  cluster.kill(opening);
  await cluster.scheduler.advance(10);
  const { terms } = stall;
  opening.disk.hangAt("open");
  cluster.start(opening);
  for (let elapsedMs = 0; elapsedMs < STALL_MS; elapsedMs += 50) {
    stall.readEverywhere();
    for (const node of [leader, ...cluster.nodes.filter(({ engine }) => engine !== undefined)])
      stall.call(`put at ${node.name}`, node, (engine) => engine.put("k/1", "1"));
    await cluster.scheduler.advance(50);
  }
  assert.ok(opening.disk.isHung);
  stall.assertUnder(20);
  opening.disk.release();
  await stall.ready();
  assert.equal(stall.leader, leader);
  assert.deepEqual(new Set(stall.terms), new Set(terms.filter((term) => term !== undefined)));
});

/** @guarantee slow-or-full-disks */
test("a former leader with a stalled disk learns from the new leader what is committed, and responds to its callers", async () => {
  for (let seed = 1; seed <= 5; seed++) {
    const stall = new StallFixture(seed);
    await stall.ready();
    const { cluster, leader } = stall;
    leader.disk.hang();
    // A leader steps down only after waiting an election timeout for a write, so it needs one.
    stall.call("the first write", leader, (engine) => engine.put("k/0", "0"));
    await stall.waitUntil(() => stall.leader !== undefined && stall.leader !== leader);
    await cluster.scheduler.advance(TIMING.heartbeatMs);
    for (let elapsedMs = 0; elapsedMs < STALL_MS; elapsedMs += 47) {
      for (const node of cluster.nodes) stall.call(`put at ${node.name}`, node, (engine) => engine.put("k/1", String(elapsedMs)));
      stall.readEverywhere();
      await cluster.scheduler.advance(47);
    }
    assert.ok(leader.disk.isHung);
    // Every heartbeat carries the commit index.
    stall.assertUnder(TIMING.heartbeatMs + 20);
    assert.equal(cluster.inspect(leader)?.raft?.role, "follower");
    leader.disk.release();
    await cluster.scheduler.advance(2_000);
    for (const node of cluster.nodes) assert.equal(cluster.inspect(node)?.appliedIndex, cluster.inspect(leader)?.appliedIndex);
  }
});

/** One election may fail after a restart, because the members' syncs finish at different times. */
async function assertSettles(run: typeof simulate, voters: number): Promise<void> {
  for (const electionTimeoutMs of [TIMING.electionTimeoutMs, 1_000])
    for (const restartsLeader of [false, true])
      for (const writeIntervalMs of [Number.POSITIVE_INFINITY, 100]) {
        const options = { seed: 6, voters, electionTimeoutMs, writeIntervalMs, restartsLeader };
        const result = await run(options);
        const hasSettled = result.terms <= (restartsLeader ? 2 : 0) && result.hasLeader && result.failedWrites === 0;
        assert.ok(hasSettled, `leadership has not settled: ${JSON.stringify({ ...options, ...result })}`);
      }
}

for (const voters of [2, 3, 5])
  /** @guarantee slow-or-full-disks */
  test(`leadership settles when every disk takes 400 ms per sync, idle and under load, with ${voters} voters`, async () => {
    await assertSettles(simulate, voters);
  });

for (const [name, file, find, replace] of unlessShort([
  [
    "a leader does not compare its disk with the others",
    "node/leadership/slow-disk-transfer.ts",
    "SLOW_DISK_PEER_FACTOR * peerWriteMs",
    "0",
  ],
  ["a candidate does not wait for slow votes", "core/raft/election.ts", "allowForSlowVotes(state);", ";"],
  [
    "a voter campaigns while its vote is being synced",
    "core/raft/election.ts",
    "awaitsDisk = state.leader === undefined",
    'awaitsDisk = state.role === "candidate"',
  ],
] as const))
  test(`slow disks expose the mutant: ${name}`, async (context) => {
    const mutant = await buildSimulator<typeof simulate>([{ file, find, replace }], "test/simulation/slow-disks.ts");
    context.after(mutant.close);
    await assert.rejects(assertSettles(mutant.simulate, 5), /has not settled/);
  });

for (const [name, isHung, others, voterCounts, withinMs] of [
  ["the only slow disk", false, HEALTHY_DISK, [2, 3, 5], 3_000],
  // With two voters, a successor would need the vote of the hung disk.
  ["a hung disk among slow ones", true, SLOW_SYNCS, [3, 5], 6_000],
] as const)
  test(`a leader with ${name} transfers leadership`, async () => {
    for (const voters of voterCounts) {
      const stall = new StallFixture(1, {}, voters);
      await stall.ready();
      const { cluster, leader } = stall;
      const term = stall.terms[0]!;
      for (const node of cluster.nodes) node.disk.speed = node === leader ? SLOW_SYNCS : others;
      if (isHung) leader.disk.hang();
      stall.call("a write", leader, (engine) => engine.put("k/0", "0"));
      await cluster.scheduler.advance(withinMs);
      assert.ok(stall.leader !== undefined && stall.leader !== leader, `${voters} voters`);
      // One of two voters may campaign several times while it waits for the vote of the slow disk.
      if (voters > 2) assert.deepEqual(new Set(stall.terms), new Set([term + 1]));
    }
  });
