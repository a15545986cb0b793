import assert from "node:assert/strict";
import { test } from "node:test";
import { RECOVERY_REVISION_BUMP } from "../../limits.ts";
import { START_REVISION_MIN, chooseRevisionBump, indexBump } from "./start-revision.ts";
import { SEQUENCE_BUMPED_MAX } from "../../../core/kv/snapshots/bootstrap-state.ts";

const NOW = Date.UTC(2027, 0, 1);

function choose(revision: number, sequence: number, wallMs: number): readonly [number, number] {
  const { bumpRevision, warnings } = chooseRevisionBump({ revision, unversioned: { sequence } }, wallMs);
  return [revision + bumpRevision, warnings.length];
}

test("a restore starts at the time in microseconds, however recently its source did", () => {
  assert.deepEqual(choose(5, 9, NOW), [NOW * 1_000, 0]);
  assert.deepEqual(choose(NOW * 1_000 + 5, NOW * 1_000 + 9, NOW + 1), [(NOW + 1) * 1_000, 0]);
  assert.deepEqual(choose(5, 9, Date.UTC(2248, 0, 1)), [Date.UTC(2248, 0, 1) * 1_000, 0]);
});

/** @guarantee snapshots */
test("with a wrong clock, a restore warns, and still starts far above its source's revision and sequence", () => {
  assert.deepEqual(choose(NOW * 1_000, 9, NOW - 1), [NOW * 1_000 + RECOVERY_REVISION_BUMP, 1]);
  assert.deepEqual(choose(5, NOW * 1_000, NOW - 1), [NOW * 1_000 + RECOVERY_REVISION_BUMP, 1]);
  for (const wallMs of [60_000, Date.UTC(2400, 0, 1)]) assert.deepEqual(choose(5, 9, wallMs), [START_REVISION_MIN, 1]);
});

test("the highest start revision leaves the sign bit of lease IDs clear", () => {
  assert.ok(indexBump(1, SEQUENCE_BUMPED_MAX) + 1_000 * RECOVERY_REVISION_BUMP < 2 ** 47);
});
