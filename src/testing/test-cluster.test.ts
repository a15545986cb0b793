import assert from "node:assert/strict";
import { test } from "node:test";
import type { Client } from "../client/client.ts";
import { EngineError } from "../errors.ts";
import { createTestCluster } from "./index.ts";

/**
 * A small application in which several processes increment one counter, each write conditional on
 * the counter being unchanged since it was read.
 */
class Counter {
  readonly #client: Client;
  readonly #key: string;

  constructor(client: Client, name: string) {
    this.#client = client;
    this.#key = `counters/${name}`;
  }

  async increment(): Promise<number> {
    for (;;) {
      const before = (await this.#client.get(this.#key))?.text();
      const next = Number(before ?? "0") + 1;
      if (await this.#client.compareAndSwap(this.#key, before, String(next))) return next;
    }
  }
}

test("a small application counts correctly while its leader crashes", async () => {
  const cluster = await createTestCluster({ seed: 42 });
  try {
    const runClient = async (name: string): Promise<number> => {
      const counter = new Counter(cluster.engine(name), "visits");
      for (let count = 0; count < 20; count++) {
        await counter.increment();
        await cluster.clock.sleep(10);
      }
      return 20;
    };
    const leader = await cluster.leader();
    const others = ["n1", "n2", "n3"].filter((name) => name !== leader.name);
    const working = Promise.all(others.map(runClient));
    await cluster.clock.sleep(100);
    await cluster.crash(leader.name);
    const counted = (await working).reduce((sum, count) => sum + count, 0);
    const [first] = others;
    assert.ok(first !== undefined);
    assert.equal((await cluster.engine(first).get("counters/visits"))?.text(), String(counted));
    const restarted = await cluster.restart(leader.name);
    // Peers back off before redialing a machine that did not respond.
    await restarted.waitReady({ timeoutMs: 30_000 });
    assert.equal((await restarted.get("counters/visits"))?.text(), "40");
  } finally {
    await cluster.close();
  }
});

test("a lease survives the loss of the leader, and expires after its holder's machine crashes", async () => {
  const cluster = await createTestCluster({ seed: 7 });
  try {
    const leader = await cluster.leader();
    const [holder, other] = cluster.engines.filter(({ name }) => name !== leader.name);
    assert.ok(holder !== undefined && other !== undefined);
    const lease = await holder.lease({ ttlMs: 10_000 });
    await holder.put("worker", "here", { lease });
    await cluster.crash(leader.name);
    await cluster.clock.sleep(60_000);
    lease.throwIfLost();
    assert.equal((await other.get("worker"))?.lease, lease.id);
    assert.deepEqual(await lease.renew(), { ttlMs: 10_000 });
    await cluster.restart(leader.name);
    await cluster.crash(holder.name);
    await cluster.clock.sleep(8_000);
    assert.equal((await other.get("worker"))?.text(), "here");
    const info = await other.leases.get(lease.id, { keys: true });
    assert.ok(info !== undefined && info.remainingMs < 2_500 && info.keys.length === 1);
    await cluster.clock.sleep(10_000);
    assert.equal(await other.get("worker"), undefined);
    assert.equal(lease.remainingMs(), 0);
    assert.throws(() => lease.throwIfLost(), { code: "LOST" });
    await lease.close();
  } finally {
    await cluster.close();
  }
});

test("ten virtual seconds pass instantly, and a key with a TTL expires", async () => {
  const cluster = await createTestCluster({ seed: 1 });
  try {
    const engine = cluster.engine("n2");
    const before = cluster.clock.now();
    await engine.put("lamp", "lit", { ttlMs: 10_000 });
    const watch = engine.watch("lamp", { only: "deletes", progressMs: 0 });
    await cluster.clock.advance(9_000);
    assert.equal((await engine.get("lamp"))?.text(), "lit");
    const { value: batch } = await watch[Symbol.asyncIterator]().next();
    assert.equal(batch?.kind, "events");
    assert.ok(cluster.clock.now().getTime() - before.getTime() >= 10_000);
    assert.equal(await engine.get("lamp"), undefined);
    await watch.close();
  } finally {
    await cluster.close();
  }
});

test("a minority does not serve, and catches up after the network heals", async () => {
  const cluster = await createTestCluster({ seed: 2 });
  try {
    cluster.partition(["n1"], ["n2", "n3"]);
    await cluster.engine("n2").put("a", "1");
    await assert.rejects(cluster.engine("n1").get("a", { timeoutMs: 2_000 }), (error) => EngineError.is(error, "TIMEOUT"));
    await cluster.settle();
    assert.equal((await cluster.engine("n1").get("a", { consistency: "eventual" }))?.text(), "1");
  } finally {
    await cluster.close();
  }
});

test("acknowledged writes survive a crash of all members, and calls to a crashed engine end", async () => {
  const cluster = await createTestCluster({ seed: 3 });
  try {
    await cluster.engine("n1").put("a", "1");
    const staleEngine = cluster.engine("n1");
    const watch = cluster.engine("n3").watch("a");
    const next = watch[Symbol.asyncIterator]().next();
    for (const name of ["n1", "n2", "n3"]) await cluster.crash(name);
    await assert.rejects(next, (error) => EngineError.is(error, "CLOSED"));
    assert.throws(() => cluster.engine("n1"), /n1 is down/);
    // Synchronous methods still return, and everything else rejects.
    assert.equal(staleEngine.isLeader(), false);
    assert.equal(staleEngine.health().live, false);
    const isClosedError = (error: unknown): boolean => EngineError.is(error, "CLOSED");
    await assert.rejects(staleEngine.get("a"), isClosedError);
    for (const stream of [staleEngine.watch("a"), staleEngine.scan({ prefix: "a" }), staleEngine.watchState()]) {
      await assert.rejects(async () => {
        for await (const _ of stream) assert.fail("a crashed machine delivered an item");
      }, isClosedError);
    }
    for (const name of ["n1", "n2", "n3"]) await cluster.restart(name);
    await cluster.settle();
    assert.equal((await cluster.engine("n2").get("a"))?.text(), "1");
  } finally {
    await cluster.close();
  }
});

test("after a crash, each method of an engine and of its handles ends in the way that its type promises", async () => {
  await using cluster = await createTestCluster({ seed: 3, nodes: 1 });
  const engine = cluster.engine("n1");
  const [queue, election, view] = [engine.queue("mail"), engine.election("chair"), await engine.view("a")];
  const worker = queue.work(() => {});
  await cluster.crash("n1");
  const closed = { code: "CLOSED" };
  for (const stream of [queue.watchJob("1"), engine.maintenance.snapshot(), election.watchLeader(), view.watchChanges()])
    await assert.rejects(async () => {
      for await (const _ of stream) assert.fail("a crashed machine delivered an item");
    }, closed);
  await using watch = engine.watch("a");
  await assert.rejects(watch.ready(), closed);
  // An engine and a view have synchronous methods of these names.
  await assert.rejects(election.leader(), closed);
  await assert.rejects(queue.get("1"), closed);
  assert.deepEqual([engine.leader(), view.get("a"), worker.setConcurrency(2)], [undefined, undefined, undefined]);
  assert.throws(() => engine.namespace("a/"), closed);
  assert.equal(engine.unref(), engine);
});

test("a paused leader is replaced, a full disk is reported, and both recover", async () => {
  const cluster = await createTestCluster({ seed: 4, engine: { electionTimeoutMs: 300, heartbeatMs: 30 } });
  try {
    const leader = await cluster.leader();
    cluster.pause(leader.name);
    const other = ["n1", "n2", "n3"].find((name) => name !== leader.name);
    assert.ok(other !== undefined);
    await cluster.engine(other).put("a", "1");
    cluster.resume(leader.name);
    await cluster.settle();
    assert.equal((await cluster.engine(leader.name).get("a"))?.text(), "1");
    cluster.disk(other, "failing");
    await cluster.engine(leader.name).put("a", "2");
    await cluster.clock.advance(1_000);
    assert.equal(cluster.engine(other).state.kind, "failed");
    cluster.disk(other, "ok");
    const restarted = await cluster.restart(other);
    // Peers back off before redialing a machine that did not respond.
    await restarted.waitReady({ timeoutMs: 30_000 });
    assert.equal((await restarted.get("a"))?.text(), "2");
  } finally {
    await cluster.close();
  }
});

test("the same seed gives the same run", async () => {
  const run = async (): Promise<readonly number[]> => {
    const cluster = await createTestCluster({ seed: 7 });
    const times = [cluster.clock.now().getTime()];
    for (let count = 0; count < 5; count++) {
      await cluster.engine("n1").put("a", String(count));
      times.push(cluster.clock.now().getTime());
    }
    await cluster.close();
    return times;
  };
  assert.deepEqual(await run(), await run());
});

test("invalid options are rejected", async () => {
  await assert.rejects(createTestCluster({ nodes: 0 }), (error) => EngineError.is(error, "INVALID_ARGUMENT"));
  await assert.rejects(createTestCluster({ seed: 0.5 }), (error) => EngineError.is(error, "INVALID_ARGUMENT"));
  for (const options of [{ node: 3 }, { time: "fast" }, { engine: { dataDir: "./data" } }, { engine: { nobody: 1 } }, 5, null])
    await assert.rejects(createTestCluster(options as never), (error) => EngineError.is(error, "INVALID_ARGUMENT"));
});

test("real time follows the wall clock", async () => {
  const cluster = await createTestCluster({ seed: 8, time: "real", engine: { electionTimeoutMs: 60, heartbeatMs: 10 } });
  try {
    await cluster.engine("n1").put("a", "1");
    const startedAt = performance.now();
    await cluster.clock.sleep(30);
    assert.ok(performance.now() - startedAt >= 25);
  } finally {
    await cluster.close();
  }
});

test("leader() and settle() do not return a leader that was paused, cut off or crashed", async () => {
  await using cluster = await createTestCluster({ seed: 1 });
  const others = (name: string): string[] => ["n1", "n2", "n3"].filter((other) => other !== name);
  const first = await cluster.leader();
  cluster.partition(others(first.name));
  const second = await cluster.leader();
  assert.notEqual(second.name, first.name);
  await cluster.settle();
  cluster.pause(second.name);
  const third = await cluster.leader();
  assert.notEqual(third.name, second.name);
  cluster.resume(second.name);
  await cluster.settle();
  await cluster.crash(third.name);
  await cluster.settle();
  assert.ok(cluster.engines.some((engine) => engine.isLeader()));
});

test("settle() does not wait for an engine that cannot catch up, and says so if there is no majority", async () => {
  await using cluster = await createTestCluster({ seed: 1 });
  const [name] = ["n1", "n2", "n3"].filter((other) => !cluster.engine(other).isLeader()) as [string];
  const leader = await cluster.leader();
  for (const [fault, state] of [
    ["full", "full"],
    ["failing", "failed"],
  ] as const) {
    cluster.disk(name, fault);
    for (let i = 0; i < 100 && cluster.engine(name).state.kind !== state; i++) await leader.put("a", "x".repeat(5_000));
    assert.equal(cluster.engine(name).state.kind, state);
    await cluster.settle();
    cluster.disk(name, "ok");
  }
  await cluster.restart(name);
  await cluster.engine(name).close();
  await cluster.settle();
  await cluster.crash(leader.name);
  await assert.rejects(cluster.settle(), { code: "TIMEOUT", message: new RegExp(`${leader.name} is down`) });
});

test("a misspelled fault or time is rejected, rather than ignored", async () => {
  await using cluster = await createTestCluster({ nodes: 2 });
  const invalid = { code: "INVALID_ARGUMENT" };
  assert.throws(() => cluster.disk("n1", "broken" as never), invalid);
  for (const fault of [{ loss: 1 }, { lossRate: 50 }, "down"])
    assert.throws(() => cluster.link("n1", "n2", fault as never), invalid);
  await assert.rejects(cluster.clock.advance("5s" as never), invalid);
});

test("manual time passes only in advance(), and neither its steps nor observation affect the run", async () => {
  const messages = new Set<string>();
  async function run(seed: number, stepMs: number, isObserved: boolean): Promise<number> {
    await using cluster = await createTestCluster({
      seed,
      time: "manual",
      onMessage: isObserved ? ({ from, to, kind }) => messages.add(`${from} ${to} ${kind}`) : undefined,
    });
    const startedAt = cluster.clock.now().getTime();
    const written = cluster.engine("n1").put("a", "1");
    await new Promise(setImmediate);
    for (let ms = 0; ms < 300; ms += stepMs) {
      await cluster.clock.advance(stepMs);
      if (isObserved) cluster.inspect("n1");
    }
    await written;
    assert.equal(cluster.clock.now().getTime() - startedAt, 300);
    const advancing = cluster.clock.advance(1);
    await assert.rejects(cluster.clock.advance(1), { code: "INVALID_ARGUMENT" });
    await advancing;
    return cluster.traceHash;
  }
  const hash = await run(1, 300, false);
  assert.equal(await run(1, 3, true), hash);
  assert.notEqual(await run(2, 300, false), hash);
  assert.match([...messages].join(), /(n\d) (n\d) AppendEntries,.*\2 \1 AppendEntriesReply/);
});

test("a wiped node rejoins as a new member, and inspect() shows that it has caught up", async () => {
  await using cluster = await createTestCluster({ seed: 1, engine: { ifWiped: "replace" } });
  const leader = await cluster.leader();
  const { name, memberId } = cluster.engines.find((engine) => engine !== leader)!;
  await cluster.wipe(name);
  assert.equal(cluster.inspect(name), undefined);
  await cluster.restart(name);
  await cluster.clock.advance(20_000);
  await cluster.settle();
  assert.notEqual(cluster.engine(name).memberId, memberId);
  const [ahead, rejoined] = [cluster.inspect(leader.name)!, cluster.inspect(name)!];
  assert.deepEqual([ahead.role, rejoined.role], ["leader", "follower"]);
  assert.deepEqual([rejoined.commitIndex, rejoined.logTerms.at(-1)], [ahead.lastIndex, ahead.term]);
});

test("added members take over from removed ones, with the data and the clients", async () => {
  await using cluster = await createTestCluster({ seed: 1, engine: { ifWiped: "replace" } });
  const client = await cluster.connect();
  await client.put("k", "v");
  const listRoles = async (): Promise<string[]> => {
    await cluster.clock.advance(1_000);
    return (await client.listMembers()).members.map(({ name, role }) => `${name} ${role}`).toSorted();
  };
  assert.equal((await cluster.addMember({ role: "learner" })).name, "n4");
  await Promise.all([cluster.addMember(), cluster.addMember()]);
  assert.deepEqual(await listRoles(), ["n1 voter", "n2 voter", "n3 voter", "n4 learner", "n5 voter", "n6 voter"]);

  await cluster.crash("n2");
  await cluster.removeMember("n2");
  await (await cluster.leader()).cluster.moveLeader(cluster.engine("n3").memberId);
  await cluster.removeMember("n3");
  // The rest of its bootstrap list is gone.
  await cluster.wipe("n1");
  await (await cluster.restart("n1")).waitReady({ timeoutMs: 30_000 });
  assert.deepEqual(await listRoles(), ["n1 voter", "n4 learner", "n5 voter", "n6 voter"]);
  assert.deepEqual(
    cluster.engines.map(({ name }) => name),
    ["n1", "n4", "n5", "n6"],
  );
  assert.equal((await cluster.engine("n6").get("k"))?.text(), "v");
});

test("a single member can grow, and the only voter is not removed", async () => {
  await using cluster = await createTestCluster({ seed: 1, nodes: 1 });
  await cluster.addMember();
  await assert.rejects(cluster.removeMember("n1"), { code: "REJECTED" });
  await assert.rejects(cluster.removeMember("n3"), { code: "INVALID_ARGUMENT" });
  await assert.rejects(cluster.addMember({ role: "witness" as never }), { code: "INVALID_ARGUMENT" });
  await cluster.removeMember("n2");
  await (await cluster.restart("n1")).put("k", "v");
  await cluster.crash("n1");
  await assert.rejects(cluster.addMember(), { code: "TIMEOUT" });
});
