/** Tests the remote client in virtual time, where each fault can be timed precisely. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import type { Client, ConnectOptions, WatchBatch } from "../../src/index.ts";
import { buildSimulator } from "../simulation/mutants/mutant-bundle.ts";
import { createTestCluster, type TestCluster } from "../../src/testing/test-cluster.ts";
import { simulate } from "../../src/remote/test/counting-simulation.ts";
import { seeds, unlessShort } from "../support/depth.ts";

const NODES = ["n1", "n2", "n3"];

interface Fixture {
  readonly cluster: TestCluster;
  readonly client: Client;
  /** The names of the leader, to which the client is connected, and of the followers. */
  readonly leader: string;
  readonly followers: readonly string[];
  /** Resolves with the virtual milliseconds that the promise took to resolve. */
  timed(promise: Promise<unknown>): Promise<number>;
}

async function setUp(context: TestContext, options: Omit<ConnectOptions, "endpoints"> = {}): Promise<Fixture> {
  const cluster = await createTestCluster({ seed: 1 });
  context.after(() => cluster.close());
  const client = await cluster.connect(options);
  await client.put("first", "");
  await cluster.clock.sleep(1_000);
  const { name: leader, memberId } = await cluster.leader();
  assert.equal((await client.maintenance.status()).memberId, memberId);
  const timed = async (promise: Promise<unknown>): Promise<number> => {
    const startedAt = cluster.clock.now().getTime();
    await promise;
    return cluster.clock.now().getTime() - startedAt;
  };
  return { cluster, client, leader, followers: NODES.filter((name) => name !== leader), timed };
}

/** @guarantee remote-clients */
test("each write through connect() is applied once, and watches miss nothing, while responses and leaders are lost", async () => {
  for (const seed of seeds(1)) {
    const connections = await simulate(seed).catch((cause: unknown) => Promise.reject(new Error(`seed ${seed}`, { cause })));
    assert.ok(connections > 4, `seed ${seed} broke too few connections`);
  }
});

const MUTANTS = {
  "a retry that applies twice through connect()": {
    file: "remote/routing/router.ts",
    find: " || routed.sequence !== undefined) return true;",
    replace: ") return true; routed.isInDoubt = false; if (routed.sequence) this.#session.settle(routed.sequence, undefined);",
    expectedFailure: /each call is applied once/,
  },
  "a watch that is resumed at the present": {
    file: "protocol/resumable-watch.ts",
    find: "fromRevision: this.#nextRevision,",
    replace: "",
    expectedFailure: /each watch sees each change once/,
  },
};

for (const [name, mutant] of unlessShort(Object.entries(MUTANTS))) {
  /** @guarantee remote-clients */
  test(`detects the mutant: ${name}`, async (context) => {
    const simulator = await buildSimulator<typeof simulate>([mutant], "src/remote/test/counting-simulation.ts");
    context.after(() => simulator.close());
    await assert.rejects(simulator.simulate(1), mutant.expectedFailure);
  });
}

/** @guarantee remote-clients */
test("a client follows the leader, and its writes stay in order meanwhile", async (context) => {
  const { cluster, client, followers } = await setUp(context);
  const { memberId } = cluster.engine(followers[0]!);
  const moved = client.cluster.moveLeader(memberId);
  const counts: Promise<number>[] = [];
  for (let step = 0; step < 30; step++) {
    for (let i = 0; i < (step === 0 ? 2_000 : 10); i++) counts.push(client.increment("n"));
    await cluster.clock.sleep(2);
  }
  await moved;
  assert.ok((await Promise.all(counts)).every((count, index) => count === index + 1));
  await cluster.clock.sleep(500);
  assert.equal((await client.maintenance.status()).memberId, memberId);
});

/** @guarantee remote-clients */
test("a hung member delays a call by at most the connect timeout, even if a second one hangs too", async (context) => {
  const { cluster, client, leader, followers, timed } = await setUp(context);
  for (const name of [leader, followers[0]!]) cluster.link(name, "c1", "cut");
  assert.ok((await timed(client.increment("n"))) <= 2_000);
  assert.ok((await timed(client.increment("n"))) < 100, "leader discovery must not delay calls");
  assert.equal((await client.get("n"))?.text(), "2");
});

/** @guarantee remote-clients */
test("a watch on a half-open connection resumes elsewhere within pingTimeoutMs", async (context) => {
  const { cluster, client, leader, timed } = await setUp(context, { pingTimeoutMs: 3_000 });
  const watch = client.watch("k");
  await watch.ready();
  cluster.link(leader, "c1", "cut");
  const { revision } = await cluster.engine(leader).put("k", "v");
  const next = watch[Symbol.asyncIterator]().next();
  assert.ok((await timed(next)) <= 3_100);
  assert.equal((await next).value.revision, revision);
});

/** @guarantee remote-clients */
test("a watch sees its client's next write, even if the connection breaks before it is registered", async (context) => {
  const { cluster, client, leader } = await setUp(context);
  cluster.link(leader, "c1", "cut");
  const watch = client.watch("k");
  const { revision } = await client.put("k", "v");
  const { value } = await watch[Symbol.asyncIterator]().next();
  assert.deepEqual([value.kind, value.revision], ["events", revision]);
});

/** @guarantee remote-clients */
test("a reset, a large revision and a scan resume midway on another member", async (context) => {
  const { cluster, client, leader } = await setUp(context);
  const keys = Array.from({ length: 50 }, (_, i) => `big/${100 + i}`);
  await Promise.all(keys.map((key) => client.put(key, "x".repeat(100_000))));
  const initial = client.watch({ prefix: "big/" }, { initial: true });
  const scan = client.scan({ prefix: "big/" });
  await cluster.clock.sleep(100);
  await cluster.restart(leader);
  const reset = (await initial[Symbol.asyncIterator]().next()).value as WatchBatch;
  assert.deepEqual(reset.kind === "reset" && reset.kvs.map(({ key }) => key), keys);
  const seen: string[] = [];
  for await (const { key } of scan) seen.push(key);
  assert.deepEqual(seen.splice(0), keys);
  const deletions = client.watch({ prefix: "big/" }, { prevKv: true });
  await client.delete({ prefix: "big/" });
  await cluster.clock.sleep(1_000);
  await cluster.crash((await cluster.leader()).name);
  for await (const batch of deletions) {
    assert.ok(batch.kind === "events" && batch.events.length < keys.length);
    for (const event of batch.events) if (event.kind === "delete") seen.push(event.key);
    if (batch.more !== true) break;
  }
  assert.deepEqual(seen, keys);
});

/** @guarantee remote-clients */
test("a lagging member is not mistaken for a restore, and never serves the client older data", async (context) => {
  const { cluster, client, leader, followers } = await setUp(context, { timeoutMs: 20_000 });
  const [lagging, other] = followers as [string, string];
  const batches = client.watch("k", { progressMs: 0 })[Symbol.asyncIterator]();
  cluster.partition([leader, other]);
  await client.put("k", "new");
  await batches.next();
  cluster.partition([leader, other], [lagging, "c1"]);
  const read = client.get("k", { consistency: "eventual" });
  await cluster.clock.sleep(6_000);
  cluster.heal();
  assert.equal((await read)?.text(), "new");
  await client.put("k", "newer");
  assert.equal((await batches.next()).value.kind, "events");
});

/** @guarantee remote-clients */
test("a remote lease survives a failover, and a partitioned client loses it before its key is deleted", async (context) => {
  const { cluster, client, leader, followers } = await setUp(context);
  const lease = await client.lease({ ttlMs: 6_000 });
  await client.put("k", "v", { lease });
  await cluster.crash(leader);
  await cluster.clock.sleep(15_000);
  lease.throwIfLost();
  cluster.partition(followers, ["c1"]);
  await cluster.engine(followers[0]!).watch("k", { progressMs: 0 })[Symbol.asyncIterator]().next();
  assert.ok(lease.signal.aborted);
});

/** @guarantee remote-clients */
test("without a quorum or an endpoint, remote calls fail fast with UNAVAILABLE", async (context) => {
  const { cluster, client, leader, followers, timed } = await setUp(context);
  for (const name of followers) await cluster.crash(name);
  await assert.rejects(client.put("k", "v"), { code: "TIMEOUT", mayHaveApplied: true });
  await cluster.clock.sleep(3_000);
  const rejection = { code: "UNAVAILABLE", mayHaveApplied: false, isRetryable: true };
  for (const caller of [client, await cluster.connect()]) {
    assert.ok((await timed(assert.rejects(caller.put("k", "v"), { ...rejection, details: { reason: "noQuorum" } }))) < 10);
    assert.ok((await timed(assert.rejects(caller.get("k"), rejection))) < 10);
    assert.notEqual(await caller.get("first", { consistency: "eventual" }), undefined);
  }
  await cluster.crash(leader);
  await cluster.clock.sleep(100);
  assert.ok((await timed(assert.rejects(client.get("k"), { ...rejection, details: { reason: "noEndpoint" } }))) < 10);
  const unboundedPut = client.put("k", "patient", { timeoutMs: Number.POSITIVE_INFINITY });
  for (const name of NODES) await cluster.restart(name);
  await unboundedPut;
  assert.equal((await client.get("k"))?.text(), "patient");
});

/** @guarantee remote-clients */
test("a call can wait longer than a member does, and a write succeeds after the session expires", async (context) => {
  const { cluster, client } = await setUp(context);
  const { revision } = await client.put("k", "1");
  const read = client.get("k", { minRevision: revision + 1, timeoutMs: 200_000 });
  await cluster.clock.sleep(130_000);
  await client.put("k", "2");
  assert.equal((await read)?.text(), "2");
});

/** @guarantee remote-clients */
test("a write whose session expires before it can be resent reports that it may have been applied", async (context) => {
  const { cluster, client } = await setUp(context);
  for (const name of NODES) cluster.link(name, "c1", "cut");
  const incrementRejected = assert.rejects(client.increment("n", 1, { timeoutMs: 200_000 }), {
    code: "REJECTED",
    mayHaveApplied: true,
  });
  await cluster.clock.sleep(125_000);
  cluster.heal();
  await incrementRejected;
  assert.equal(await client.increment("n"), 2);
});

/** @guarantee remote-clients */
test("closing a remote client releases its locks and ends its calls, even if no server responds", async (context) => {
  const { cluster, client, leader, timed } = await setUp(context);
  await client.lock("l", { leaseTtlMs: 60_000 });
  const last = client.put("k", "v");
  assert.ok((await timed(client.close())) < 200);
  await last;
  assert.equal(await cluster.engine(leader).count({ prefix: "l/" }), 0);
  await assert.rejects(client.get("k"), { code: "CLOSED" });
  const second = await cluster.connect();
  await second.put("k", "v");
  await cluster.clock.sleep(500);
  cluster.partition(NODES, ["c2"]);
  const putRejected = assert.rejects(second.put("k", "w"), { code: "CLOSED", mayHaveApplied: true });
  assert.ok((await timed(second.close())) <= 1_100);
  await putRejected;
});

/** @guarantee remote-clients */
test("a remote client can change membership, including removing the member that it is connected to", async (context) => {
  const { cluster, client, leader } = await setUp(context);
  const { id } = await client.cluster.add({ peerAddress: "n4:7000", role: "learner" });
  assert.equal(
    (await client.cluster.updateAddress(id, "n5:7000")).members.find((member) => member.id === id)?.peerAddress,
    "n5:7000",
  );
  await assert.rejects(client.cluster.promote(id), { code: "REJECTED" });
  assert.equal((await client.cluster.remove(id)).members.length, 3);
  assert.equal((await client.cluster.remove(cluster.engine(leader).memberId)).members.length, 2);
  assert.equal(await client.increment("n"), 1);
});
