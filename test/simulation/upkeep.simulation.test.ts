/** Tests how a cluster automatically handles unreachable members, in virtual time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { LogRecord } from "../../src/client/settings.ts";
import type { NodeOptions } from "../../src/node/context/node-options.ts";
import { ObservedCluster } from "./observed-cluster.ts";
import type { SimCluster, SimNode } from "../../src/testing/simulated/sim-cluster.ts";

const TIMING = { electionTimeoutMs: 1_000, heartbeatMs: 100 };
const AFTER: Partial<NodeOptions> = { replaceAfterMs: 20_000, removeAfterMs: 60_000 };

class Upkept {
  readonly cluster: SimCluster;
  readonly records: LogRecord[] = [];

  constructor(options: { readonly nodes: number; readonly joiners?: number; readonly node?: Partial<NodeOptions> }) {
    const engine = { ...TIMING, log: (record: LogRecord) => this.records.push(record) };
    this.cluster = new ObservedCluster({ seed: 1, ...options, engine, node: { ...AFTER, ...options.node } });
  }

  /** Starts the initial members, then the others, and waits until all are ready. */
  async begin(): Promise<void> {
    const { founders, nodes } = this.cluster;
    for (const node of founders) this.cluster.start(node);
    await this.until(() => founders.every(({ engine }) => engine?.state.kind === "ready"));
    for (const node of nodes) this.cluster.start(node);
    await this.until(() => nodes.every(({ engine }) => engine?.state.kind === "ready"));
    // Enough time for promotable learners to be promoted.
    await this.cluster.scheduler.advance(2_000);
  }

  async until(holds: () => boolean, withinMs = 30_000): Promise<void> {
    const { scheduler } = this.cluster;
    const deadline = scheduler.now + withinMs;
    while (!holds()) {
      assert.ok(scheduler.now < deadline, `timed out after ${withinMs} ms: ${this.roles()}`);
      // oxlint-disable-next-line no-await-in-loop -- time goes on step by step
      await scheduler.advance(50);
    }
  }

  get leader(): SimNode {
    return this.cluster.nodes.find(({ engine }) => engine?.isLeader() === true)!;
  }

  follower(role = true): SimNode {
    return this.cluster.nodes.find((node) => node !== this.leader && this.cluster.inside(node)?.raft?.isVoter() === role)!;
  }

  /** The members in the leader's committed configuration, such as "n1 n2 n3, n4 learns". */
  roles(): string {
    const raft = this.leader === undefined ? undefined : this.cluster.inside(this.leader)?.raft;
    if (raft === undefined) return "there is no leader";
    const { incoming, learners, members } = raft.configuration;
    const names = (ids: readonly string[]): string =>
      members
        .flatMap(({ id, name }) => (ids.includes(id) ? [name] : []))
        .toSorted()
        .join(" ");
    return learners.length === 0 ? names(incoming) : `${names(incoming)}, ${names(learners)} learns`;
  }

  get told(): readonly string[] {
    return this.records.flatMap(({ message, fields }) =>
      / (is|are) gone: /.test(message) ? [`${message} (${String(fields["gone"])})`] : [],
    );
  }
}

test("a learner replaces an unreachable voter, which is removed later", async () => {
  const upkept = new Upkept({ nodes: 4, joiners: 1 });
  await upkept.begin();
  assert.equal(upkept.roles(), "n1 n2 n3, n4 learns");
  const gone = upkept.follower();
  const rest = ["n1", "n2", "n3", "n4"].filter((name) => name !== gone.name).join(" ");
  upkept.cluster.crash(gone);
  await upkept.cluster.scheduler.advance(19_000);
  assert.equal(upkept.roles(), "n1 n2 n3, n4 learns", "the voter may still return");
  await upkept.until(() => upkept.roles() === `${rest}, ${gone.name} learns`, 4_000);
  await upkept.cluster.scheduler.advance(35_000);
  assert.equal(upkept.roles(), `${rest}, ${gone.name} learns`);
  await upkept.until(() => upkept.roles() === rest, 10_000);
  assert.deepEqual(upkept.told, [
    `a voter is gone: a learner takes over its vote (${gone.name})`,
    `a learner is gone: it is removed (${gone.name})`,
  ]);
});

test("two unreachable voters out of five are demoted, and promoted again when both return", async () => {
  const upkept = new Upkept({ nodes: 5, node: { removeAfterMs: Number.POSITIVE_INFINITY } });
  await upkept.begin();
  const { cluster } = upkept;
  const gone = cluster.nodes.filter((node) => node !== upkept.leader).slice(0, 2);
  cluster.crash(gone[0]!);
  await cluster.scheduler.advance(40_000);
  assert.equal(upkept.roles(), "n1 n2 n3 n4 n5", "four voters tolerate no more failures than five with one down");
  cluster.crash(gone[1]!);
  await upkept.until(() => upkept.roles().endsWith(`${gone[0]!.name} ${gone[1]!.name} learns`));
  // Three voters tolerate one more failure.
  const third = upkept.follower();
  cluster.crash(third);
  await cluster.scheduler.advance(5_000);
  assert.equal(upkept.leader.engine?.state.kind, "ready");
  for (const node of [third, ...gone]) cluster.start(node);
  await upkept.until(() => upkept.roles() === "n1 n2 n3 n4 n5");
});

test("an unreachable voter out of three stays a voter if no learner can replace it", async () => {
  const upkept = new Upkept({ nodes: 3 });
  await upkept.begin();
  upkept.cluster.crash(upkept.follower());
  await upkept.cluster.scheduler.advance(100_000);
  assert.equal(upkept.roles(), "n1 n2 n3");
  assert.deepEqual(upkept.told, []);
});

test("no member is removed because the leader itself was stopped", async () => {
  const upkept = new Upkept({ nodes: 2, joiners: 1 });
  await upkept.begin();
  const { cluster } = upkept;
  assert.equal(upkept.roles(), "n1, n2 learns");
  cluster.pause(upkept.leader);
  await cluster.scheduler.advance(200_000);
  cluster.resume(upkept.leader);
  await cluster.scheduler.advance(5_000);
  assert.equal(upkept.roles(), "n1, n2 learns");
  assert.deepEqual(upkept.told, []);
});

test("a new leader restarts its timers, even if it has led before", async () => {
  const upkept = new Upkept({ nodes: 4, joiners: 1 });
  await upkept.begin();
  const { cluster } = upkept;
  cluster.crash(upkept.follower());
  await cluster.scheduler.advance(15_000);
  const first = upkept.leader;
  const second = upkept.follower();
  for (const next of [second, first]) {
    next.process!.deliver(() => void next.engine!.cluster.moveLeader(next.memberId));
    // oxlint-disable-next-line no-await-in-loop -- one after the other
    await upkept.until(() => upkept.leader === next);
  }
  await cluster.scheduler.advance(15_000);
  assert.equal(upkept.roles(), "n1 n2 n3, n4 learns");
  await upkept.until(() => upkept.roles() !== "n1 n2 n3, n4 learns", 10_000);
});

test("a removed member learns of its removal even if there was no leader when it returned", async () => {
  const upkept = new Upkept({ nodes: 4, joiners: 1, node: { replaceAfterMs: 5_000, removeAfterMs: 10_000 } });
  await upkept.begin();
  const { cluster } = upkept;
  const gone = upkept.follower();
  cluster.crash(gone);
  await upkept.until(() => !upkept.roles().includes(gone.name));
  // Only the removed member can reach anyone, so the others admit it as a potential leader.
  const names = cluster.nodes.map(({ name }) => name);
  cluster.network.partition(
    names,
    names.map((name) => [name, gone.name]),
  );
  await cluster.scheduler.advance(5_000);
  assert.equal(upkept.roles(), "there is no leader");
  cluster.start(gone);
  await cluster.scheduler.advance(5_000);
  assert.equal(gone.engine?.state.kind, "noQuorum");
  cluster.network.heal();
  await upkept.until(() => gone.engine?.state.kind === "removed");
  assert.equal(upkept.leader.engine?.state.kind, "ready");
});
