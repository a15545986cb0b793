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
import type { SimNode } from "../../src/testing/simulated/sim-cluster.ts";

const SEED = 5;
const ROUNDS = 12;
/** Maximum number of crash points to try. An installation has fewer file operations. */
const OPERATIONS_MAX = 400;

class Installation {
  readonly cluster: ObservedCluster;
  readonly #store: "segments" | "memory";
  #behind: SimNode | undefined;
  #written = 0;
  #failure: Error | undefined;
  answers = 0;

  constructor(store: "segments" | "memory") {
    this.#store = store;
    this.cluster = new ObservedCluster({
      seed: SEED,
      nodes: 3,
      segmentBytes: 4 << 10,
      engine: { electionTimeoutMs: 300, heartbeatMs: 30 },
      node: { store, snapshotLogBytesMin: 4 << 10, historyRevisionsMax: 60, historyRevisionsMin: 10 },
    });
  }

  get behind(): SimNode {
    return this.#behind!;
  }

  get #leader(): SimNode {
    return this.cluster.nodes.find(({ engine }) => engine?.isLeader() === true)!;
  }

  async until(holds: () => boolean): Promise<void> {
    const { scheduler } = this.cluster;
    const deadline = scheduler.now + 60_000;
    while (!holds()) {
      if (this.#failure !== undefined) throw this.#failure;
      assert.ok(scheduler.now < deadline, `timed out after a minute with the ${this.#store} store`);
      // oxlint-disable-next-line no-await-in-loop -- time goes on step by step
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
    await this.until(() => cluster.nodes.every(({ engine }) => engine?.state.kind === "ready"));
    this.write();
    await cluster.scheduler.advance(200);
    const behind = cluster.nodes.find((node) => node !== this.#leader)!;
    this.#behind = behind;
    const names = cluster.nodes.map(({ name }) => name);
    behind.process!.deliver(() => this.#watch(behind));
    cluster.network.partition(names, [names.filter((name) => name !== behind.name), [behind.name]]);
    for (let round = 0; round < ROUNDS; round++) {
      this.write();
      // oxlint-disable-next-line no-await-in-loop -- one after the other
      await cluster.scheduler.advance(50);
    }
    await this.until(() => cluster.inside(this.#leader)!.raft!.firstIndex > cluster.inside(behind)!.raft!.lastIndex + 1);
    cluster.network.heal();
  }

  /**
   * Watches all keys. Each revision's events must be complete and arrive once and in order.
   * Revisions may be missing only before a reset.
   */
  #watch(node: SimNode): void {
    const { model } = this.cluster.observer;
    const run = async (): Promise<void> => {
      let last = 0;
      for await (const batch of node.engine!.watch({ all: true }, { fromRevision: 2, onGap: "reset" })) {
        if (batch.kind === "reset") last = batch.revision;
        if (batch.kind !== "events") continue;
        assert.ok(last === 0 ? batch.revision === 2 : batch.revision === last + 1, `revision ${batch.revision} follows ${last}`);
        last = batch.revision;
        assert.equal(batch.events.length, model.change(last)!.events.length);
        this.answers++;
      }
    };
    run().catch((error: Error) => this.#fail(error));
  }

  /** Compares the follower's data with the model at the same revision. */
  read(): void {
    const { process, engine } = this.behind;
    const { model } = this.cluster.observer;
    process?.deliver(() => {
      engine
        ?.range({ prefix: "k/" }, { consistency: "eventual" })
        .then(({ kvs, revision }) => {
          this.answers++;
          assert.deepEqual(
            kvs.map((kv) => [Buffer.from(kv.key).toString(), kv.text(), kv.modRevision]),
            model.range("k/", revision).map(({ key, value, modRevision }) => [key, value, modRevision]),
          );
        })
        .catch((error: Error) => this.#fail(error));
    });
  }

  get isEqual(): boolean {
    const [mine, theirs] = [this.cluster.inside(this.behind), this.cluster.inside(this.#leader)];
    return this.behind.engine?.state.kind === "ready" && mine!.appliedIndex === theirs!.appliedIndex;
  }

  async finish(): Promise<void> {
    await this.until(() => this.isEqual);
    this.write();
    await this.cluster.scheduler.advance(300);
    await this.until(() => this.isEqual);
    this.read();
    await this.cluster.scheduler.advance(100);
    assert.equal(this.cluster.observer.compareStates(this.cluster.inside(this.behind)!.appliedIndex), 3);
    if (this.#failure !== undefined) throw this.#failure;
  }
}

async function crashAt(store: "segments" | "memory", operations: number): Promise<"old" | "new" | "whole"> {
  const installation = new Installation(store);
  await installation.prepare();
  const { cluster, behind } = installation;
  const before = cluster.inside(behind)!.appliedIndex;
  let isLost = false;
  behind.disk.losePowerAfter(operations, () => {
    isLost = true;
    cluster.crash(behind);
  });
  let turns = 0;
  let equalAt = Number.POSITIVE_INFINITY;
  await installation.until(() => {
    if (turns++ % 5 === 0) installation.read();
    if (installation.isEqual) equalAt = Math.min(equalAt, cluster.scheduler.now);
    else if (turns % 40 === 0) installation.write();
    // The old state is still being removed after the new one is in place.
    return isLost || cluster.scheduler.now > equalAt + 200;
  });
  assert.ok(installation.answers > 0);
  if (!isLost) {
    behind.disk.fileSystem.clearFaults();
    await installation.finish();
    return "whole";
  }
  cluster.start(behind);
  // The state right after opening, before the leader has sent anything.
  await installation.until(() => cluster.inside(behind)?.machine !== undefined);
  const opened = cluster.inside(behind)!.appliedIndex > before ? "new" : "old";
  await installation.finish();
  return opened;
}

for (const store of ["segments", "memory"] as const) {
  test(`a follower that loses power at any file operation of an installation catches up, with the store ${store}`, async (context) => {
    const opened: string[] = [];
    // oxlint-disable-next-line no-await-in-loop -- one crash after the other
    for (let at = 0; at < OPERATIONS_MAX && opened.at(-1) !== "whole"; at++) opened.push(await crashAt(store, at));
    const count = (what: string): number => opened.filter((found) => found === what).length;
    context.diagnostic(
      `${opened.length - 1} file operations: ${count("old")} opened with the old state, ${count("new")} with the new one`,
    );
    assert.equal(opened.at(-1), "whole");
    assert.ok(count("old") > 5 && count("new") > 0);
    // The outcome is random for the few file operations during which the log references the new
    // state. After those, the follower always opens with the new state.
    assert.ok(opened.lastIndexOf("old") - opened.indexOf("new") < 5, opened.join(" "));
  });
}
