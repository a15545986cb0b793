/** Races of follower commits and read leases that random faults would take too long to find. Each rejects if a read is stale. */
import assert from "node:assert/strict";
import { SimClients } from "../../src/testing/simulated/sim-clients.ts";
import type { Scenarios } from "./scenario-tests.ts";
import { openSessions, saveSession, ScriptedCluster } from "./scripted-cluster.ts";
import type { FaultyNode } from "../../src/testing/test/faulty-cluster.ts";

const ID = "a";
const SHORT_TTL_MS = 10_000;
const READS = 200;

const logOut = ({ engine }: FaultyNode): Promise<boolean> => openSessions(engine!).destroy(ID);

/** Resolves with a cluster that has one session. */
async function openWithSession(options: Parameters<typeof ScriptedCluster.open>[0], ttlMs?: number): Promise<ScriptedCluster> {
  const cluster = await ScriptedCluster.open(options);
  await cluster.wait(saveSession(openSessions(cluster.members[0].engine!), ID, 1, ttlMs));
  return cluster;
}

/** Makes the node ask for a lease, and lets the grant arrive. */
async function startReading(cluster: ScriptedCluster, { engine }: FaultyNode): Promise<void> {
  assert.ok(await cluster.wait(openSessions(engine!).get(ID)));
  await cluster.scheduler.advance(10);
}

/** A read may wait, but must not find the session, neither in shared memory nor through the node. */
async function assertEnded(cluster: ScriptedCluster, { name, engine }: FaultyNode): Promise<void> {
  const reads = (["shared", "shared", "node"] as const).map(async (path) => (await openSessions(engine!, path).get(ID)) && path);
  const paths = (await cluster.resultsWithin(5, reads)).filter((path) => path !== undefined);
  assert.ok(paths.length === 0, `stale session on ${name}: ${paths.join()}`);
}

/** Returns a cluster whose last member holds a lease that it has just been granted. */
async function openWithHolder(seed: number, nodes = 3): Promise<ScriptedCluster> {
  const cluster = await openWithSession({ seed, nodes });
  await startReading(cluster, cluster.members.at(-1)!);
  return cluster;
}

/** Elects the successor, while the leader and one follower hear only each other. */
async function deposeUnnoticed(
  cluster: ScriptedCluster,
  leader: FaultyNode,
  successor: FaultyNode,
  follower: FaultyNode,
): Promise<void> {
  const isBehind = (node: FaultyNode | undefined): boolean => node === leader || node === follower;
  await cluster.scheduler.advance(200);
  cluster.withholds = ({ from, to, kind }) => isBehind(from) !== isBehind(to) && kind !== "TimeoutNow";
  cluster.raft(leader).transferLeadership(successor.memberId);
  await cluster.until(() => cluster.raft(successor).ready);
}

export const SCENARIOS: Scenarios = {
  /** @guarantee linearizability */
  "no kind of read misses a write that a follower has committed by itself": async (seed) => {
    for (const nodes of [2, 3]) {
      const cluster = await ScriptedCluster.open({ seed, nodes });
      const [leader, follower] = cluster.members;
      await cluster.wait(follower.engine!.put("k", "old"));
      await cluster.scheduler.advance(200);
      cluster.withholds = ({ kind }) => kind === "AppendEntriesReply";
      await cluster.wait(follower.engine!.put("k", "new"));
      await cluster.scheduler.advance(2);
      const levels = [{}, { consistency: "lease" }, { consistency: "eventual", maxStalenessMs: 1 }] as const;
      const reads = cluster.nodes.flatMap(({ engine }) => levels.map(async (level) => (await engine!.get("k", level))?.text()));
      assert.ok(!(await cluster.resultsWithin(20, reads)).includes("old"), "stale read");
      assert.ok(cluster.raft(leader).commitIndex < cluster.raft(follower).commitIndex);
      cluster.withholds = () => false;
      assert.deepEqual(new Set(await cluster.wait(Promise.all(reads))), new Set(["new"]));
    }
  },

  "a read asks only a quorum, and turns to the other followers if one of those is silent": async (seed) => {
    for (const nodes of [3, 5]) {
      const cluster = await ScriptedCluster.open({ seed, nodes });
      const [leader, ...followers] = cluster.members;
      const asked: FaultyNode[] = [];
      const timeReads = async (silent: FaultyNode | undefined): Promise<number[]> => {
        asked.length = 0;
        cluster.withholds = ({ to, kind }) => {
          if (kind === "Heartbeat") asked.push(to!);
          return to === silent;
        };
        const latenciesMs: number[] = [];
        while (latenciesMs.length < READS) latenciesMs.push(await cluster.time(leader.engine!.get("k")));
        return latenciesMs;
      };
      await cluster.scheduler.advance(200);
      const usualMs = Math.max(...(await timeReads(undefined)));
      assert.ok(asked.length < 1.25 * READS * (followers.length / 2), `${asked.length} heartbeats for ${READS} reads`);
      for (let turn = 0; turn < 2; turn++) {
        await timeReads(undefined);
        const latenciesMs = await timeReads(asked.at(-1));
        assert.ok(Math.max(...latenciesMs) <= 4 * usualMs + 1, `a read waited ${Math.max(...latenciesMs)} ms`);
        assert.ok(latenciesMs.filter((ms) => ms > 1.5 * usualMs).length <= 2, "more than the first reads waited");
      }
    }
  },

  /** @guarantee linearizability */
  "a read is not confirmed by a follower that was not asked": async (seed) => {
    const cluster = await ScriptedCluster.open({ seed, nodes: 3 });
    const [leader, successor] = cluster.members;
    await cluster.wait(leader.engine!.put("k", "old"));
    await cluster.scheduler.advance(200);
    cluster.withholds = ({ from, to, kind }) => (from === leader || to === leader) && kind !== "TimeoutNow";
    cluster.raft(leader).transferLeadership(successor.memberId);
    await cluster.wait(successor.engine!.put("k", "new"));
    const results = await cluster.resultsWithin(20, [leader.engine!.get("k").then((kv) => kv?.text())]);
    assert.ok(!results.includes("old"), "stale read");
  },

  "a follower waits for a new leader's disk, whatever the old leader has announced": async (seed) => {
    const cluster = await ScriptedCluster.open({ seed, nodes: 3 });
    const [leader, follower, successor] = cluster.members;
    const { commitIndex } = cluster.raft(follower);
    cluster.withholds = ({ from, kind }) =>
      (from === leader && kind === "AppendEntries") || (from === follower && kind === "RequestVote");
    await cluster.resultsWithin(10, [follower.engine!.put("k", "v")]);
    cluster.kill(leader);
    await cluster.until(() => cluster.raft(successor).role === "leader");
    successor.disk.hang();
    await cluster.scheduler.advance(20);
    assert.ok(cluster.raft(follower).persistedIndex > commitIndex);
    assert.equal(cluster.raft(follower).commitIndex, commitIndex);
  },

  "a deposed leader confirms no read of one of five voters, or of a learner": async (seed) => {
    for (const nodes of [5, 4]) {
      const cluster = await ScriptedCluster.open({ seed, nodes });
      const [leader, successor, reader] = cluster.members;
      if (nodes === 4) await cluster.demote(reader);
      await deposeUnnoticed(cluster, leader, successor, reader);
      await cluster.wait(successor.engine!.put("k", "v"));
      assert.deepEqual(await cluster.resultsWithin(20, [reader.engine!.get("k")]), [], `stale read with ${nodes} members`);
    }
  },

  "a holder that lacks a logout confirms it at once, and serves nothing": async (seed) => {
    const cluster = await openWithHolder(seed);
    const [, origin, holder] = cluster.members;
    cluster.withholds = ({ to, kind }) => to === holder && kind === "AppendEntries";
    assert.ok((await cluster.time(logOut(origin))) < 20);
    await assertEnded(cluster, holder);
  },

  "a late grant does not undo an invalidation": async (seed) => {
    const cluster = await openWithHolder(seed);
    const [, origin, holder] = cluster.members;
    cluster.withholds = ({ to, kind }) => to === holder && (kind === "AppendEntries" || kind === "grant");
    await cluster.until(() => cluster.withheld.some(({ kind }) => kind === "grant"));
    await cluster.wait(logOut(origin));
    cluster.withheld.find(({ kind }) => kind === "grant")!.deliver();
    await cluster.scheduler.advance(1);
    await assertEnded(cluster, holder);
  },

  "a leader that lacks a follower's logout serves nothing under its own lease": async (seed) => {
    const cluster = await openWithSession({ seed, nodes: 2 });
    const [leader, origin] = cluster.members;
    await startReading(cluster, leader);
    cluster.withholds = ({ kind }) => kind === "AppendEntriesReply";
    assert.ok((await cluster.time(logOut(origin))) < 20);
    await assertEnded(cluster, leader);
  },

  /** @guarantee sessions */
  "a logout outlasts the lease of a holder that is cut off": async (seed) => {
    for (const position of [0, 1]) {
      const cluster = await openWithHolder(seed);
      const holder = cluster.members[2];
      cluster.isolate(holder);
      await cluster.wait(logOut(cluster.members[position]!));
      await assertEnded(cluster, holder);
    }
  },

  /** @guarantee sessions */
  "a logout outlasts a lease that an earlier leader has granted": async (seed) => {
    const cluster = await openWithHolder(seed);
    const [leader, successor, holder] = cluster.members;
    cluster.isolate(holder);
    cluster.raft(leader).transferLeadership(successor.memberId);
    await cluster.until(() => cluster.raft(successor).ready);
    await cluster.wait(logOut(successor));
    await assertEnded(cluster, holder);
  },

  "a lease counts from its request, however late the grant arrives": async (seed) => {
    const cluster = await openWithHolder(seed);
    const [leader, , holder] = cluster.members;
    cluster.withholds = ({ kind }) => kind === "grant";
    await cluster.until(() => cluster.withheld.length > 0);
    cluster.isolate(holder);
    cluster.scheduler.after(300, () => cluster.withheld[0]!.deliver());
    await cluster.wait(logOut(leader));
    await assertEnded(cluster, holder);
  },

  /** @guarantee sessions */
  "a suspension ends a lease": async (seed) => {
    const cluster = await openWithHolder(seed);
    const [leader, , holder] = cluster.members;
    cluster.isolate(holder);
    cluster.suspend(holder);
    await cluster.wait(logOut(leader));
    cluster.wake(holder);
    await assertEnded(cluster, holder);
  },

  /** @guarantee sessions */
  "a logout that connect() repeats on another member waits like the first attempt": async (seed) => {
    const cluster = await openWithSession({ seed, nodes: 5 });
    const [leader, , holder] = cluster.members;
    const link = cluster.network.linkFaults("c1", leader.name);
    for (const { name } of [leader, holder]) cluster.network.setLinkFaults("c1", name, { ...link, cut: true });
    const store = openSessions(await cluster.wait(new SimClients(cluster).connect({})));
    await cluster.wait(saveSession(store, "other"));
    await startReading(cluster, holder);
    cluster.withholds = ({ from, to, kind }) => from === holder || to === holder || kind === "publish";
    const destroyed = store.destroy(ID);
    await cluster.until(() => cluster.withheld.some(({ kind }) => kind === "publish"));
    cluster.kill(cluster.withheld.find(({ kind }) => kind === "publish")!.from!);
    assert.ok(await cluster.wait(destroyed), "the retry gets the original result");
    await assertEnded(cluster, holder);
  },

  "a leader that is deposed during a request grants nothing": async (seed) => {
    const cluster = await openWithSession({ seed, nodes: 5 });
    const [leader, successor, holder] = cluster.members;
    await deposeUnnoticed(cluster, leader, successor, holder);
    await cluster.scheduler.advance(400);
    await cluster.resultsWithin(5, [openSessions(holder.engine!).get(ID)]);
    cluster.withholds = ({ kind }) => kind === "request";
    await cluster.scheduler.advance(350);
    cluster.isolate(holder);
    await cluster.wait(logOut(successor));
    await assertEnded(cluster, holder);
  },

  "a grant from before a restart matches no request": async (seed) => {
    const cluster = await openWithSession({ seed, nodes: 3 });
    const [leader, , holder] = cluster.members;
    cluster.withholds = ({ kind }) => kind === "grant";
    await startReading(cluster, holder);
    cluster.kill(holder);
    cluster.start(holder);
    await cluster.scheduler.advance(1_500);
    cluster.isolate(holder);
    await cluster.wait(logOut(leader));
    await assertEnded(cluster, holder);
    cluster.withheld[0]!.deliver();
    await cluster.scheduler.advance(1);
    await assertEnded(cluster, holder);
  },

  /** @guarantee sessions */
  "no replica serves a session that expired while the cluster was down": async (seed) => {
    const cluster = await openWithSession({ seed, nodes: 3 }, SHORT_TTL_MS);
    for (const node of cluster.nodes) cluster.crash(node);
    await cluster.scheduler.advance(6 * SHORT_TTL_MS);
    const reads: Promise<unknown>[] = [];
    cluster.onOpened = (_, engine) => void reads.push(openSessions(engine).get(ID));
    for (const node of cluster.nodes) cluster.start(node);
    await cluster.until(() => reads.length === 3);
    assert.ok(!(await cluster.wait(Promise.all(reads))).some(Boolean), "stale session after a restart");
  },

  "a holder that applies a time mark after its grant uses the new time": async (seed) => {
    const cluster = await openWithSession({ seed, nodes: 3 }, SHORT_TTL_MS);
    const holder = cluster.members[2];
    await startReading(cluster, holder);
    for (const node of cluster.nodes) cluster.suspend(node);
    // The session has expired too recently to be deleted.
    await cluster.scheduler.advance(SHORT_TTL_MS);
    cluster.withholds = ({ to, kind }) => to === holder && kind === "AppendEntries";
    for (const node of cluster.nodes) cluster.wake(node);
    await cluster.scheduler.advance(500);
    const { appliedIndex } = cluster.inspect(holder)!;
    cluster.isolate(holder);
    for (const frame of cluster.withheld.splice(0)) frame.deliver();
    await cluster.until(() => cluster.inspect(holder)!.appliedIndex > appliedIndex);
    await assertEnded(cluster, holder);
  },
};
