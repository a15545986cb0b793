/**
 * Tests disks that take seconds per operation, in virtual time. The affected member and its peers
 * must keep doing as much as possible.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Engine } from "../../src/client/engine.ts";
import type { NodeOptions } from "../../src/node/context/node-options.ts";
import { ObservedCluster } from "./observed-cluster.ts";
import type { SimCluster, SimNode } from "../../src/testing/simulated/sim-cluster.ts";

const TIMING = { electionTimeoutMs: 300, heartbeatMs: 30 };
const STALL_MS = 5_000;

class Stall {
  readonly cluster: SimCluster;
  /** Call latencies in milliseconds, by call kind and node. */
  readonly took = new Map<string, number[]>();

  constructor(seed: number, node: Partial<NodeOptions> = {}) {
    this.cluster = new ObservedCluster({ seed, nodes: 3, engine: { ...TIMING, timeoutMs: 30_000 }, node, segmentBytes: 8 << 10 });
    for (const each of this.cluster.nodes) this.cluster.start(each);
  }

  async until(holds: () => boolean): Promise<void> {
    const { scheduler } = this.cluster;
    const deadline = scheduler.now + 60_000;
    while (!holds()) {
      assert.ok(scheduler.now < deadline, "timed out after a minute");
      // oxlint-disable-next-line no-await-in-loop -- time goes on step by step
      await scheduler.advance(5);
    }
  }

  async ready(): Promise<void> {
    await this.until(() => this.cluster.nodes.every(({ engine }) => engine?.state.kind === "ready"));
  }

  get leader(): SimNode {
    return this.cluster.nodes.find(({ engine }) => engine?.isLeader() === true)!;
  }

  get terms(): readonly (number | undefined)[] {
    return this.cluster.nodes.map((node) => this.cluster.inside(node)?.raft?.term);
  }

  call(what: string, node: SimNode, run: (engine: Engine) => Promise<unknown>): void {
    const { scheduler } = this.cluster;
    const begun = scheduler.now;
    const took = this.took.get(what) ?? [];
    this.took.set(what, took);
    // Infinity marks a call that is still in flight.
    const at = took.push(Number.POSITIVE_INFINITY) - 1;
    node.process!.deliver(() => {
      run(node.engine!).then(
        () => (took[at] = scheduler.now - begun),
        () => {},
      );
    });
  }

  /** Asserts that every call so far took less than `ms`. */
  assertUnder(ms: number): void {
    for (const [what, took] of this.took) assert.ok(Math.max(...took) < ms, `${what}: ${Math.max(...took)} ms`);
  }

  readEverywhere(): void {
    for (const node of this.cluster.nodes) {
      if (node.engine === undefined) continue;
      for (const consistency of ["linearizable", "lease", "eventual"] as const)
        this.call(`${consistency} at ${node.name}`, node, (engine) => engine.get("k/1", { consistency }));
    }
  }

  /** Partitions a follower while the others write, and returns it. */
  async leaveBehind(writes: number): Promise<SimNode> {
    const { cluster, leader } = this;
    const behind = cluster.nodes.find((node) => node !== leader)!;
    const names = cluster.nodes.map(({ name }) => name);
    // The leader retains what a follower has not acknowledged, so let the last acknowledgments
    // arrive first.
    await cluster.scheduler.advance(TIMING.heartbeatMs);
    cluster.network.partition(names, [names.filter((name) => name !== behind.name), [behind.name]]);
    let done = 0;
    for (let i = 0; i < writes; i++)
      leader.process!.deliver(() => void leader.engine!.put(`k/${i % 50}`, "x".repeat(500)).then(() => done++));
    await this.until(() => done === writes);
    await cluster.scheduler.advance(500);
    return behind;
  }
}

// A running cluster reads from disk only for log entries evicted from memory. The state and its
// history are always in memory.

test("a leader keeps leading and serving reads while its disk takes five seconds to read entries for a lagging follower", async () => {
  const stall = new Stall(1, { logMemoryBytesMax: 1_000 });
  await stall.ready();
  const behind = await stall.leaveBehind(100);
  const { cluster, leader, terms } = stall;
  leader.disk.hangAt("read");
  cluster.network.heal();
  await stall.until(() => leader.disk.isHung);
  for (let passed = 0; passed < STALL_MS; passed += 50) {
    for (const each of cluster.nodes.filter((other) => other !== behind)) {
      stall.call(`a read at ${each.name}`, each, (engine) => engine.get("k/1"));
      stall.call(`a historical read at ${each.name}`, each, (engine) => engine.get("k/1", { revision: 20 }));
    }
    stall.call("an eventual read at the lagging follower", behind, (engine) => engine.get("k/1", { consistency: "eventual" }));
    // oxlint-disable-next-line no-await-in-loop -- time goes on step by step
    await cluster.scheduler.advance(50);
  }
  assert.ok(leader.disk.isHung);
  stall.assertUnder(20);
  assert.deepEqual([stall.leader.name, stall.terms], [leader.name, terms]);
  leader.disk.release();
  await stall.until(() => cluster.inside(behind)?.appliedIndex === cluster.inside(leader)?.appliedIndex);
  assert.deepEqual([stall.leader.name, stall.terms], [leader.name, terms]);
});

test("a follower that needs a snapshot gets it even if the leader's disk stalls", async () => {
  const stall = new Stall(3, { snapshotLogBytesMin: 16 << 10 });
  await stall.ready();
  const behind = await stall.leaveBehind(300);
  const { cluster, leader, terms } = stall;
  assert.ok(cluster.inside(leader)!.raft!.firstIndex > cluster.inside(behind)!.raft!.lastIndex);
  leader.disk.hang();
  cluster.network.heal();
  await stall.until(() => cluster.inside(behind)?.appliedIndex === cluster.inside(leader)?.appliedIndex);
  assert.deepEqual([leader.disk.isHung, stall.leader.name, stall.terms], [true, leader.name, terms]);
});

test("a member whose disk takes five seconds to open does not delay the others, and does not campaign before it is open", async () => {
  const stall = new Stall(2);
  await stall.ready();
  const { cluster, leader } = stall;
  const opening = cluster.nodes.find((node) => node !== leader)!;
  cluster.kill(opening);
  await cluster.scheduler.advance(10);
  const { terms } = stall;
  opening.disk.hangAt("open");
  cluster.start(opening);
  for (let passed = 0; passed < STALL_MS; passed += 50) {
    stall.readEverywhere();
    for (const node of [leader, ...cluster.nodes.filter(({ engine }) => engine !== undefined)])
      stall.call(`put at ${node.name}`, node, (engine) => engine.put("k/1", "1"));
    // oxlint-disable-next-line no-await-in-loop -- time goes on step by step
    await cluster.scheduler.advance(50);
  }
  assert.ok(opening.disk.isHung);
  stall.assertUnder(20);
  opening.disk.release();
  await stall.ready();
  assert.equal(stall.leader, leader);
  assert.deepEqual(new Set(stall.terms), new Set(terms.filter((term) => term !== undefined)));
});

test("a former leader with a stalled disk learns from the new leader what is committed, and responds to its callers", async () => {
  for (let seed = 1; seed <= 5; seed++) {
    const stall = new Stall(seed);
    // oxlint-disable-next-line no-await-in-loop -- one after the other
    await stall.ready();
    const { cluster, leader } = stall;
    leader.disk.hang();
    // A leader steps down only after waiting an election timeout for a write, so it needs one.
    stall.call("the first write", leader, (engine) => engine.put("k/0", "0"));
    // oxlint-disable-next-line no-await-in-loop -- the same
    await stall.until(() => stall.leader !== undefined && stall.leader !== leader);
    // oxlint-disable-next-line no-await-in-loop -- the same
    await cluster.scheduler.advance(TIMING.heartbeatMs);
    for (let passed = 0; passed < STALL_MS; passed += 47) {
      for (const node of cluster.nodes) stall.call(`put at ${node.name}`, node, (engine) => engine.put("k/1", String(passed)));
      stall.readEverywhere();
      // oxlint-disable-next-line no-await-in-loop -- time goes on step by step
      await cluster.scheduler.advance(47);
    }
    assert.ok(leader.disk.isHung);
    // Every heartbeat tells the member what is committed.
    stall.assertUnder(TIMING.heartbeatMs + 20);
    assert.equal(cluster.inside(leader)?.raft?.role, "follower");
    leader.disk.release();
    // oxlint-disable-next-line no-await-in-loop -- one after the other
    await cluster.scheduler.advance(2_000);
    for (const node of cluster.nodes) assert.equal(cluster.inside(node)?.appliedIndex, cluster.inside(leader)?.appliedIndex);
  }
});
