/** Counts the round trips and syncs of a replica's calls, in virtual time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { EngineError } from "../../src/errors.ts";
import { SessionBackend } from "../../src/features/web-sessions/adapters/session-backend.ts";
import { SimClients } from "../../src/testing/simulated/sim-clients.ts";
import { HEALTHY_DISK } from "../../src/testing/simulated/sim-disk.ts";
import { HEALTHY_LINK } from "../../src/testing/simulated/sim-network.ts";
import { SCENARIOS } from "./read-scenarios.ts";
import { openSessions, saveSession, ScriptedCluster } from "./scripted-cluster.ts";

const ROUND_TRIP_MS = 40;
const SYNC_MS = 10;

/** Thread hops and disk requests add a few milliseconds. */
function assertTakes(actualMs: number, expectedMs: number): void {
  assert.ok(actualMs >= expectedMs && actualMs < expectedMs + 4, `took ${actualMs} ms instead of ${expectedMs}`);
}

function slowDown({ network, nodes }: ScriptedCluster): void {
  network.setFaults({ ...HEALTHY_LINK, delayMinMs: ROUND_TRIP_MS / 2, delayMaxMs: ROUND_TRIP_MS / 2 });
  for (const { disk } of nodes) disk.speed = { ...HEALTHY_DISK, syncMs: SYNC_MS };
}

/** Resolves with a cluster in which every member holds a read lease. */
async function openWithLeases(options: Partial<Parameters<typeof ScriptedCluster.open>[0]> = {}): Promise<ScriptedCluster> {
  const cluster = await ScriptedCluster.open({ seed: 1, nodes: 3, ...options });
  await cluster.wait(saveSession(openSessions(cluster.members[0].engine!), "a"));
  // The first read asks for a lease, and the second reports that it is in use.
  for (let round = 0; round < 2; round++) {
    await cluster.wait(Promise.all(cluster.nodes.map(({ engine }) => openSessions(engine!).get("a"))));
    await cluster.scheduler.advance(10);
  }
  return cluster;
}

async function assertRoundTrips(count: number, options: Omit<Parameters<typeof ScriptedCluster.open>[0], "seed">): Promise<void> {
  const cluster = await ScriptedCluster.open({ seed: 1, ...options });
  const follower = cluster.members[1].engine!;
  await cluster.wait(follower.put("k", "opens the node's session"));
  slowDown(cluster);
  await cluster.scheduler.advance(200);
  assertTakes(await cluster.time(follower.get("k")), count * ROUND_TRIP_MS);
  assertTakes(await cluster.time(follower.put("k", "v")), count * ROUND_TRIP_MS + SYNC_MS);
}

/** @guarantee linearizability */
test("with two or three voters, a follower's read takes one round trip, and its write one round trip and one sync", async () => {
  for (const nodes of [2, 3]) await assertRoundTrips(1, { nodes });
});

/** @guarantee sessions */
test("a session is read without a message or any delay on a leader, a follower and a learner, unless it is linearizable", async () => {
  const cluster = await openWithLeases();
  await cluster.demote(cluster.members[2]);
  slowDown(cluster);
  await cluster.scheduler.advance(1_000);
  const { sent } = cluster.network.counts;
  // Virtual time stands still, so a read that needed the node would never resolve.
  for (const { engine } of cluster.nodes) assert.ok(await new SessionBackend(engine!).get("a"));
  assert.equal(cluster.network.counts.sent, sent);
  for (const { engine } of cluster.nodes) assertTakes(await cluster.time(openSessions(engine!, "node").get("a")), 0);
  const strict = new SessionBackend(cluster.members[1].engine!, { consistency: "linearizable" });
  assertTakes(await cluster.time(strict.get("a")), ROUND_TRIP_MS);
});

/** @guarantee sessions */
test("a save waits at most 500 ms for a dead holder, and a put of the same tick does not wait", async () => {
  for (const isRemote of [false, true]) {
    const cluster = await openWithLeases();
    const [, follower, holder] = cluster.members;
    const link = { ...HEALTHY_LINK, cut: true };
    cluster.network.setLinkFaults("c1", holder.name, link);
    const client = isRemote ? await cluster.wait(new SimClients(cluster).connect({})) : follower.engine!;
    await cluster.wait(client.put("k", "opens a session"));
    cluster.crash(holder);
    const [before, saved, after] = [client.put("k", "1"), saveSession(openSessions(client), "b"), client.put("k", "2")];
    const putMs = await cluster.time(Promise.all([before, after]));
    const saveMs = putMs + (await cluster.time(saved));
    assert.ok(putMs < 20 && saveMs > 200 && saveMs < 500 + putMs, `the puts took ${putMs} ms, and the save ${saveMs} ms`);
    assert.ok((await cluster.time(saveSession(openSessions(client), "c"))) < 20);
  }
});

test("a member stops renewing its lease 30 seconds after its last read", async () => {
  const cluster = await openWithLeases({ nodes: 2, engine: { heartbeatMs: 1_000, electionTimeoutMs: 5_000 } });
  const startedAt = cluster.scheduler.now;
  let renewedAt = 0;
  cluster.withholds = ({ kind }) => {
    if (kind === "request") renewedAt = cluster.scheduler.now;
    return false;
  };
  await cluster.scheduler.advance(32_000);
  assert.ok(renewedAt > startedAt + 29_000 && renewedAt <= startedAt + 30_000, `renewed after ${renewedAt - startedAt} ms`);
});

test("after downtime, the first reads of three members return no session that has expired", () =>
  SCENARIOS["no replica serves a session that expired while the cluster was down"]!(1));

test("closing an engine rejects a held save as possibly applied", async () => {
  const cluster = await openWithLeases();
  const [, follower, holder] = cluster.members;
  cluster.isolate(holder);
  const rejected = assert.rejects(saveSession(openSessions(follower.engine!), "b"), { code: "CLOSED", mayHaveApplied: true });
  await cluster.scheduler.advance(50);
  await cluster.wait(Promise.all([rejected, follower.engine!.close()]));
});

test("held responses that time out do not use up the capacity for responses", async () => {
  const cluster = await openWithLeases({ node: { maxResponseBytes: 2_000 } });
  const [leader, , holder] = cluster.members;
  cluster.isolate(holder);
  const store = openSessions(leader.engine!, "node", 20);
  for (let round = 0; round < 8; round++) {
    const logouts = await cluster.wait(Promise.allSettled(Array.from({ length: 20 }, () => store.destroy("b"))));
    for (const logout of logouts)
      assert.ok(logout.status === "rejected" && EngineError.is(logout.reason, "TIMEOUT") && logout.reason.mayHaveApplied);
  }
  assert.ok(await cluster.wait(store.get("a")));
});
