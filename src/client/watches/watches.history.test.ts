/** Tests watches on a node that retains little history. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { Engine } from "../../index.ts";
import type { WatchBatch } from "../watch.ts";

const HISTORY = 50;

let engine: Engine;
before(async () => {
  engine = await Engine.open({
    dataDir: "memory:",
    thread: "inline",
    timeoutMs: 60_000,
    history: { minRevisions: HISTORY, maxRevisions: HISTORY },
  });
});
after(() => engine.close());

/**
 * Writes far more than a watch's credit, over more revisions than history retains, but paced so
 * that a watch that is being read always keeps up.
 */
async function writePastHistory(prefix: string): Promise<number> {
  const pacer = engine.watch({ prefix });
  const batches = pacer[Symbol.asyncIterator]();
  let revision = 0;
  for (let round = 0; round < 20; round++) {
    const results = await Promise.all(
      Array.from({ length: HISTORY }, (_, i) => engine.put(`${prefix}${i}`, `${round} `.repeat(1_000))),
    );
    revision = results.at(-1)!.revision;
    for (let received = 0; received < HISTORY;) if ((await batches.next()).value.kind === "events") received++;
  }
  await pacer.close();
  return revision;
}

/** @guarantee watches */
test("a slow reader receives the events already sent, then COMPACTED if history no longer has the rest", async () => {
  const watch = engine.watch({ prefix: "much/" });
  const { revision } = await watch.ready();
  await writePastHistory("much/");
  let last = revision;
  await assert.rejects(
    (async () => {
      for await (const batch of watch) {
        assert.ok(batch.kind === "events");
        assert.equal(batch.revision, last + 1);
        last = batch.revision;
      }
    })(),
    (error: { readonly code: string; readonly details: { readonly compactRevision: number } }) => {
      assert.equal(error.code, "COMPACTED");
      assert.ok(error.details.compactRevision > last);
      return true;
    },
  );
  // The node sent everything that the slow reader had credit for, even though another reader was
  // faster.
  assert.ok(last - revision >= HISTORY, `${last - revision} revisions`);
});

test('with ifCompacted: "reset", a slow reader gets all present key-values and then goes on', async () => {
  const watch = engine.watch({ prefix: "again/" }, { ifCompacted: "reset" });
  const state = new Map<string, number>();
  await watch.ready();
  const lastRevision = await writePastHistory("again/");
  const kinds = new Set<string>();
  for await (const batch of watch) {
    kinds.add(batch.kind);
    if (batch.kind === "reset") {
      assert.equal(batch.reason, "compacted");
      state.clear();
      for (const kv of batch.kvs) state.set(kv.key, kv.modRevision);
    } else if (batch.kind === "events") {
      for (const event of batch.events) if (event.kind === "put") state.set(event.kv.key, event.kv.modRevision);
    }
    if (batch.revision >= lastRevision) break;
  }
  assert.ok(kinds.has("reset"));
  const { kvs } = await engine.range({ prefix: "again/" });
  assert.deepEqual([...state].sort(), kvs.map(({ key, modRevision }) => [key, modRevision] as const).sort());
});

/** @guarantee watches */
test("a watch from a future revision receives no earlier event", async () => {
  const { revision } = await engine.put("future", "0");
  const watch = engine.watch("future", { fromRevision: revision + 3, progressMs: 0 });
  assert.deepEqual(await watch.ready(), { revision: revision + 2 });
  for (let i = 1; i <= 4; i++) await engine.put("future", String(i));
  const seen: WatchBatch[] = [];
  for await (const batch of watch) if (seen.push(batch) === 2) break;
  assert.deepEqual(
    seen.map((batch) => batch.revision),
    [revision + 3, revision + 4],
  );
});

/** @guarantee watches */
test("a watch with `initial` receives all current key-values, then every later change", async () => {
  const fullHistory = await Engine.open({ dataDir: "memory:", thread: "inline", timeoutMs: 60_000 });
  for (let i = 0; i < 1_000; i++) void fullHistory.put(`whole/${i}`, "x".repeat(1_000));
  const watch = fullHistory.watch({ prefix: "whole/" }, { initial: true });
  const writing = Promise.all(Array.from({ length: 1_000 }, (_, i) => fullHistory.put(`whole/${i}`, "y")));
  const state = new Map<string, number>();
  let isFirst = true;
  let lastRevision = Number.POSITIVE_INFINITY;
  void writing.then((results) => (lastRevision = results.at(-1)!.revision));
  for await (const batch of watch) {
    if (isFirst) assert.ok(batch.kind === "reset" && batch.reason === "initial");
    isFirst = false;
    if (batch.kind === "reset") for (const kv of batch.kvs) state.set(kv.key, kv.modRevision);
    if (batch.kind === "events")
      for (const event of batch.events) if (event.kind === "put") state.set(event.kv.key, event.kv.modRevision);
    await new Promise((resolve) => setImmediate(resolve));
    if (batch.revision >= lastRevision) break;
  }
  const { kvs } = await fullHistory.range({ prefix: "whole/" });
  assert.equal(kvs.length, 1_000);
  assert.deepEqual([...state].sort(), kvs.map(({ key, modRevision }) => [key, modRevision] as const).sort());
  await fullHistory.close();
});
