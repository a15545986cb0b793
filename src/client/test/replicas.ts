/** Three simulated members for feature tests. Time advances only in advance() and wait(). */
import type { TestContext } from "node:test";
import { WALL_EPOCH_MS } from "../../testing/simulated/sim-process.ts";
import type { Engine } from "../../engine/engine.ts";
import { FaultyCluster } from "../../testing/test/faulty-cluster.ts";

const WAIT_MS_MAX = 120_000;
const NAMES = ["n1", "n2", "n3"];

export class Replicas extends FaultyCluster {
  static async open(context: TestContext): Promise<Replicas> {
    // The last member is the leader, so faults on the first two cause no election.
    const replicas = new Replicas({ seed: 14, nodes: NAMES.length, priorities: [0, 0, 1] });
    for (const node of replicas.nodes) replicas.start(node);
    context.after(() => {
      for (const node of replicas.nodes) replicas.kill(node);
    });
    await replicas.advance(20_000);
    return replicas;
  }

  get engines(): readonly [Engine, Engine, Engine] {
    return this.nodes.map(({ engine }) => engine) as [Engine, Engine, Engine];
  }

  get now(): number {
    return this.scheduler.now;
  }

  advance(ms: number): Promise<void> {
    return this.scheduler.advance(ms);
  }

  /** Resolves after `ms` of virtual time, without advancing the clock itself. */
  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => void this.scheduler.after(ms, resolve));
  }

  async wait<T>(promise: Promise<T>): Promise<T> {
    let isSettled = false;
    const settle = (): boolean => (isSettled = true);
    promise.then(settle, settle);
    const deadline = this.now + WAIT_MS_MAX;
    await this.scheduler.run(() => isSettled || this.now > deadline);
    if (!isSettled) throw new Error("timed out waiting for the promise to settle");
    return promise;
  }

  /** Silently drops all traffic to and from these members. */
  isolate(...names: readonly string[]): void {
    this.network.partition(NAMES, [NAMES.filter((name) => !names.includes(name))]);
  }

  setWallClocks(time: string): void {
    for (const { machine } of this.nodes) machine.wallOffsetMs = Date.parse(time) - WALL_EPOCH_MS - this.now;
  }
}
