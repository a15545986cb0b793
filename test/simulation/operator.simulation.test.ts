/** Tests client address propagation and leadership transfer, in virtual time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Engine } from "../../src/engine/engine.ts";
import { internalsOf } from "../../src/engine/engine-internals.ts";
import { EngineError, type AnyEngineError } from "../../src/errors.ts";
import { ObservedCluster } from "./observed-cluster.ts";
import { createTestCluster } from "../../src/testing/test-cluster.ts";
import type { FaultyCluster, FaultyNode } from "../../src/testing/test/faulty-cluster.ts";

type ThreeNodes = readonly [FaultyNode, FaultyNode, FaultyNode];

async function startThreeMembers(seed: number): Promise<{ readonly cluster: FaultyCluster; readonly nodes: ThreeNodes }> {
  const cluster = new ObservedCluster({ seed, nodes: 3, engine: { electionTimeoutMs: 300, heartbeatMs: 30 } });
  for (const node of cluster.nodes) cluster.start(node);
  await waitUntil(cluster, () => cluster.nodes.every(({ engine }) => engine?.state.kind === "ready"));
  return { cluster, nodes: cluster.nodes as unknown as ThreeNodes };
}

async function waitUntil(cluster: FaultyCluster, condition: () => boolean): Promise<void> {
  const deadline = cluster.scheduler.now + 60_000;
  while (!condition()) {
    assert.ok(cluster.scheduler.now < deadline, "timed out after a minute");
    await cluster.scheduler.advance(10);
  }
}

/** Advances virtual time until the promise settles, and returns its outcome. */
async function settle(cluster: FaultyCluster, promise: Promise<void>): Promise<AnyEngineError | "done"> {
  let outcome: AnyEngineError | "done" | undefined;
  promise.then(
    () => (outcome = "done"),
    (error: AnyEngineError) => (outcome = error),
  );
  await waitUntil(cluster, () => outcome !== undefined);
  return outcome!;
}

function announce(node: FaultyNode, urls: readonly string[]): void {
  node.process!.deliver(() => internalsOf(node.engine!)!.addresses.add(urls));
}

function findLeader(nodes: ThreeNodes): FaultyNode {
  const leader = nodes.find(({ engine }) => engine?.isLeader() === true);
  assert.ok(leader !== undefined);
  return leader;
}

/** Returns every member's client addresses as one engine knows them, by name. */
function knownAddresses(engine: Engine): Readonly<Record<string, readonly string[]>> {
  const { members } = internalsOf(engine)!.status.members.value;
  return Object.fromEntries(members.map(({ name, clientAddresses }) => [name, clientAddresses]));
}

test("every member knows all members' client addresses, which survive restarts", async () => {
  const { cluster, nodes } = await startThreeMembers(1);
  for (const node of nodes) announce(node, [`http://${node.name}:2379`]);
  const all = { n1: ["http://n1:2379"], n2: ["http://n2:2379"], n3: ["http://n3:2379"] };
  await waitUntil(cluster, () =>
    nodes.every(({ engine }) => Object.values(knownAddresses(engine!)).every((urls) => urls.length === 1)),
  );
  for (const { engine } of nodes) assert.deepEqual(Object.fromEntries(Object.entries(knownAddresses(engine!)).toSorted()), all);
  for (const { engine } of nodes) assert.deepEqual(engine!.leader()?.clientAddresses, [`http://${findLeader(nodes).name}:2379`]);

  const index = (): number => cluster.inspect(findLeader(nodes))!.raft!.configurationIndex;
  const before = index();
  for (const node of nodes) cluster.crash(node);
  for (const node of nodes) cluster.start(node);
  await waitUntil(cluster, () => nodes.every(({ engine }) => engine?.state.kind === "ready"));
  for (const { engine } of nodes) assert.deepEqual(Object.fromEntries(Object.entries(knownAddresses(engine!)).toSorted()), all);
  for (const node of nodes) announce(node, [`http://${node.name}:2379`]);
  await cluster.scheduler.advance(5_000);
  assert.equal(index(), before);
});

/** @guarantee availability */
test("an announcement survives the loss of the leader that received it", async () => {
  for (let seed = 1; seed <= 5; seed++) {
    const { cluster, nodes } = await startThreeMembers(seed);
    const leader = findLeader(nodes);
    const others = nodes.filter((node) => node !== leader);
    const voters = cluster.inspect(leader)!.raft!.configuration.incoming;
    for (const node of others) announce(node, [`http://${node.name}:1`]);
    await cluster.scheduler.advance(seed / 5);
    cluster.crash(leader);
    await waitUntil(cluster, () => others.every(({ engine, name }) => knownAddresses(engine!)[name]?.[0] === `http://${name}:1`));
    cluster.start(leader);
    await waitUntil(
      cluster,
      () =>
        leader.engine?.state.kind === "ready" && others.every(({ name }) => knownAddresses(leader.engine!)[name]?.length === 1),
    );
    for (const node of nodes) assert.deepEqual(cluster.inspect(node)!.raft!.configuration.incoming, voters);
  }
});

test("followers are notified when the leader's client address changes", async () => {
  const { cluster, nodes } = await startThreeMembers(2);
  const leader = findLeader(nodes);
  const follower = nodes.find((node) => node !== leader)!;
  const leaderAddresses: (readonly string[] | undefined)[] = [];
  const members: number[] = [];
  const changes = follower.engine!.watchLeader()[Symbol.asyncIterator]();
  const memberChanges = follower.engine!.watchMembers()[Symbol.asyncIterator]();
  const follow = async (): Promise<void> => {
    for (;;) {
      const { done, value } = await changes.next();
      if (done === true) return;
      leaderAddresses.push(value?.clientAddresses);
    }
  };
  const followMembers = async (): Promise<void> => {
    for (;;) {
      const { done, value } = await memberChanges.next();
      if (done === true) return;
      members.push(value.index);
    }
  };
  void follow();
  void followMembers();
  announce(leader, ["http://here:1"]);
  await waitUntil(cluster, () => leaderAddresses.at(-1)?.[0] === "http://here:1");
  assert.equal(members.length, 2);
  assert.ok(members[1]! > members[0]!, "the index increases with each change");
});

/** @guarantee availability */
test("any member can transfer leadership to any voter, and writes continue", async () => {
  const { cluster, nodes } = await startThreeMembers(3);
  for (const from of nodes) {
    for (const to of nodes) {
      assert.equal(await settle(cluster, from.engine!.cluster.moveLeader(to.memberId)), "done");
      assert.equal(from.engine!.leader()?.id, to.memberId);
      const { value: members } = await from.engine!.watchMembers()[Symbol.asyncIterator]().next();
      assert.equal(members.leader, to.memberId, "a new watcher receives the current leader");
      let isWritten = false;
      void nodes[0].engine!.put("k", from.name + to.name).then(() => (isWritten = true));
      await waitUntil(cluster, () => isWritten);
    }
  }
  const before = findLeader(nodes);
  assert.equal(await settle(cluster, nodes[0].engine!.cluster.moveLeader()), "done");
  await waitUntil(cluster, () => nodes.some(({ engine, memberId }) => engine!.isLeader() && memberId !== before.memberId));
});

test("every member rejects a transfer to a member that is unknown, a learner, silent or far behind", async () => {
  const { cluster, nodes } = await startThreeMembers(4);
  const leader = findLeader(nodes);
  const [absent, requester] = nodes.filter((node) => node !== leader) as [FaultyNode, FaultyNode];
  const rejectionReasons = async (to: string | undefined): Promise<readonly string[]> => {
    const reasons: string[] = [];
    for (const { engine } of [leader, requester]) {
      const outcome = await settle(cluster, engine!.cluster.moveLeader(to));
      assert.ok(EngineError.is(outcome, "REJECTED"), String(outcome));
      assert.equal(outcome.mayHaveApplied, false);
      reasons.push(outcome.details.reason);
    }
    assert.equal(findLeader(nodes), leader);
    return reasons;
  };
  const unknown = "00000000000000ff";
  assert.deepEqual(
    await rejectionReasons(unknown),
    Array.from({ length: 2 }, () => `member ${unknown} is not a member of this cluster`),
  );
  cluster.crash(absent);
  await cluster.scheduler.advance(2_000);
  assert.deepEqual(
    await rejectionReasons(absent.memberId),
    Array.from({ length: 2 }, () => `member ${absent.memberId} is unreachable`),
  );

  // The member lacks these entries when it returns, and its disk hangs while writing them.
  let written = 0;
  for (let i = 0; i < 1_500; i++) {
    void leader.engine!.put(`k${i}`, "v".repeat(100)).then(() => written++);
    await cluster.scheduler.advance(1);
  }
  await waitUntil(cluster, () => written === 1_500);
  absent.disk.hangAt("append");
  cluster.start(absent);
  const isActive = (): boolean =>
    cluster
      .inspect(leader)!
      .raft!.progress()
      .find(({ id }) => id === absent.memberId)!.active;
  await waitUntil(cluster, isActive);
  const outcome = await settle(cluster, leader.engine!.cluster.moveLeader(absent.memberId));
  assert.ok(
    EngineError.is(outcome, "REJECTED") && outcome.details.reason === `member ${absent.memberId} has not caught up`,
    String(outcome),
  );

  const raft = cluster.inspect(leader)!.raft!;
  const { members, incoming } = raft.configuration;
  leader.process!.deliver(() => {
    assert.equal(
      raft.proposeConfiguration({
        voters: incoming.filter((id) => id !== absent.memberId),
        learners: [absent.memberId],
        members,
      }),
      undefined,
    );
  });
  await waitUntil(
    cluster,
    () => requester.engine!.leader() !== undefined && cluster.inspect(requester)!.raft!.configuration.learners.length === 1,
  );
  assert.deepEqual(
    await rejectionReasons(absent.memberId),
    Array.from({ length: 2 }, () => `member ${absent.memberId} is a learner`),
  );
});

test("a leadership transfer waits for a leader until its timeout, and an aborted one ends immediately", async () => {
  const { cluster, nodes } = await startThreeMembers(5);
  const leader = findLeader(nodes);
  const [survivor, other] = nodes.filter((node) => node !== leader) as [FaultyNode, FaultyNode];
  cluster.crash(leader);
  cluster.crash(other);
  await waitUntil(cluster, () => survivor.engine!.leader() === undefined);
  const outcome = await settle(cluster, survivor.engine!.cluster.moveLeader(survivor.memberId, { timeoutMs: 2_000 }));
  assert.ok(EngineError.is(outcome, "TIMEOUT"), String(outcome));
  assert.deepEqual([outcome.details.waitedFor, outcome.mayHaveApplied], ["leader", false]);
  const stop = new AbortController();
  const aborted = survivor.engine!.cluster.moveLeader(survivor.memberId, { signal: stop.signal });
  stop.abort();
  assert.ok(EngineError.is(await settle(cluster, aborted), "ABORTED"));
  const waiting = settle(cluster, survivor.engine!.cluster.moveLeader(survivor.memberId, { timeoutMs: 50_000 }));
  cluster.start(other);
  assert.equal(await waiting, "done");
  await assert.rejects(survivor.engine!.cluster.moveLeader("n1"), { code: "INVALID_ARGUMENT" });
});

test("a membership change waits for a leader without the node spinning", async () => {
  const { cluster, nodes } = await startThreeMembers(6);
  const [survivor, other, third] = nodes;
  cluster.crash(other);
  cluster.crash(third);
  await waitUntil(cluster, () => survivor.engine!.leader() === undefined);
  // A removal starts with a read, which waits for a quorum.
  for (const action of ["remove", "repair"] as const) {
    const changed = survivor
      .engine!.cluster[action](other.memberId, { timeoutMs: action === "remove" ? 2_000 : 5_000 })
      .then(() => {});
    const outcome = await settle(cluster, changed);
    assert.ok(EngineError.is(outcome, "TIMEOUT"), String(outcome));
    assert.deepEqual([outcome.details.waitedFor, outcome.mayHaveApplied], [action === "remove" ? "quorum" : "leader", false]);
  }
});

/** @guarantee wiped-voters */
test("a node becomes the member added for its address, even if the leader is lost meanwhile", async () => {
  for (let seed = 1; seed <= 6; seed++) {
    const cluster = new ObservedCluster({ seed, nodes: 4, joiners: 1, engine: { electionTimeoutMs: 300, heartbeatMs: 30 } });
    const [n1, n2, n3, joiner] = cluster.nodes as readonly [FaultyNode, FaultyNode, FaultyNode, FaultyNode];
    const initialMembers = [n1, n2, n3] as const;
    for (const node of initialMembers) cluster.start(node);
    await waitUntil(cluster, () => initialMembers.every(({ engine }) => engine?.state.kind === "ready"));
    // Two operators add the same member.
    const ids: string[] = [];
    for (const { engine } of [n1, n2]) void engine!.cluster.add({ peerAddress: "n4:7000" }).then(({ id }) => ids.push(id));
    await waitUntil(cluster, () => ids.length === 2);
    assert.equal(ids[0], ids[1]);
    cluster.start(joiner);
    await cluster.scheduler.advance(seed * 8);
    const lost = findLeader(initialMembers);
    cluster.crash(lost);
    await waitUntil(cluster, () => joiner.engine?.state.kind === "ready");
    cluster.start(lost);
    await waitUntil(cluster, () => cluster.nodes.every(({ engine }) => engine?.state.kind === "ready"));
    assert.equal(joiner.engine!.memberId, ids[0]);
    await waitUntil(cluster, () => cluster.inspect(lost)!.raft!.configuration.incoming.length === 4);
    const { members } = cluster.inspect(lost)!.raft!.configuration;
    assert.deepEqual(members.map(({ name }) => name).toSorted(), ["n1", "n2", "n3", "n4"]);
  }
});

test("a member with a stale view of the leader does not report a transfer to it as complete", async (t) => {
  const cluster = await createTestCluster({ seed: 1 });
  t.after(() => cluster.close());
  const first = await cluster.leader();
  const [stale, second] = cluster.engines.filter((engine) => engine !== first) as [Engine, Engine];
  cluster.partition([first.name, second.name], [stale.name]);
  await first.cluster.moveLeader(second.memberId);
  assert.equal(stale.leader()?.id, first.memberId);
  await assert.rejects(stale.cluster.moveLeader(first.memberId, { timeoutMs: 200 }), { code: "TIMEOUT" });
});

test("a single member has no target for a leadership transfer", async () => {
  const cluster = new ObservedCluster({ seed: 1, nodes: 1 });
  const node = cluster.nodes[0]!;
  cluster.start(node);
  await waitUntil(cluster, () => node.engine?.state.kind === "ready");
  const outcome = await settle(cluster, node.engine!.cluster.moveLeader());
  assert.ok(EngineError.is(outcome, "REJECTED") && outcome.details.reason === "there is no other voter", String(outcome));
  assert.equal(await settle(cluster, node.engine!.cluster.moveLeader(node.memberId)), "done");
});
