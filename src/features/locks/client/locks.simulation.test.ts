/** Tests locks under faults, in virtual time. Some titles cite a known pitfall of another library. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Engine } from "../../../index.ts";
import { HEALTHY_LINK } from "../../../testing/simulated/sim-network.ts";
import { hasErrorCode } from "../../../client/test/error-code.ts";
import { countQueueKeys, whenAborted, createLatch } from "../../../client/test/wait-helpers.ts";
import { Replicas } from "../../../client/test/replicas.ts";
import { COMMIT_DELAY_MS } from "../../../core/raft/replication.ts";

/** @guarantee locks */
test("acquiring a free lock and releasing it cost one round trip each, and a waiter needs no extra one", async (context) => {
  const sim = await Replicas.open(context);
  const leader = sim.engines.find((engine) => engine.isLeader())!;
  for (const from of sim.nodes)
    for (const to of sim.nodes)
      sim.network.setLinkFaults(from.name, to.name, { ...HEALTHY_LINK, delayMinMs: 100, delayMaxMs: 100 });
  const startedAt = sim.now;
  const roundTrips = (): number => Math.round((sim.now - startedAt) / 200);
  const lock = await sim.wait(leader.lock("a"));
  assert.equal(roundTrips(), 1);
  const waiter = leader.lock("a");
  await sim.wait(Promise.all([lock.release(), waiter]));
  assert.equal(roundTrips(), 2);
});

/** @guarantee locks */
test("acquiring and releasing 100 locks together takes three log entries", async (context) => {
  const sim = await Replicas.open(context);
  const index = (): number => sim.inspect(sim.node("n1"))!.appliedIndex;
  const [a] = sim.engines;
  await sim.wait(a.put("opens", "the session"));
  const before = index();
  await sim.wait(Promise.all(Array.from({ length: 100 }, async (_, i) => (await a.lock(`own-${i}`)).release())));
  assert.equal(index() - before, 3, "two pipelined halves, and the releases");
});

/** @guarantee locks */
test("a follower learns of a release without the delay that other commits have", async (context) => {
  const sim = await Replicas.open(context);
  const [follower, , leader] = sim.engines;
  sim.isolate("n2");
  const lagsMs: number[] = [];
  while (lagsMs.length < 21) {
    const lock = await sim.wait(leader.lock("a"));
    const waiter = follower.withLock("a", () => sim.now);
    await sim.advance(50);
    // After an idle period, followers would learn of any commit immediately.
    await sim.wait(leader.put("b", "1"));
    const [releasedAt, acquiredAt] = await sim.wait(Promise.all([lock.release().then(() => sim.now), waiter]));
    lagsMs.push(acquiredAt - releasedAt);
  }
  assert.ok(lagsMs.toSorted((a, b) => a - b)[10]! < COMMIT_DELAY_MS, lagsMs.join());
});

/** @guarantee locks */
test("by default a waiter outlasts a crashed holder, and waits leaseTtlMs plus five seconds for a live one", async (context) => {
  const sim = await Replicas.open(context);
  const [a, b, c] = sim.engines;
  await sim.wait(c.lock("a"));
  sim.crash(sim.node("n3"));
  await sim.wait(b.lock("a", { owner: "b" }));
  const startedAt = sim.now;
  await assert.rejects(sim.wait(a.lock("a", { leaseTtlMs: 2_000 })), {
    details: { timeoutMs: 7_000, waitedFor: "lock", holder: "b" },
  });
  assert.equal(Math.round((sim.now - startedAt) / 100), 70);
});

/** @guarantee locks */
test("redlock 253, etcd3 57 and 110: on a silent connection the signal aborts before the lock moves", async (context) => {
  const sim = await Replicas.open(context);
  const [a, b] = sim.engines;
  const lock = await sim.wait(a.lock("a", { leaseTtlMs: 3_000 }));
  const abortedAt = whenAborted(lock.signal).then(() => sim.now);
  await sim.advance(10_000);
  const cutAt = sim.now;
  sim.isolate("n1");
  await sim.wait(b.lock("a"));
  const acquiredAt = sim.now;
  const abortTime = await sim.wait(abortedAt);
  assert.ok(
    abortTime > cutAt && abortTime < cutAt + 3_000 && abortTime < acquiredAt - 250,
    `${cutAt} ${abortTime} ${acquiredAt}`,
  );
});

/** @guarantee locks */
test("redlock 288: a held lock and quorum loss produce different errors", async (context) => {
  const sim = await Replicas.open(context);
  const [a, b] = sim.engines;
  await sim.wait(a.lock("a", { owner: "a" }));
  await assert.rejects(sim.wait(b.lock("a", { timeoutMs: 500 })), {
    details: { timeoutMs: 500, waitedFor: "lock", holder: "a" },
  });
  sim.isolate("n2");
  await assert.rejects(sim.wait(b.tryLock("a", { timeoutMs: 500 })), { details: { timeoutMs: 500, waitedFor: "quorum" } });
});

/** @guarantee locks */
test("redlock 283 and 169: without a quorum, close() resolves in a second and work stays finished", async (context) => {
  const sim = await Replicas.open(context);
  const [a, b] = sim.engines;
  const held = await sim.wait(
    Promise.all([a.lease({ ttlMs: 10_000 }), a.lock("a"), a.election("e").campaign(), a.register("k", "")]),
  );
  const result = a.withLock("w", () => {
    sim.isolate("n1");
    return "finished";
  });
  assert.equal(await sim.wait(result), "finished");
  const startedAt = sim.now;
  await sim.wait(Promise.all(held.map((resource) => resource.close())));
  assert.ok(sim.now - startedAt < 1_500);
  for (const release of [() => held[0].revoke(), () => held[1].release(), () => held[2].resign()])
    await assert.rejects(sim.wait(release()), { code: /TIMEOUT|UNAVAILABLE/ });
  await sim.advance(10_000);
  assert.equal(await sim.wait(b.count({ all: true })), 0);
});

/** @guarantee locks */
test("etcd3 158 and 176: an election has one leader after a full cluster outage", async (context) => {
  const sim = await Replicas.open(context);
  const signals: AbortSignal[] = [];
  for (const engine of sim.engines) {
    const campaign = engine.election("e").campaign({ leaseTtlMs: 2_000 });
    campaign.then(({ signal }) => signals.push(signal), assert.ifError);
  }
  await sim.advance(1_000);
  sim.isolate("n1", "n2", "n3");
  await sim.advance(30_000);
  sim.network.heal();
  await sim.advance(30_000);
  assert.deepEqual(
    signals.map(({ aborted }) => aborted),
    [true, false],
  );
  assert.equal(await sim.wait(countQueueKeys(sim.engines[0], "e")), 2, "the third candidate has requeued");
});

/** @guarantee locks */
test("bull 1416: a paused or suspended holder detects it before any timer fires", async (context) => {
  for (const [stop, resume] of [
    ["pause", "resume"],
    ["suspend", "wake"],
  ] as const) {
    const sim = await Replicas.open(context);
    const [a, b] = sim.engines;
    const lock = await sim.wait(a.lock("a"));
    sim[stop](sim.node("n1"));
    await sim.wait(b.lock("a"));
    sim[resume](sim.node("n1"));
    assert.equal(lock.remainingMs(), 0);
    assert.ok(lock.signal.aborted);
    await assert.rejects(lock.txn({}), hasErrorCode("LOST"));
  }
});

/** @guarantee locks */
test("redlock 309, bullmq 3183 and 3056: a blocked event loop keeps its lock, up to maxAppLagMs", async () => {
  await using engine = await Engine.open({ dataDir: "memory:" });
  const [kept, strict] = await Promise.all([
    engine.lock("a", { leaseTtlMs: 2_000 }),
    engine.lock("b", { leaseTtlMs: 2_000, maxAppLagMs: 100 }),
  ]);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2_200);
  assert.throws(strict.throwIfLost, hasErrorCode("LOST"));
  assert.ok((await kept.txn({})).succeeded);
});

/** @guarantee locks */
test("a closing client cancels its waiters and observers, and releases each lock once its work settles", async (context) => {
  const sim = await Replicas.open(context);
  const [a, b] = sim.engines;
  await sim.wait(Promise.all([a.lock("plain"), b.lock("busy")]));
  const cleanup = createLatch();
  const working = assert.rejects(
    a.withLock("work", ({ signal }) => whenAborted(signal).then(() => cleanup.opened)),
    hasErrorCode("LOST"),
  );
  const waiting = assert.rejects(a.lock("busy"), hasErrorCode("CLOSED"));
  const observer = a.election("none").watchLeader()[Symbol.asyncIterator]();
  const observed = observer.next().then(() => observer.next());
  await sim.advance(100);
  const inFlight = assert.rejects(a.lock("begun"), hasErrorCode("CLOSED"));
  const closed = a.close();
  await assert.rejects(a.lock("late"), hasErrorCode("CLOSED"));
  await sim.advance(1_000);
  const names = async (): Promise<unknown> => (await sim.wait(b.range({ all: true }))).kvs.map(({ key }) => key.split("/")[0]);
  assert.deepEqual(await names(), ["busy", "work"]);
  cleanup.open();
  await sim.wait(Promise.all([closed, working, waiting, inFlight]));
  assert.deepEqual(await names(), ["busy"]);
  assert.equal((await observed).done, true);
});

test("a closing client releases a lock that is its only resource", async (context) => {
  const sim = await Replicas.open(context);
  const [a, b] = sim.engines;
  await sim.wait(a.lock("a"));
  await sim.wait(a.close());
  assert.notEqual(await sim.wait(b.tryLock("a")), undefined);
});

test("a closing client deletes its presence keys", async (context) => {
  const sim = await Replicas.open(context);
  const [a, b] = sim.engines;
  await sim.wait(a.register("here", ""));
  await sim.wait(a.close());
  assert.equal(await sim.wait(b.get("here")), undefined);
});

/** @guarantee locks */
test("another client's candidate counts, however that client formats its lease ID", async (context) => {
  const sim = await Replicas.open(context);
  const [a, b] = sim.engines;
  for (const [id, suffix] of [
    ["ff", "ff"],
    ["fe", "254"],
    ["fffffffffffffff0", "-10"],
  ]) {
    const lease = await sim.wait(b.lease({ id, ttlMs: 10_000 }));
    await sim.wait(b.put(`a/${suffix}`, "", { lease }));
    await assert.rejects(sim.wait(a.lock("a", { timeoutMs: 100 })), { message: new RegExp(`held by a/${suffix}$`) });
    await sim.wait(lease.revoke());
  }
});
