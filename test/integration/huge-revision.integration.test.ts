/** Tests that a watcher's memory use does not grow with the number of events in a revision. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { REVISION_PART_EVENTS } from "../../src/core/limits.ts";

/** A million keys need no more memory than this. */
const KEYS = 100_000;
const GROWTH_MB_MAX = 64;
const HEAP_MB = 100;

/**
 * @guarantee bounded-memory
 *
 * Memory is bounded, except for the data.
 *
 * See docs/limits.md#memory for each buffer and its limit.
 */
test("a watch reads a huge deletion in parts and in bounded memory, yielding to the event loop between them", async (t) => {
  const file = fileURLToPath(new URL("huge-revision-process.ts", import.meta.url));
  const flags = [`--max-old-space-size=${HEAP_MB}`, "--expose-gc"];
  const { stdout } = await promisify(execFile)(process.execPath, [...flags, file, String(KEYS)], { timeout: 120_000 });
  const report = JSON.parse(stdout) as Record<string, number>;
  t.diagnostic(stdout.trim());
  assert.equal(report["deleted"], KEYS);
  assert.equal(report["events"], KEYS, "the watch reads every event once");
  assert.equal(report["isOrdered"], true);
  assert.equal(report["largest"], REVISION_PART_EVENTS);
  assert.equal(report["batches"], Math.ceil(KEYS / REVISION_PART_EVENTS));
  assert.ok(report["maxTogether"]! <= 2 * REVISION_PART_EVENTS, `${report["maxTogether"]} events in one iteration`);
  assert.ok(report["grownMb"]! < GROWTH_MB_MAX, `${report["grownMb"]} MB`);
});
