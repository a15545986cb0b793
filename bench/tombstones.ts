/** Compares reads of a prefix that has 200,000 tombstones with reads of one that has the same live keys and none. */
import assert from "node:assert/strict";
import { mkdtempSync } from "node:fs";
import { Engine } from "d-engine";
import { timeMs } from "./inspection.ts";
import type { BenchContext } from "./interruptions.ts";
import { median, summarize } from "./report.ts";

const TOMBSTONES = 200_000;
const LIVE_KEYS = 100;
const WRITERS = [0, 10];
/** Whether the key at each position stays. Scattered keys are the worst case, because each is alone in its leaf. */
const LAYOUTS: Record<string, (at: number) => boolean> = {
  leading: (at) => at >= TOMBSTONES,
  scattered: (at) => at % (TOMBSTONES / LIVE_KEYS + 1) === 0,
};

const compareRange = (prefix: string) => [{ range: { prefix }, version: { greaterThan: 0 } }];
const READS: Record<string, (engine: Engine, prefix: string) => Promise<unknown>> = {
  "the first key": (engine, prefix) => engine.range({ prefix }, { limit: 1 }),
  "the last 50 keys": (engine, prefix) => engine.range({ prefix }, { limit: 50, order: "descending" }),
  "a count": (engine, prefix) => engine.count({ prefix }),
  "a range comparison": (engine, prefix) => engine.txn({ compare: compareRange(prefix) }),
  "a range comparison in a write": (engine, prefix) =>
    engine.txn({ compare: compareRange(prefix), success: [{ put: "guarded", value: "" }] }),
};

async function fill(engine: Engine, prefix: string, keys: number, stays: (at: number) => boolean): Promise<void> {
  const keyOf = (at: number): string => prefix + String(at).padStart(6, "0");
  for (let start = 0; start < keys; start += 1_000) {
    const batch = Array.from({ length: Math.min(1_000, keys - start) }, (_, at) => start + at);
    await Promise.all(batch.map((at) => engine.put(keyOf(at), "")));
    await Promise.all(batch.filter((at) => !stays(at)).map((at) => engine.delete(keyOf(at))));
  }
}

export async function measureTombstones({ directoryPrefix, quick, print, goals }: BenchContext): Promise<void> {
  // Without syncs, which would hide the cost of a scan in a write.
  const engine = await Engine.open({ dataDir: mkdtempSync(directoryPrefix), unsafeNoFsync: true, history: "forever" });
  await fill(engine, "clean/", LIVE_KEYS, () => true);
  for (const [layout, stays] of Object.entries(LAYOUTS)) await fill(engine, `${layout}/`, TOMBSTONES + LIVE_KEYS, stays);
  await fill(engine, "used-lock/", TOMBSTONES, () => false);
  print("\nOne node, relaxed, 100 live keys among 200,000 tombstones");
  const compare = async (
    what: string,
    withTombstones: () => Promise<unknown>,
    without: () => Promise<unknown>,
  ): Promise<void> => {
    const pairs: (readonly [number, number])[] = [];
    for (let round = 0; round < (quick ? 100 : 500); round++) pairs.push([await timeMs(withTombstones), await timeMs(without)]);
    const [withMs, withoutMs] = [median(pairs.map((pair) => pair[0])), median(pairs.map((pair) => pair[1]))];
    print(`  ${what}: ${withMs.toFixed(2)} ms, and ${withoutMs.toFixed(2)} ms without tombstones`);
    goals.push(summarize(what, [withMs / withoutMs], { unit: "x without", required: 2, comparison: "atMost" }));
  };
  for (const writers of WRITERS) {
    const stop = new AbortController();
    const writing = Array.from({ length: writers }, async (_, writer) => {
      // New keys invalidate cursors, and deletions are newer than the revision of a read in progress.
      for (let at = 0; !stop.signal.aborted; at++) {
        await engine.put(`other/${writer}/${at}`, "");
        await engine.delete(`other/${writer}/${at}`);
      }
    });
    for (const layout of Object.keys(LAYOUTS))
      for (const [what, read] of Object.entries(READS))
        await compare(
          `${what}, ${layout} tombstones, ${writers} writers`,
          () => read(engine, `${layout}/`),
          () => read(engine, "clean/"),
        );
    await compare(
      `a lock, ${writers} writers`,
      () => engine.withLock("used-lock", () => {}),
      () => engine.withLock("new-lock", () => {}),
    );
    stop.abort();
    await Promise.all(writing);
  }
  // Rejects if a compaction has removed any of the tombstones.
  assert.equal(await engine.count({ all: true }, { revision: 2 }), 1);
  await engine.close();
}
