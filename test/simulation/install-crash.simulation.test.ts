/**
 * Tests a follower that loses power while installing the leader's state, once at each file
 * operation of the installation. It must then open with either the old or the new state, and catch
 * up with the leader.
 *
 * A mixture of the two states must never be visible. After every event, the follower's data is
 * compared with the model (invariants/replicas-equal.ts), as are its read results and a watch's
 * events.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { EngineError } from "../../src/errors.ts";
import { ObservedCluster } from "./observed-cluster.ts";
import type { FaultyNode } from "../../src/testing/test/faulty-cluster.ts";

const SEED = 5;
const ROUNDS = 12;
/** Maximum number of crash points to try. An installation has fewer file operations. */
const OPERATIONS_MAX = 400;

class Installation {
  readonly cluster: ObservedCluster;
  readonly #store: "segments" | "memory";
  #follower: FaultyNode | undefined;
  #written = 0;
  #failure: Error | undefined;
  responses = 0;

  constructor(store: "segments" | "memory") {
    this.#store = store;
    this.cluster = new ObservedCluster({
      seed: SEED,
      nodes: 3,
      segmentBytes: 4 << 10,
      engine: { electionTimeoutMs: 300, heartbeatMs: 30 },
      node: { store, minSnapshotLogBytes: 4 << 10, maxHistoryRevisions: 60, minHistoryRevisions: 10 },
    });
  }

  get follower(): FaultyNode {
    return this.#follower!;
  }

  get #leader(): FaultyNode {
    return this.cluster.nodes.find(({ engine }) => engine?.isLeader() === true)!;
  }

  async waitUntil(condition: () => boolean): Promise<void> {
    const { scheduler } = this.cluster;
    const deadline = scheduler.now + 60_000;
    while (!condition()) {
      if (this.#failure !== undefined) throw this.#failure;
      assert.ok(scheduler.now < deadline, `timed out after a minute with the ${this.#store} store`);
      await scheduler.advance(1);
    }
  }

  write(): void {
    const leader = this.#leader;
    const round = this.#written++;
    leader.process!.deliver(() => {
      for (let i = 0; i < 10; i++)
        leader
          .engine!.put(`k/${(round * 3 + i) % 15}`, `${round}.${i} ${"x".repeat(200)}`)
          .catch((error: Error) => this.#fail(error));
      leader.engine!.delete(`k/${round % 15}`).catch((error: Error) => this.#fail(error));
    });
  }

  #fail(error: Error): void {
    // CLOSED is expected if the call's process has exited.
    if (!EngineError.is(error, "CLOSED")) this.#failure ??= error;
  }

  /** Prepares a follower, with a watch on it, that needs entries the log no longer has. */
  async prepare(): Promise<void> {
    const { cluster } = this;
    for (const node of cluster.nodes) cluster.start(node);
    await this.waitUntil(() => cluster.nodes.every(({ engine }) => engine?.state.kind === "ready"));
    this.write();
    await cluster.scheduler.advance(200);
    const follower = cluster.nodes.find((node) => node !== this.#leader)!;
    this.#follower = follower;
    const names = cluster.nodes.map(({ name }) => name);
    follower.process!.deliver(() => this.#watch(follower));
    cluster.network.partition(names, [names.filter((name) => name !== follower.name), [follower.name]]);
    for (let round = 0; round < ROUNDS; round++) {
      this.write();
      await cluster.scheduler.advance(50);
    }
    await this.waitUntil(() => cluster.inspect(this.#leader)!.raft!.firstIndex > cluster.inspect(follower)!.raft!.lastIndex + 1);
    cluster.network.heal();
  }

  /**
   * Watches all keys. Each revision's events must be complete and arrive once and in order.
   * Revisions may be missing only before a reset.
   */
  #watch(node: FaultyNode): void {
    const { model } = this.cluster.observer;
    const run = async (): Promise<void> => {
      let last = 0;
      for await (const batch of node.engine!.watch({ all: true }, { fromRevision: 2, ifCompacted: "reset" })) {
        if (batch.kind === "reset") last = batch.revision;
        if (batch.kind !== "events") continue;
        assert.ok(last === 0 ? batch.revision === 2 : batch.revision === last + 1, `revision ${batch.revision} follows ${last}`);
        last = batch.revision;
        assert.equal(batch.events.length, model.change(last)!.events.length);
        this.responses++;
      }
    };
    run().catch((error: Error) => this.#fail(error));
  }

  /** Compares the follower's data with the model at the same revision. */
  read(): void {
    const { process, engine } = this.follower;
    const { model } = this.cluster.observer;
    process?.deliver(() => {
      engine
        ?.range({ prefix: "k/" }, { consistency: "eventual" })
        .then(({ kvs, revision }) => {
          this.responses++;
          assert.deepEqual(
            kvs.map((kv) => [Buffer.from(kv.key).toString(), kv.text(), kv.modRevision]),
            model.range("k/", revision).map(({ key, value, modRevision }) => [key, value, modRevision]),
          );
        })
        .catch((error: Error) => this.#fail(error));
    });
  }

  get isCaughtUp(): boolean {
    const [followerState, leaderState] = [this.cluster.inspect(this.follower), this.cluster.inspect(this.#leader)];
    return this.follower.engine?.state.kind === "ready" && followerState!.appliedIndex === leaderState!.appliedIndex;
  }

  async finish(): Promise<void> {
    await this.waitUntil(() => this.isCaughtUp);
    this.write();
    await this.cluster.scheduler.advance(300);
    await this.waitUntil(() => this.isCaughtUp);
    this.read();
    await this.cluster.scheduler.advance(100);
    assert.equal(this.cluster.observer.compareStates(this.cluster.inspect(this.follower)!.appliedIndex), 3);
    if (this.#failure !== undefined) throw this.#failure;
  }
}

async function crashAt(store: "segments" | "memory", operations: number): Promise<"old" | "new" | "completed"> {
  const installation = new Installation(store);
  await installation.prepare();
  const { cluster, follower } = installation;
  const before = cluster.inspect(follower)!.appliedIndex;
  let hasLostPower = false;
  follower.disk.losePowerAfter(operations, () => {
    hasLostPower = true;
    cluster.crash(follower);
  });
  let steps = 0;
  let caughtUpAt = Number.POSITIVE_INFINITY;
  await installation.waitUntil(() => {
    if (steps++ % 5 === 0) installation.read();
    if (installation.isCaughtUp) caughtUpAt = Math.min(caughtUpAt, cluster.scheduler.now);
    else if (steps % 40 === 0) installation.write();
    // The old state is still being removed after the new one is in place.
    return hasLostPower || cluster.scheduler.now > caughtUpAt + 200;
  });
  assert.ok(installation.responses > 0);
  if (!hasLostPower) {
    follower.disk.fileSystem.clearFaults();
    await installation.finish();
    return "completed";
  }
  cluster.start(follower);
  // The state right after opening, before the leader has sent anything.
  await installation.waitUntil(() => cluster.inspect(follower)?.machine !== undefined);
  const outcome = cluster.inspect(follower)!.appliedIndex > before ? "new" : "old";
  await installation.finish();
  return outcome;
}

for (const store of ["segments", "memory"] as const) {
  /** @guarantee corruption-detection */
  test(`a follower that loses power at any file operation of an installation catches up, with the store ${store}`, async (context) => {
    const outcomes: string[] = [];
    for (let crashPoint = 0; crashPoint < OPERATIONS_MAX && outcomes.at(-1) !== "completed"; crashPoint++)
      outcomes.push(await crashAt(store, crashPoint));
    const count = (expected: string): number => outcomes.filter((outcome) => outcome === expected).length;
    context.diagnostic(
      `${outcomes.length - 1} file operations: ${count("old")} opened with the old state, ${count("new")} with the new one`,
    );
    assert.equal(outcomes.at(-1), "completed");
    assert.ok(count("old") > 5 && count("new") > 0);
    // The outcome is random for the few file operations during which the log references the new
    // state. After those, the follower always opens with the new state.
    assert.ok(outcomes.lastIndexOf("old") - outcomes.indexOf("new") < 5, outcomes.join(" "));
  });
}
