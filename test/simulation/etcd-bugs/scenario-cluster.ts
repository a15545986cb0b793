/** A simulated cluster for scripted scenarios. Its logs and files are tiny, so that a few writes cause snapshots and rewrites. */
import assert from "node:assert/strict";
import type { Engine } from "../../../src/engine/engine.ts";
import { TimeDriver } from "../../../src/testing/simulated/time-driver.ts";
import { FaultyCluster, type FaultyNode } from "../../../src/testing/test/faulty-cluster.ts";

/** Limit on a scenario's virtual time. */
const SCENARIO_MS_MAX = 120_000;
export const VALUE: string = "x".repeat(200);

export class ScenarioCluster extends FaultyCluster {
  readonly #driver = new TimeDriver(this.scheduler, "virtual");

  constructor(nodes = 3, seed = 1) {
    super({
      seed,
      nodes,
      segmentBytes: 4 << 10,
      engine: { electionTimeoutMs: 300, heartbeatMs: 30 },
      node: { minSnapshotLogBytes: 4 << 10 },
      settings: { watchCreditBytes: 1 << 10 },
    });
  }

  /** Starts the members, and advances virtual time until the scenario ends. */
  async run<T>(scenario: (cluster: this) => Promise<T>): Promise<T> {
    const timeout = this.sleep(SCENARIO_MS_MAX).then(() => assert.fail("the scenario is stuck"));
    try {
      return await Promise.race([timeout, this.startAll().then(() => scenario(this))]);
    } finally {
      this.#driver.close();
    }
  }

  get leader(): FaultyNode {
    return this.nodes.find(({ engine }) => engine?.isLeader() === true)!;
  }

  get follower(): FaultyNode {
    return this.nodes.find((node) => node !== this.leader)!;
  }

  /** The leader's engine. */
  get engine(): Engine {
    return this.leader.engine!;
  }

  sleep(ms: number): Promise<void> {
    return this.#driver.sleep(ms);
  }

  until(condition: () => boolean): Promise<void> {
    return this.#driver.waitUntil(condition);
  }

  /** Starts the members that are down, and waits until all are ready. */
  async startAll(): Promise<void> {
    for (const node of this.nodes) this.start(node);
    await this.until(() => {
      for (const { openError } of this.nodes) assert.ifError(openError);
      return this.nodes.every(({ engine }) => engine?.state.kind === "ready") && this.leader !== undefined;
    });
  }

  isolate(node: FaultyNode): void {
    const names = this.nodes.map(({ name }) => name);
    this.network.partition(names, [names.filter((name) => name !== node.name)]);
  }

  /** Overwrites a few keys, and returns the last revision. */
  async write(count: number): Promise<number> {
    const results = await Promise.all(Array.from({ length: count }, (_, i) => this.engine.put(`k/${i % 5}`, VALUE)));
    return Math.max(...results.map(({ revision }) => revision));
  }

  /** Isolates a follower until the leader has discarded the entries that it needs, and lets it catch up. */
  async forceSnapshot(follower: FaultyNode): Promise<void> {
    this.isolate(follower);
    while (this.inspect(this.leader)!.raft!.firstIndex <= this.inspect(follower)!.raft!.lastIndex + 1) {
      await this.write(10);
      await this.sleep(100);
    }
    const { appliedIndex } = this.inspect(this.leader)!;
    this.network.heal();
    await this.until(() => this.inspect(follower)!.appliedIndex >= appliedIndex && follower.engine!.state.kind === "ready");
  }

  /** Asserts that all members have the same revision and data, and returns the revision. */
  async assertConverged(): Promise<number> {
    const states = await Promise.all(
      this.nodes.map(async ({ engine }) => {
        const { revision, kvs } = await engine!.range({ all: true });
        return { revision, kvs: kvs.map((kv) => [kv.key, kv.text(), kv.modRevision, kv.version]) };
      }),
    );
    for (const state of states) assert.deepEqual(state, states[0], "the members have diverged");
    return states[0]!.revision;
  }

  /**
   * Runs `action`, during which the node loses power after this many file operations and restarts. Returns
   * false if the action and its background work needed fewer.
   */
  async crashDuring(node: FaultyNode, operations: number, action: () => Promise<unknown>): Promise<boolean> {
    const crashed = new Promise<true>((resolve) => {
      node.disk.losePowerAfter(operations, () => {
        this.crash(node);
        resolve(true);
      });
    });
    const finished = action().then(() => this.sleep(200));
    const hasCrashed = await Promise.race([crashed, finished.then(() => false)]);
    node.disk.fileSystem.clearFaults();
    await this.startAll();
    return hasCrashed;
  }
}
