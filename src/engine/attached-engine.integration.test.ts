/**
 * Tests sharing one node between threads. Most tests attach several engines in this thread, and one
 * uses a real worker.
 */
import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { Worker } from "node:worker_threads";
import { EngineError } from "../errors.ts";
import { attachEngine, canAttach, createEngineHandle } from "./attached-engine.ts";
import type { Watch } from "../client/watch.ts";
import type { Engine } from "./engine.ts";
import { openEngine } from "../open/open-engine.ts";
import { repoUrl } from "../../test/support/paths.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";

const ENGINE = { electionTimeoutMs: 100, heartbeatMs: 20 } as const;

async function withEngine(run: (engine: Engine) => Promise<void>): Promise<void> {
  const directory = temporaryDirectory();
  let engine: Engine | undefined;
  try {
    engine = await openEngine({ dataDir: path.join(directory, "data"), ...ENGINE });
    await engine.waitReady({ timeoutMs: 20_000 });
    await run(engine);
  } finally {
    await engine?.close();
  }
}

async function countEvents(watch: Watch, count: number): Promise<number> {
  let seen = 0;
  for await (const batch of watch) {
    if (batch.kind === "events") seen += batch.events.length;
    if (seen >= count) break;
  }
  return seen;
}

test("an attached engine can write, read, scan and back up the first engine's data", async () => {
  await withEngine(async (engine) => {
    const attached = await attachEngine(createEngineHandle(engine));
    assert.equal(attached.memberId, engine.memberId);
    await Promise.all(Array.from({ length: 200 }, (_, i) => (i % 2 === 0 ? engine : attached).put(`k${i}`, `v${i}`)));
    for (const client of [engine, attached]) {
      for (const consistency of ["linearizable", "lease", "eventual"] as const)
        assert.equal((await client.get("k7", { consistency }))?.text(), "v7");
      assert.equal((await client.range({ prefix: "k" })).kvs.length, 200);
      let scanned = 0;
      for await (const _ of client.scan({ prefix: "k" })) scanned++;
      assert.equal(scanned, 200);
      assert.equal((await client.listMembers()).members.length, 1);
      assert.ok(client.isLeader());
    }
    let bytes = 0;
    for await (const chunk of attached.maintenance.snapshot()) bytes += chunk.byteLength;
    assert.ok(bytes > 200);
    await attached.close();
    await assert.rejects(attached.get("k7"), { code: "CLOSED" });
    assert.equal((await engine.get("k7"))?.text(), "v7");
  });
});

/** @guarantee etcd-clients */
test("watches on attached engines receive every event, and all engines can read data added later", async () => {
  await withEngine(async (engine) => {
    const engines = [engine, await attachEngine(createEngineHandle(engine)), await attachEngine(createEngineHandle(engine))];
    const watches = engines.flatMap((client) =>
      Array.from({ length: 30 }, () => client.watch({ prefix: "k" }, { fromRevision: 1 })),
    );
    const seen = watches.map((watch) => countEvents(watch, 2_000));
    const value = "x".repeat(2_000);
    await Promise.all(Array.from({ length: 2_000 }, (_, i) => engines[i % 3]!.put(`k${i}`, value)));
    assert.deepEqual(new Set(await Promise.all(seen)), new Set([2_000]));
    for (const client of engines) assert.equal((await client.get("k1999", { consistency: "eventual" }))?.value.byteLength, 2_000);
    for (const client of engines.slice(1)) await client.close();
  });
});

test("an attached engine keeps its lease alive until it is closed", async () => {
  await withEngine(async (engine) => {
    const attached = await attachEngine(createEngineHandle(engine));
    const lease = await attached.lease({ ttlMs: 1_500 });
    await attached.put("held", "1", { lease });
    const unrenewed = await engine.lease({ ttlMs: 4_500, keepAlive: false });
    await engine.put("unkept", "1", { lease: unrenewed });
    const deletions = engine.watch("held", { only: "deletes" });
    // By now, three times the lease's TTL has elapsed.
    assert.equal(await countEvents(engine.watch("unkept", { only: "deletes" }), 1), 1);
    assert.equal((await engine.get("held"))?.text(), "1");
    await attached.close();
    assert.equal(await countEvents(deletions, 1), 1);
  });
});

test("closing the first engine closes all attached engines, with their calls and watches", async () => {
  const directory = temporaryDirectory();
  const engine = await openEngine({ dataDir: path.join(directory, "data"), ...ENGINE });
  await engine.waitReady({ timeoutMs: 20_000 });
  const attached = await attachEngine(createEngineHandle(engine));
  const watch = attached.watch("k");
  const rejection = assert.rejects(countEvents(watch, 1), { code: "CLOSED" });
  await attached.put("other", "1");
  await engine.close();
  await rejection;
  await assert.rejects(attached.get("k"), { code: "CLOSED" });
  assert.equal(attached.state.kind, "closed");
  await attached.close();
  assert.throws(() => createEngineHandle(engine), { code: "CLOSED" });
});

test("at most 64 engines can be attached, and closing one frees its slot", async () => {
  await withEngine(async (engine) => {
    const attached: Engine[] = [];
    for (let i = 0; i < 64; i++) attached.push(await attachEngine(createEngineHandle(engine)));
    await assert.rejects(attachEngine(createEngineHandle(engine)), { code: "OVERLOADED" });
    await attached[10]!.put("k", "1");
    await attached[10]!.close();
    const next = await attachEngine(createEngineHandle(engine));
    assert.equal((await next.get("k"))?.text(), "1");
    await next.put("k", "2");
    assert.equal((await attached[63]!.get("k"))?.text(), "2");
    await Promise.all([next, ...attached].map((client) => client.close()));
  });
});

test("an engine cannot attach to an inline or attached engine", async () => {
  const inline = await openEngine({ dataDir: "memory:", thread: "inline" });
  try {
    assert.equal(canAttach(inline), false);
    assert.throws(
      () => createEngineHandle(inline),
      (error) => EngineError.is(error, "UNSUPPORTED"),
    );
  } finally {
    await inline.close();
  }
  await withEngine(async (engine) => {
    assert.equal(canAttach(engine), true);
    const attached = await attachEngine(createEngineHandle(engine));
    assert.equal(canAttach(attached), false);
    await attached.close();
  });
});

/** @guarantee etcd-clients */
test("terminating an attached engine's thread ends its leases, and the node keeps running", async () => {
  await withEngine(async (engine) => {
    const handle = createEngineHandle(engine);
    const source = `
      import { parentPort, workerData } from "node:worker_threads";
      const { attachEngine } = await import(workerData.url);
      const engine = await attachEngine(workerData.handle);
      const lease = await engine.lease({ ttlMs: 2_000 });
      await engine.put("thread", "here", { lease });
      const watch = engine.watch({ prefix: "w" });
      await watch.ready();
      for (let i = 0; i < 100; i++) void engine.put("x" + i, "y").catch(() => {});
      parentPort.postMessage("up");
      for await (const batch of watch) parentPort.postMessage(batch.kind);
    `;
    const worker = new Worker(new URL(`data:text/javascript,${encodeURIComponent(source)}`), {
      workerData: { url: repoUrl("src/engine/attached-engine.ts").href, handle },
      transferList: [handle.port],
    });
    await new Promise((resolve, reject) => worker.once("message", resolve).once("error", reject));
    assert.equal((await engine.get("thread"))?.text(), "here");
    const deletions = engine.watch("thread", { only: "deletes" });
    const received = new Promise((resolve) => worker.once("message", resolve));
    await engine.put("w", "1");
    assert.equal(await received, "events");
    await worker.terminate();
    assert.equal(await countEvents(deletions, 1), 1);
    await engine.put("w", "2");
  });
});
