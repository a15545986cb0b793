/** Tests how a cluster automatically handles unreachable members, in virtual time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { LogRecord } from "../../src/client/settings.ts";
import type { NodeOptions } from "../../src/node/context/node-options.ts";
import { ObservedCluster } from "./observed-cluster.ts";
import type { FaultyNode } from "../../src/testing/test/faulty-cluster.ts";

const TIMING = { electionTimeoutMs: 1_000, heartbeatMs: 100 };
const AUTOPILOT_DELAYS: Partial<NodeOptions> = { replaceAfterMs: 20_000, removeAfterMs: 60_000 };

class AutopilotFixture {
  readonly cluster: ObservedCluster;
  readonly records: LogRecord[] = [];

  constructor(options: { readonly nodes: number; readonly joiners?: number; readonly node?: Partial<NodeOptions> }) {
    const engine = { ...TIMING, log: (record: LogRecord) => this.records.push(record) };
    this.cluster = new ObservedCluster({ seed: 1, ...options, engine, node: { ...AUTOPILOT_DELAYS, ...options.node } });
  }

  /** Starts the initial members, then the others, and waits until all are ready. */
  async start(): Promise<void> {
    const { initialMembers, nodes } = this.cluster;
    for (const node of initialMembers) this.cluster.start(node);
    await this.waitUntil(() => initialMembers.every(({ engine }) => engine?.state.kind === "ready"));
    for (const node of nodes) this.cluster.start(node);
    await this.waitUntil(() => nodes.every(({ engine }) => engine?.state.kind === "ready"));
    // Enough time for promotable learners to be promoted.
    await this.cluster.scheduler.advance(2_000);
  }

  async waitUntil(condition: () => boolean, withinMs = 30_000): Promise<void> {
    const { scheduler } = this.cluster;
    const deadline = scheduler.now + withinMs;
    while (!condition()) {
      assert.ok(scheduler.now < deadline, `timed out after ${withinMs} ms: ${this.roles()}`);
      await scheduler.advance(50);
    }
  }

  get leader(): FaultyNode {
    return this.cluster.nodes.find(({ engine }) => engine?.isLeader() === true)!;
  }

  follower(isVoter = true): FaultyNode {
    return this.cluster.nodes.find((node) => node !== this.leader && this.cluster.inspect(node)?.raft?.isVoter() === isVoter)!;
  }

  /** The members in the leader's committed configuration, such as "n1 n2 n3, n4 learns". */
  roles(): string {
    const raft = this.leader === undefined ? undefined : this.cluster.inspect(this.leader)?.raft;
    if (raft === undefined) return "there is no leader";
    const { incoming, learners, members } = raft.configuration;
    const names = (ids: readonly string[]): string =>
      members
        .flatMap(({ id, name }) => (ids.includes(id) ? [name] : []))
        .toSorted()
        .join(" ");
    return learners.length === 0 ? names(incoming) : `${names(incoming)}, ${names(learners)} learns`;
  }

  get logMessages(): readonly string[] {
    return this.records.flatMap(({ message, fields }) =>
      /^(replacing|demoting|removing) (an )?unreachable /.test(message) ? [`${message} (${String(fields["unreachable"])})`] : [],
    );
  }
}

/** @guarantee availability */
test("a learner replaces an unreachable voter, which is removed later", async () => {
  const fixture = new AutopilotFixture({ nodes: 4, joiners: 1 });
  await fixture.start();
  assert.equal(fixture.roles(), "n1 n2 n3, n4 learns");
  const unreachable = fixture.follower();
  const rest = ["n1", "n2", "n3", "n4"].filter((name) => name !== unreachable.name).join(" ");
  fixture.cluster.crash(unreachable);
  await fixture.cluster.scheduler.advance(19_000);
  assert.equal(fixture.roles(), "n1 n2 n3, n4 learns", "the voter may still return");
  await fixture.waitUntil(() => fixture.roles() === `${rest}, ${unreachable.name} learns`, 4_000);
  await fixture.cluster.scheduler.advance(35_000);
  assert.equal(fixture.roles(), `${rest}, ${unreachable.name} learns`);
  await fixture.waitUntil(() => fixture.roles() === rest, 10_000);
  assert.deepEqual(fixture.logMessages, [
    `replacing an unreachable voter with a learner (${unreachable.name})`,
    `removing an unreachable learner (${unreachable.name})`,
  ]);
});

/** @guarantee availability */
test("two unreachable voters out of five are demoted, and promoted again when both return", async () => {
  const fixture = new AutopilotFixture({ nodes: 5, node: { removeAfterMs: Number.POSITIVE_INFINITY } });
  await fixture.start();
  const { cluster } = fixture;
  const unreachable = cluster.nodes.filter((node) => node !== fixture.leader).slice(0, 2);
  cluster.crash(unreachable[0]!);
  await cluster.scheduler.advance(40_000);
  assert.equal(fixture.roles(), "n1 n2 n3 n4 n5", "four voters tolerate no more failures than five with one down");
  cluster.crash(unreachable[1]!);
  await fixture.waitUntil(() => fixture.roles().endsWith(`${unreachable[0]!.name} ${unreachable[1]!.name} learns`));
  // Three voters tolerate one more failure.
  const third = fixture.follower();
  cluster.crash(third);
  await cluster.scheduler.advance(5_000);
  assert.equal(fixture.leader.engine?.state.kind, "ready");
  for (const node of [third, ...unreachable]) cluster.start(node);
  await fixture.waitUntil(() => fixture.roles() === "n1 n2 n3 n4 n5");
});

/** @guarantee availability */
test("an unreachable voter out of three stays a voter if no learner can replace it", async () => {
  const fixture = new AutopilotFixture({ nodes: 3 });
  await fixture.start();
  fixture.cluster.crash(fixture.follower());
  await fixture.cluster.scheduler.advance(100_000);
  assert.equal(fixture.roles(), "n1 n2 n3");
  assert.deepEqual(fixture.logMessages, []);
});

/** @guarantee availability */
test("no member is removed because the leader itself was stopped", async () => {
  const fixture = new AutopilotFixture({ nodes: 2, joiners: 1 });
  await fixture.start();
  const { cluster } = fixture;
  assert.equal(fixture.roles(), "n1, n2 learns");
  cluster.pause(fixture.leader);
  await cluster.scheduler.advance(200_000);
  cluster.resume(fixture.leader);
  await cluster.scheduler.advance(5_000);
  assert.equal(fixture.roles(), "n1, n2 learns");
  assert.deepEqual(fixture.logMessages, []);
});

test("a new leader restarts its timers, even if it has led before", async () => {
  const fixture = new AutopilotFixture({ nodes: 4, joiners: 1 });
  await fixture.start();
  const { cluster } = fixture;
  cluster.crash(fixture.follower());
  await cluster.scheduler.advance(15_000);
  const first = fixture.leader;
  const second = fixture.follower();
  for (const next of [second, first]) {
    next.process!.deliver(() => void next.engine!.cluster.moveLeader(next.memberId));
    await fixture.waitUntil(() => fixture.leader === next);
  }
  await cluster.scheduler.advance(15_000);
  assert.equal(fixture.roles(), "n1 n2 n3, n4 learns");
  await fixture.waitUntil(() => fixture.roles() !== "n1 n2 n3, n4 learns", 10_000);
});

/** @guarantee availability */
test("a removed member learns of its removal even if there was no leader when it returned", async () => {
  const fixture = new AutopilotFixture({ nodes: 4, joiners: 1, node: { replaceAfterMs: 5_000, removeAfterMs: 10_000 } });
  await fixture.start();
  const { cluster } = fixture;
  const unreachable = fixture.follower();
  cluster.crash(unreachable);
  await fixture.waitUntil(() => !fixture.roles().includes(unreachable.name));
  // Only the removed member can reach anyone, so the others admit it as a potential leader.
  const names = cluster.nodes.map(({ name }) => name);
  cluster.network.partition(
    names,
    names.map((name) => [name, unreachable.name]),
  );
  await cluster.scheduler.advance(5_000);
  assert.equal(fixture.roles(), "there is no leader");
  cluster.start(unreachable);
  await cluster.scheduler.advance(5_000);
  assert.equal(unreachable.engine?.state.kind, "noQuorum");
  cluster.network.heal();
  await fixture.waitUntil(() => unreachable.engine?.state.kind === "removed");
  assert.equal(fixture.leader.engine?.state.kind, "ready");
});
