/**
 * Tests API misuse: wrong types, corrupt bytes, functions instead of values, and calls at
 * unexpected times.
 */
import assert from "node:assert/strict";
import { once } from "node:events";
import { test, type TestContext } from "node:test";
import { runInNewContext } from "node:vm";
import { createNodeClock } from "../host/time/node-clock.ts";
import { Engine, EngineError, type EngineOptions, type Watch } from "../index.ts";
import { openInlineNode } from "../node/threads/inline-port.ts";
import { createInlineEnvironment } from "../node/real-environment.ts";
import { openEmbeddedEngine, type EmbeddedEngine } from "./embedded-engine.ts";
import { resolveOptions } from "../options/resolve-options.ts";

const INVALID = { code: "INVALID_ARGUMENT" };

/** With the 5 s default, tests that make thousands of calls would depend on machine speed. */
const CALL_TIMEOUT_MS = 120_000;

const openEngine = (options: Partial<EngineOptions>): Promise<Engine> =>
  Engine.open({ dataDir: "memory:", thread: "inline", timeoutMs: CALL_TIMEOUT_MS, ...options });

/**
 * For tests of close() itself, so that an early failure does not leave an engine keeping the
 * process alive.
 */
async function openForTest(context: TestContext, options: Partial<EngineOptions>): Promise<Engine> {
  const engine = await openEngine(options);
  context.after(() => engine.close());
  return engine;
}

async function withEngine(run: (engine: Engine) => Promise<void>, options: Partial<EngineOptions> = {}): Promise<void> {
  const engine = await openEngine(options);
  try {
    await run(engine);
  } finally {
    await engine.close();
  }
}

test("the engine stores the actual bytes of an array with overridden properties", async () => {
  await withEngine(async (engine) => {
    class SpoofedArray extends Uint8Array {
      override get length(): number {
        return 2;
      }
      override get byteLength(): number {
        throw new Error("asked");
      }
    }
    const long = new SpoofedArray(100).fill(65);
    const overridden = new Uint8Array(50).fill(66);
    Object.defineProperty(overridden, "length", { value: 3 });
    // Calls made in one event-loop tick share a batch, and none may corrupt the others.
    await Promise.all([
      engine.put("a", "1"),
      engine.put(long, long),
      engine.put("b", "2"),
      engine.put(overridden, overridden),
      engine.put("c", "3"),
    ]);
    const [a, b, c, spoofed, other] = await Promise.all([
      engine.get("a"),
      engine.get("b"),
      engine.get("c"),
      engine.get(long),
      engine.get("B".repeat(50)),
    ]);
    assert.deepEqual([a?.text(), b?.text(), c?.text()], ["1", "2", "3"]);
    assert.equal(spoofed?.text(), "A".repeat(100));
    assert.equal(other?.text(), "B".repeat(50));
    assert.equal((await engine.get("A".repeat(100), { consistency: "eventual" }))?.key, "A".repeat(100));
  });
});

test("a Uint8Array from another realm or in shared memory is accepted, and lookalikes are rejected", async () => {
  await withEngine(async (engine) => {
    const foreign = runInNewContext("new Uint8Array([97, 98])") as Uint8Array;
    await engine.put(foreign, foreign);
    assert.equal((await engine.get("ab"))?.text(), "ab");
    assert.equal((await engine.delete(foreign)).deleted, 1);
    const shared = new Uint8Array(new SharedArrayBuffer(4)).fill(99);
    await engine.put(shared, shared);
    assert.equal((await engine.get("cccc"))?.text(), "cccc");
    for (const value of [
      Object.create(Uint8Array.prototype),
      new DataView(new ArrayBuffer(2)),
      new Uint16Array(2),
      [1, 2],
      null,
      undefined,
      7,
      7n,
      Symbol("x"),
      () => "x",
    ]) {
      await assert.rejects(engine.put("k", value as string), INVALID);
      await assert.rejects(engine.put(value as string, "v"), INVALID);
      await assert.rejects(engine.get(value as string), INVALID);
      await assert.rejects(engine.get(value as string, { consistency: "eventual" }), INVALID);
      await assert.rejects(engine.delete(value as string), INVALID);
    }
    assert.equal(await engine.get("k"), undefined);
  });
});

test("a value with a detached buffer is rejected rather than stored as empty", async () => {
  await withEngine(async (engine) => {
    const detached = new Uint8Array(10);
    structuredClone(detached, { transfer: [detached.buffer] });
    await assert.rejects(engine.put("a", detached), INVALID);
    await assert.rejects(engine.compareAndSwap("a", detached, "x"), INVALID);
    await assert.rejects(engine.put(detached, "x"), INVALID);
    await engine.put("a", new Uint8Array(0));
    assert.equal((await engine.get("a"))?.value.byteLength, 0);
  });
});

test("a caller can modify its buffers as soon as a call returns", async () => {
  await withEngine(async (engine) => {
    const key = Buffer.from("key");
    const value = Buffer.from("value");
    const watch = engine.watch({ prefix: key });
    const named = Buffer.from(key);
    const put = engine.put(key, value);
    key.fill(0);
    value.fill(0);
    await put;
    const calls = [engine.get(named), engine.range({ prefix: named }), engine.getMany([named])] as const;
    named.fill(0);
    const [single, range, many] = await Promise.all(calls);
    assert.equal(single?.text(), "value");
    assert.equal(range.kvs[0]?.text(), "value");
    assert.equal(many[0]?.text(), "value");
    for await (const batch of watch) {
      assert.ok(batch.kind === "events" && batch.events[0]?.kind === "put" && batch.events[0].kv.text() === "value");
      break;
    }
  });
});

test("option getters can call the engine, and an error that they throw rejects only their own call", async () => {
  await withEngine(async (engine) => {
    const options = {
      get ttlMs(): number {
        void engine.put("inner", "i");
        return 60_000;
      },
    };
    await engine.put("outer", "o", options);
    assert.equal((await engine.get("outer"))?.text(), "o");
    assert.equal((await engine.get("inner"))?.text(), "i");
    const throwing = {
      get prevKv(): boolean {
        throw new RangeError("mine");
      },
    };
    const results = await Promise.allSettled([engine.put("x", "1"), engine.put("y", "2", throwing), engine.put("z", "3")]);
    assert.deepEqual(
      results.map(({ status }) => status),
      ["fulfilled", "rejected", "fulfilled"],
    );
    assert.equal(await engine.get("y"), undefined);
    assert.equal((await engine.get("z"))?.text(), "3");
  });
});

test("a signal that is not an AbortSignal is rejected before anything is sent", async () => {
  await withEngine(async (engine) => {
    for (const signal of [{}, null, "abort", 7, { aborted: false }] as unknown as AbortSignal[]) {
      await assert.rejects(engine.put("a", "1", { signal }), INVALID);
      await assert.rejects(engine.get("a", { signal }), INVALID);
      await assert.rejects(engine.range({ all: true }, { signal }), INVALID);
      await assert.rejects(engine.listMembers({ signal }), INVALID);
      assert.throws(() => engine.watch({ all: true }, { signal }), INVALID);
      assert.throws(() => engine.scan({ all: true }, { signal }), INVALID);
    }
    assert.equal((await engine.range({ all: true })).count, 0);
  });
});

test("1,000 calls can share a signal without a listener leak warning", async () => {
  const warnings: Error[] = [];
  const onWarning = (warning: Error): void => void warnings.push(warning);
  process.on("warning", onWarning);
  await withEngine(async (engine) => {
    const { signal } = new AbortController();
    const watches = Array.from({ length: 20 }, () => engine.watch({ all: true }, { signal }));
    await Promise.all(Array.from({ length: 20 }, () => engine.watchState({ signal })[Symbol.asyncIterator]().next()));
    await Promise.all(
      Array.from({ length: 1_000 }, (_, i) =>
        i % 2 === 0 ? engine.put(`k${i}`, "x", { signal }) : engine.range({ prefix: "k" }, { signal, limit: 1 }),
      ),
    );
    await Promise.all(watches.map((watch) => watch.close()));
  });
  await new Promise((resolve) => setImmediate(resolve));
  process.off("warning", onWarning);
  assert.deepEqual(warnings, []);
});

test("reads and writes reject the same invalid keys", async () => {
  await withEngine(async (engine) => {
    for (const key of ["", "x".repeat(40_000), "é".repeat(20_000), new Uint8Array(40_000)]) {
      await assert.rejects(engine.get(key), INVALID);
      await assert.rejects(engine.get(key, { consistency: "eventual" }), INVALID);
      await assert.rejects(engine.getMany(["a", key]), INVALID);
      await assert.rejects(engine.put(key, "x"), INVALID);
      await assert.rejects(engine.delete(key), INVALID);
    }
    const longest = "x".repeat(32_768);
    await engine.put(longest, "1");
    assert.equal((await engine.get(longest, { consistency: "eventual" }))?.text(), "1");
    assert.equal((await engine.delete(longest)).deleted, 1);
    // eslint-disable-next-line no-sparse-arrays
    await assert.rejects(engine.getMany(["a", , "b"] as unknown as string[]), INVALID);
    await assert.rejects(engine.getMany("ab" as unknown as string[]), INVALID);
  });
});

test("1,000 concurrent next() calls get one batch each, in call order", async () => {
  await withEngine(async (engine) => {
    const watch = engine.watch({ prefix: "k" });
    const batches = watch[Symbol.asyncIterator]();
    const nexts = Array.from({ length: 1_000 }, () => batches.next());
    const last = batches.next();
    await Promise.all(Array.from({ length: 1_000 }, (_, i) => engine.put(`k${i}`, "x")));
    let before = 0;
    for (const { value } of await Promise.all(nexts)) {
      assert.ok(value.revision > before);
      before = value.revision;
    }
    await watch.close();
    assert.equal((await last).done, true);
  });
});

test("thousands of open watches and scans close with the engine, even if never read", async (context) => {
  const engine = await openForTest(context, { limits: { maxWatches: 3_000 } });
  await Promise.all(Array.from({ length: 100 }, (_, i) => engine.put(`k${i}`, "x")));
  const watches = Array.from({ length: 3_001 }, (_, i) => engine.watch(`k${i % 100}`, { progressMs: 20, initial: i % 2 === 0 }));
  const readyResults = await Promise.allSettled(watches.map((watch) => watch.ready()));
  assert.equal(readyResults.filter(({ status }) => status === "fulfilled").length, 3_000);
  const rejected = readyResults.find((result) => result.status === "rejected");
  assert.ok(
    rejected?.status === "rejected" &&
      EngineError.is(rejected.reason, "OVERLOADED") &&
      rejected.reason.details.limit === "maxWatches",
  );
  const scans = Array.from({ length: 1_000 }, () => engine.scan({ all: true }));
  await Promise.all(scans.map((scan) => scan.ready()));
  await Promise.all(Array.from({ length: 100 }, (_, i) => engine.put(`k${i}`, "y")));
  for await (const batch of watches[1]!) {
    if (batch.kind === "events") break;
  }
  const states = engine.watchState()[Symbol.asyncIterator]();
  await states.next();
  const pending = watches[2]![Symbol.asyncIterator]();
  await engine.close();
  await assert.rejects(
    async () => {
      for (;;) await pending.next();
    },
    { code: "CLOSED" },
  );
});

test("calls made while the engine is closing are rejected with CLOSED and not applied", async (context) => {
  for (const thread of ["inline", "worker"] as const) {
    const engine = await openForTest(context, { thread });
    const closing = engine.close();
    for (let i = 0; i < 5; i++) {
      await assert.rejects(engine.put("a", "1"), { code: "CLOSED", mayHaveApplied: false });
      await assert.rejects(engine.get("a", { consistency: "eventual" }), { code: "CLOSED" });
      await assert.rejects(engine.watch({ all: true }).ready(), { code: "CLOSED" });
    }
    await closing;
  }
});

test("close() resolves whenever it is called, and every in-flight call settles", async (context) => {
  for (let ticks = 0; ticks < 12; ticks++) {
    const engine = await openForTest(context, {
      thread: ticks % 2 === 0 ? "inline" : "worker",
      closeTimeoutMs: ticks % 3 === 0 ? 0 : 2_000,
    });
    const calls: Promise<unknown>[] = [
      engine.put("a", "1"),
      engine.get("a"),
      engine.range({ all: true }),
      engine.scan({ all: true }).ready(),
      engine.watch({ all: true }).ready(),
      engine.listMembers(),
      engine.waitReady(),
    ];
    for (let i = 0; i < ticks; i++) await new Promise((resolve) => setImmediate(resolve));
    const settled = Promise.allSettled(calls);
    await Promise.all([engine.close(), engine.close()]);
    for (const result of await settled)
      assert.ok(
        result.status === "fulfilled" || EngineError.is(result.reason, "CLOSED"),
        String((result as PromiseRejectedResult).reason),
      );
  }
});

test("a timeout can be 0, a tiny fraction of a millisecond, or Infinity", async () => {
  await withEngine(async (engine) => {
    for (const timeoutMs of [0, 0.001, Number.MIN_VALUE]) {
      const results = await Promise.allSettled([
        engine.put("a", "1", { timeoutMs }),
        engine.get("a", { timeoutMs }),
        engine.range({ all: true }, { timeoutMs }),
      ]);
      for (const result of results) assert.ok(result.status === "fulfilled" || EngineError.is(result.reason, "TIMEOUT"));
    }
    await engine.put("a", "1", { timeoutMs: Number.POSITIVE_INFINITY });
    assert.equal((await engine.get("a", { timeoutMs: Number.POSITIVE_INFINITY }))?.text(), "1");
    for (const timeoutMs of [-1, Number.NaN, "5", 5n])
      await assert.rejects(engine.get("a", { timeoutMs: timeoutMs as number }), INVALID);
    const forever = engine.get("a", { minRevision: Number.MAX_SAFE_INTEGER, timeoutMs: Number.POSITIVE_INFINITY });
    const rejection = assert.rejects(forever, { code: "CLOSED" });
    await engine.close();
    await rejection;
  });
});

test("the largest safe integer is handled like any other revision", async () => {
  await withEngine(async (engine) => {
    await engine.put("a", "1");
    const revision = Number.MAX_SAFE_INTEGER;
    await assert.rejects(engine.get("a", { revision }), { code: "FUTURE_REVISION" });
    await assert.rejects(engine.range({ all: true }, { revision }), { code: "FUTURE_REVISION" });
    await assert.rejects(engine.get("a", { revision: 2 ** 53 }), INVALID);
    await assert.rejects(engine.get("a", { minRevision: revision, timeoutMs: 20 }), { code: "TIMEOUT" });
    assert.equal((await engine.range({ all: true }, { minModRevision: revision })).kvs.length, 0);
    const watch = engine.watch({ all: true }, { fromRevision: revision });
    await watch.ready();
    await watch.close();
    await assert.rejects(engine.put("a", "1", { ttlMs: revision }), INVALID);
  });
});

test("Engine.open rejects options of the wrong type", async () => {
  const open = (options: object): Promise<Engine> => Engine.open({ dataDir: "memory:", ...options } as EngineOptions);
  for (const options of [
    { dataDir: "a\0b" },
    { dataDir: new URL("file://host/data") },
    { dataDir: 7 },
    { unsafeNoFsync: "false" },
    { allowConsistencyOverride: 0 },
    { workerUrl: "" },
    { workerUrl: 7 },
    { workerUrl: "/no/such/file" },
    { history: { maxRevisions: 7n } },
    { workerUrl: new URL("https://example.org/worker.js") },
    { peer: { listen: 7 } },
    { peer: { listen: "127.0.0.1:0", advertise: 7 } },
    { peer: { listen: "127.0.0.1:0", insecure: "yes" } },
    { peer: null },
    { bootstrap: null },
    { bootstrap: "n1" },
    { limits: null },
    { limits: { maxWatches: "many" } },
    { log: "console" },
    { thread: "process" },
    { timeoutMs: -1 },
    { closeTimeoutMs: Number.POSITIVE_INFINITY },
  ]) {
    await assert.rejects(
      open(options),
      (error) => EngineError.is(error, "INVALID_ARGUMENT") || assert.fail(`${JSON.stringify(options)}: ${String(error)}`),
    );
  }
  await assert.rejects(Engine.open(null as unknown as EngineOptions), INVALID);
});

test("options can be proxies, even though a proxy cannot be sent to another thread", async () => {
  const bootstrap = new Proxy({ n1: "127.0.0.1:1" }, {});
  const engine = await Engine.open(
    new Proxy({ dataDir: "memory:", name: "n1", bootstrap, [Symbol("x")]: () => {} }, {}) as EngineOptions,
  );
  assert.equal(engine.name, "n1");
  await engine.close();
});

test("a log function that returns a rejected promise does not crash the process", async () => {
  const unhandled: unknown[] = [];
  const onUnhandled = (reason: unknown): void => void unhandled.push(reason);
  process.on("unhandledRejection", onUnhandled);
  await withEngine(async (engine) => void (await engine.put("a", "1")), {
    log: (async () => Promise.reject(new Error("no disk for logs"))) as () => void,
  });
  await new Promise((resolve) => setImmediate(resolve));
  process.off("unhandledRejection", onUnhandled);
  assert.deepEqual(unhandled, []);
});

test("after the node's thread crashes, every call is rejected and close() does not wait", async () => {
  const { node, settings } = resolveOptions({ dataDir: "memory:", thread: "inline" });
  const port = await openInlineNode(createInlineEnvironment(node), node);
  let crash!: (reason: string | undefined) => void;
  const engine: EmbeddedEngine = await openEmbeddedEngine(
    { ...port, onExit: (callback) => (crash = callback) },
    createNodeClock(),
    settings,
  );
  await engine.put("a", "1");
  assert.equal((await engine.get("a", { consistency: "eventual" }))?.text(), "1");
  const watch = engine.watch({ all: true });
  await watch.ready();
  const next = watch[Symbol.asyncIterator]().next();
  const writing = engine.put("b", "1", { timeoutMs: Number.POSITIVE_INFINITY });
  crash("it crashed");
  await assert.rejects(writing, { code: "UNAVAILABLE", mayHaveApplied: true });
  await assert.rejects(next, { code: "CLOSED" });
  await assert.rejects(engine.get("a", { consistency: "eventual" }), { code: "UNAVAILABLE" });
  await assert.rejects(engine.get("a", { consistency: "lease" }), { code: "UNAVAILABLE" });
  await assert.rejects(engine.put("b", "1"), { code: "UNAVAILABLE", mayHaveApplied: false });
  await assert.rejects(engine.watch({ all: true }).ready(), { code: "CLOSED" });
  assert.equal(engine.health().live, false);
  const startedAt = performance.now();
  await engine.close();
  assert.ok(performance.now() - startedAt < 5_000, "close() does not wait for a crashed thread");
});

test("calls get their responses instead of timing out if the event loop was blocked past their deadlines", async (context) => {
  const engine = await openForTest(context, { thread: "worker", timeoutMs: 2_000 });
  await engine.waitReady({ timeoutMs: CALL_TIMEOUT_MS });
  const [put, get] = [engine.put("a", "1"), engine.get("a")];
  // The calls are sent in this event-loop iteration, and the responses arrive while the thread is
  // blocked.
  await new Promise((resolve) => setImmediate(resolve));
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3_000);
  assert.ok((await put).revision > 1);
  await get;
});

test("a call aborted at any point rejects with ABORTED without affecting the rest of its batch", async () => {
  await withEngine(async (engine) => {
    for (let ticks = 0; ticks < 6; ticks++) {
      const controller = new AbortController();
      const { signal } = controller;
      const calls = [
        engine.put("a", "1", { signal }),
        engine.compareAndSwap("b", undefined, "1", { signal }),
        engine.get("a", { signal }),
        engine.range({ all: true }, { signal }),
        engine.getMany(["a"], { signal }),
        engine.scan({ all: true }, { signal }).ready(),
        engine.waitReady({ signal }),
      ];
      const other = engine.put("other", String(ticks));
      const settled = Promise.allSettled(calls);
      for (let i = 0; i < ticks; i++) await new Promise((resolve) => setImmediate(resolve));
      controller.abort(new Error("enough"));
      for (const [i, result] of (await settled).entries()) {
        if (result.status === "fulfilled") continue;
        assert.ok(EngineError.is(result.reason, "ABORTED"), String(result.reason));
        assert.equal(result.reason.name, "AbortError");
        assert.equal(result.reason.mayHaveApplied, i < 2);
        assert.equal((result.reason.cause as Error).message, "enough");
      }
      await other;
    }
    const timed = AbortSignal.timeout(5);
    await once(timed, "abort");
    await assert.rejects(engine.put("a", "1", { signal: timed }), { code: "ABORTED", mayHaveApplied: false });
  });
});

test("non-boolean flags are rejected", async () => {
  await withEngine(async (engine) => {
    for (const flag of [1, 0, "true", null, {}] as unknown as boolean[]) {
      await assert.rejects(engine.put("a", "b", { prevKv: flag }), INVALID);
      await assert.rejects(engine.delete("a", { prevKv: flag }), INVALID);
      await assert.rejects(engine.range({ all: true }, { keysOnly: flag as true }), INVALID);
      await assert.rejects(async () => {
        for await (const kv of engine.scan({ all: true }, { keysOnly: flag as true })) assert.fail(kv.key);
      }, INVALID);
    }
  });
});

test("watchState(), watchLeader() and watchMembers() reject unknown options", async () => {
  await withEngine(async (engine) => {
    const unknownOptions = { nobody: 1 } as object;
    assert.throws(() => engine.watchState(unknownOptions), INVALID);
    assert.throws(() => engine.watchLeader(unknownOptions), INVALID);
    assert.throws(() => engine.watchMembers(unknownOptions), INVALID);
    assert.throws(() => engine.watchState({ signal: {} as AbortSignal }), INVALID);
  });
});

test("an update whose function never settles is ended by its timeout or signal", async () => {
  await withEngine(async (engine) => {
    const never = new Promise<string>(() => {});
    await assert.rejects(
      engine.update("a", () => never, { timeoutMs: 20 }),
      { code: "TIMEOUT", mayHaveApplied: false },
    );
    const stop = new AbortController();
    await assert.rejects(
      engine.update(
        "a",
        () => {
          stop.abort();
          return never;
        },
        { signal: stop.signal },
      ),
      { code: "ABORTED", mayHaveApplied: false },
    );
    await assert.rejects(
      engine.update("a", () => Promise.reject(new Error("mine"))),
      /mine/,
    );
    assert.equal((await engine.update("a", () => Promise.resolve("1"), { timeoutMs: Number.POSITIVE_INFINITY }))?.revision, 2);
  });
});

test("a watch rejected by the node does not count toward the watch limit, even if never closed", async () => {
  const maxWatches = 50;
  await withEngine(
    async (engine) => {
      // The total size of watched keys is also limited, so most of these are rejected.
      const open: Watch[] = [];
      for (let i = 0; i < 2 * maxWatches; i++) {
        const watch = engine.watch("k".repeat(30_000) + i);
        await watch.ready().then(
          () => open.push(watch),
          (error: unknown) => assert.equal(EngineError.is(error, "OVERLOADED"), true),
        );
      }
      assert.ok(open.length < maxWatches);
      for (const watch of open) await watch.close();
      for (let i = 0; i < maxWatches; i++) await engine.watch(`short${i}`).ready();
    },
    { limits: { maxDataBytes: 60_000_000, maxWatches } },
  );
});

/** @guarantee bounded-memory */
test("a thread that does not look at the results of its writes gets all of them later", async () => {
  await withEngine(
    async (engine) => {
      const value = new Uint8Array(1 << 20);
      for (let i = 0; i < 5; i++) await engine.put(`large/${i}`, value);
      const read = { range: { prefix: "large/" }, limit: 5 };
      const bytesRead = async (timeoutMs: number): Promise<number> => {
        const { results } = await engine.txn({ success: [{ increment: "count" }, read] }, { timeoutMs });
        return results[1]!.kvs.reduce((bytes, kv) => bytes + kv.value.length, 0);
      };
      // Calls with different timeouts do not share a batch. Their results have 200 MiB.
      const long = Promise.all(Array.from({ length: 40 }, (_, i) => bytesRead(60_000 + i)));
      const short = engine.txn({ success: [{ put: "done", value: "yes" }, { get: "count" }] }, { timeoutMs: 61_000 });
      await new Promise((resolve) => setImmediate(resolve));
      // These reads are served from shared memory, so the event loop never runs and no response is
      // consumed.
      const deadline = performance.now() + 60_000;
      while ((await engine.get("done", { consistency: "eventual" })) === undefined) assert.ok(performance.now() < deadline);
      assert.deepEqual(new Set(await long), new Set([5 << 20]));
      assert.equal((await short).results[1]?.text(), "40");
    },
    { thread: "worker" },
  );
});
