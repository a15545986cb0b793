import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { Engine, EngineError, type EngineOptions } from "../index.ts";
import { createTestCluster } from "../testing/test-cluster.ts";
import { clientSuite } from "../client/test/client-suite.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";
import { sampleIfShort, unlessShort } from "../../test/support/depth.ts";

const modes: readonly { readonly name: string; options(directory: string): EngineOptions }[] = [
  ...unlessShort([{ name: "disk, inline", options: (dataDir: string) => ({ dataDir, thread: "inline" }) as const }]),
  { name: "disk, in worker threads", options: (dataDir) => ({ dataDir }) },
];

for (const mode of modes) {
  describe(`the embedded engine: ${mode.name}`, () => {
    for (const { name, run } of sampleIfShort(clientSuite)) {
      test(name, async () => {
        const directory = temporaryDirectory();
        const engine = await Engine.open({ ...mode.options(join(directory, "data")), timeoutMs: 30_000 });
        try {
          await run(engine);
        } finally {
          await engine.close();
          rmSync(directory, { recursive: true });
        }
      });
    }
  });
}

/** @guarantee durable-writes */
test("a reopened engine has all acknowledged writes and the same IDs", async () => {
  const dataDir = temporaryDirectory();
  const first = await Engine.open({ dataDir, name: "one" });
  await first.put("a", "1");
  const { revision } = await first.put("a", "2");
  await first.put("b", "x", { ttlMs: 60_000 });
  const { memberId, clusterId } = first;
  await first.close();
  const second = await Engine.open({ dataDir });
  assert.equal(second.name, "one");
  assert.equal(second.memberId, memberId);
  assert.equal(second.clusterId, clusterId);
  const kv = await second.get("a");
  assert.equal(kv?.text(), "2");
  assert.equal(kv?.modRevision, revision);
  assert.equal(kv?.version, 2);
  assert.equal((await second.get("b"))?.text(), "x");
  await second.close();
  await assert.rejects(Engine.open({ dataDir, name: "two" }), { code: "INCOMPATIBLE" });
  rmSync(dataDir, { recursive: true });
});

test("a watch opened right after a restart receives only new events", async () => {
  const dataDir = temporaryDirectory();
  const first = await Engine.open({ dataDir });
  for (const key of ["a", "b", "c"]) await first.put(key, "old");
  await first.close();
  const second = await Engine.open({ dataDir });
  const plain = second.watch({ all: true })[Symbol.asyncIterator]();
  const initial = second.watch({ all: true }, { initial: true })[Symbol.asyncIterator]();
  await second.put("d", "new");
  const { value: event } = await plain.next();
  assert.ok(event?.kind === "events" && event.events[0]?.kind === "put" && event.events[0].kv.key === "d");
  const { value: reset } = await initial.next();
  assert.ok(reset?.kind === "reset");
  assert.deepEqual(
    reset.kvs.map(({ key }: { readonly key: string }) => key),
    ["a", "b", "c"],
  );
  await second.close();
  rmSync(dataDir, { recursive: true });
});

/** @guarantee host-isolation */
test("opening a directory in use by an exclusive engine is rejected, and the error names its process", async () => {
  const dataDir = temporaryDirectory();
  const engine = await Engine.open({ dataDir, exclusive: true });
  await assert.rejects(
    Engine.open({ dataDir }),
    (error) => EngineError.is(error, "IN_USE") && error.details.resource === "dataDir" && error.details.pid === process.pid,
  );
  assert.equal((await engine.put("a", "1")).revision, 2);
  await engine.close();
  const reopened = await Engine.open({ dataDir });
  assert.equal((await reopened.get("a"))?.text(), "1");
  await reopened.close();
  rmSync(dataDir, { recursive: true });
});

test("with waitForDirMs, a second engine waits for the first to release the directory", async () => {
  const dataDir = temporaryDirectory();
  for (const thread of ["worker", "inline"] as const) {
    const first = await Engine.open({ dataDir, exclusive: true });
    await assert.rejects(Engine.open({ dataDir, thread, waitForDirMs: 300 }), { code: "IN_USE" });
    const second = Engine.open({ dataDir, thread, waitForDirMs: 60_000 });
    await first.put("a", thread);
    await first.close();
    assert.equal((await (await second).get("a"))?.text(), thread);
    await (await second).close();
  }
  rmSync(dataDir, { recursive: true });
});

test("a TIMEOUT reports the caller's timeout, even for a multi-step call", async () => {
  const cluster = await createTestCluster({ seed: 3 });
  const [engine, ...others] = cluster.engines as [Engine, ...Engine[]];
  await engine.put("a", "1");
  const isExpectedTimeout = (error: unknown): boolean =>
    EngineError.is(error, "TIMEOUT") && error.details.timeoutMs === 3_000 && error.message.includes("within 3000 ms");
  // The other members stop responding partway through the timeout.
  const change = async (): Promise<string> => {
    await cluster.clock.sleep(700);
    for (const { name } of others) cluster.pause(name);
    return "2";
  };
  await assert.rejects(engine.update("a", change, { timeoutMs: 3_000 }), isExpectedTimeout);
  await assert.rejects(engine.lease({ ttlMs: 60_000, timeoutMs: 3_000 }), isExpectedTimeout);
  for (const { name } of others) cluster.resume(name);
  await cluster.close();
});

test("a planned leader change logs no warning, but losing the leader does", async () => {
  const warnings: string[] = [];
  const log: NonNullable<EngineOptions["log"]> = ({ level, message }) => {
    if (level === "warn" || level === "error") warnings.push(message);
  };
  const cluster = await createTestCluster({ seed: 5, engine: { log } });
  const first = await cluster.leader();
  const [second] = cluster.engines.filter((engine) => engine !== first) as [Engine];
  await first.cluster.moveLeader(second.memberId);
  await cluster.clock.advance(5_000);
  assert.ok(second.isLeader());
  assert.equal(warnings.length, 0, warnings.join());
  cluster.pause(second.name);
  await cluster.clock.advance(5_000);
  assert.ok(warnings.includes("state noQuorum"), warnings.join());
  cluster.resume(second.name);
  await cluster.close();
});

/** @guarantee at-most-once-writes */
test("close() is idempotent, and later calls are rejected with CLOSED", async () => {
  const engine = await Engine.open({ dataDir: "memory:" });
  await engine.waitReady();
  const watch = engine.watch("never written");
  await watch.ready();
  const rejection = assert.rejects(watch[Symbol.asyncIterator]().next(), { code: "CLOSED" });
  const inFlight = engine.put("a", "1").then(
    () => "applied",
    (error: unknown) => (EngineError.is(error, "CLOSED") ? "closed" : String(error)),
  );
  const closing = engine.close();
  await engine.close();
  assert.equal(engine.state.kind, "closed", "a second call waits for the first");
  await closing;
  assert.ok(["applied", "closed"].includes(await inFlight));
  await rejection;
  await assert.rejects(engine.put("a", "1"), { code: "CLOSED", mayHaveApplied: false });
  await assert.rejects(engine.get("a"), { code: "CLOSED" });
  await assert.rejects(engine.waitReady(), { code: "CLOSED" });
  assert.equal(engine.state.kind, "closed");
  assert.equal(engine.health().live, false);
});

test("an engine reports its state, leader and readiness", async () => {
  const engine = await Engine.open({ dataDir: "memory:" });
  const leader = await engine.waitReady();
  assert.equal(leader.id, engine.memberId);
  assert.equal(engine.isLeader(), true);
  assert.deepEqual(engine.leader(), leader);
  assert.deepEqual(engine.health(), { live: true, ready: true, reasons: [] });
  for await (const state of engine.watchState()) {
    assert.equal(state.kind, "ready");
    break;
  }
  const states: string[] = [];
  const following = (async () => {
    for await (const state of engine.watchState()) states.push(state.kind);
  })();
  await engine.close();
  await following;
  assert.deepEqual(states, ["ready", "closed"]);
});

/** @guarantee bounded-memory */
test("a call is rejected immediately if maxPendingCalls calls are already pending", async () => {
  const engine = await Engine.open({ dataDir: "memory:", limits: { maxPendingCalls: 10 } });
  const results = await Promise.allSettled(Array.from({ length: 30 }, (_, i) => engine.put(`k${i}`, "x")));
  const rejected = results.filter((result) => result.status === "rejected");
  assert.equal(rejected.length, 20);
  for (const { reason } of rejected) assert.ok(EngineError.is(reason, "OVERLOADED") && !reason.mayHaveApplied);
  await engine.put("later", "x");
  await engine.close();
});

test("with allowConsistencyOverride: false, a read that requests another consistency is rejected", async () => {
  const engine = await Engine.open({ dataDir: "memory:", consistency: "eventual", allowConsistencyOverride: false });
  await engine.put("a", "1");
  await assert.rejects(engine.get("a", { consistency: "linearizable" }), { code: "INVALID_ARGUMENT" });
  await engine.get("a");
  await engine.close();
});

/** @guarantee host-isolation */
test("Engine.open rejects contradictory or missing options", async () => {
  const invalid = { code: "INVALID_ARGUMENT" };
  await assert.rejects(Engine.open({ dataDir: "" }), invalid);
  await assert.rejects(Engine.open({ dataDir: "memory:", datadir: "x" } as EngineOptions), invalid);
  await assert.rejects(Engine.open({ dataDir: "memory:", heartbeatMs: 500, electionTimeoutMs: 1_000 }), invalid);
  await assert.rejects(Engine.open({ dataDir: "memory:", peer: { listen: "0.0.0.0:0" } }), invalid);
  await assert.rejects(Engine.open({ dataDir: "memory:", peer: { listen: "192.0.2.1:2380" } }), invalid);
  await assert.rejects(
    Engine.open({
      dataDir: "memory:",
      bootstrap: { a: "127.0.0.1:1", b: "127.0.0.1:2" },
      name: "c",
      peer: { listen: "127.0.0.1:1" },
    }),
    invalid,
  );
  await assert.rejects(
    Engine.open({
      dataDir: "memory:",
      bootstrap: { a: "127.0.0.1:1", b: "127.0.0.1:1" },
      name: "a",
      peer: { listen: "127.0.0.1:1" },
    }),
    invalid,
  );
});

/** @guarantee host-isolation */
test("errors thrown by the log function are ignored", async () => {
  const engine = await Engine.open({
    dataDir: "memory:",
    log: () => {
      throw new Error("the logger is broken");
    },
  });
  await engine.put("a", "1");
  await engine.close();
});
