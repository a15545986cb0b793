import assert from "node:assert/strict";
import { test } from "node:test";
import { openCluster, until } from "../features/queues/test/queue-fixture.ts";
import { checkClientHealth } from "./client-health.ts";

test("embedded, namespaced and remote clients are ready only while their member has a quorum", async (context) => {
  const cluster = await openCluster(context, { nodes: 2 });
  const engine = cluster.engine("n1");
  const clients = [engine, engine.namespace("app/"), await cluster.connect()];
  for (const client of clients) assert.deepEqual(await checkClientHealth(client), { ready: true, reasons: [] });
  await cluster.crash("n2");
  await until(cluster, () => !engine.health().ready);
  for (const client of clients) {
    const { ready, reasons } = await checkClientHealth(client);
    assert.ok(!ready && reasons.length > 0);
  }
});

test("replicas with a full store stay ready, and report it", async (context) => {
  const cluster = await openCluster(context, { nodes: 3, engine: { limits: { maxDataBytes: 1 << 20 } } });
  await cluster.engine("n1").put("a", new Uint8Array(900_000));
  for (const engine of ["n1", "n2", "n3"].map((name) => cluster.engine(name))) {
    await engine.get("a");
    await assert.rejects(engine.put("b", new Uint8Array(200_000)), { code: "NO_SPACE" });
    await until(cluster, () => engine.state.kind === "full");
    const { ready, reasons } = await checkClientHealth(engine);
    assert.ok(ready && reasons[0]!.startsWith("full: "), reasons.join());
  }
});

/** @guarantee slow-or-full-disks */
test("a replica with a full disk is unready only while the others continue without it", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const leader = await cluster.leader();
  const engines = ["n1", "n2", "n3"].map((name) => cluster.engine(name));
  const follower = engines.find(({ name }) => name !== leader.name)!;
  cluster.disk(follower.name, "full");
  while (follower.state.kind !== "full") await leader.put("a", new Uint8Array(2_000));
  assert.deepEqual([follower.health().ready, leader.health().ready], [false, true]);
  for (const { name } of engines) cluster.disk(name, "full");
  await assert.rejects(
    async () => {
      for (;;) await leader.put("a", new Uint8Array(2_000));
    },
    { code: "NO_SPACE" },
  );
  await until(cluster, () => engines.every((engine) => engine.health().ready));
});

/** @guarantee slow-or-full-disks */
test("a member that restarts on a full disk is not ready until it serves reads", async (context) => {
  // In a pair, the other member cannot continue alone, so a full disk is no reason to be unready.
  const cluster = await openCluster(context, { nodes: 2 });
  const leader = await cluster.leader();
  const { name } = cluster.engines.find((engine) => engine.name !== leader.name)!;
  await leader.put("a", "1");
  await cluster.clock.advance(3_000);
  cluster.disk(name, "full");
  // Delays the read index that its first read waits for.
  cluster.link(name, leader.name, { delayMs: 200 });
  const member = await cluster.restart(name);
  let isServed = false;
  const read = member.get("a", { consistency: "eventual" }).then(() => (isServed = true));
  await until(cluster, () => member.state.kind === "full");
  assert.deepEqual({ isServed, isReady: member.health().ready }, { isServed: false, isReady: false });
  await read;
  await until(cluster, () => member.health().ready);
  assert.equal(member.state.kind, "full");
});

test("all replicas stay ready through a leadership transfer", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const leader = await cluster.leader();
  const seen = new Set<string>();
  for (const engine of ["n1", "n2", "n3"].map((name) => cluster.engine(name))) {
    await engine.waitReady();
    const observe = async (): Promise<void> => {
      for await (const { kind } of engine.watchState()) seen.add(`${kind} ${engine.health().ready}`);
    };
    void observe();
  }
  await leader.cluster.moveLeader();
  await leader.put("k", "1");
  assert.deepEqual([...seen].sort(), ["noQuorum true", "ready true"]);
});
