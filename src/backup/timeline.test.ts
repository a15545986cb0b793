import assert from "node:assert/strict";
import { test } from "node:test";
import { planRestore } from "./restore/restore-plan.ts";
import { Timeline } from "./timeline.ts";

test("a timeline with a limit keeps its oldest and newest increments, in whatever order they are listed", () => {
  const timeline = new Timeline("0123456789abcdef", 1, 8);
  const fields = { kind: "log", fingerprint: "", revision: 1, sequence: 0, timeMs: 0, keyId: "plain" } as const;
  for (let at = 0; at < 1_000; at++) {
    const last = (at * 377) % 1_000;
    timeline.add({ ...fields, first: last, last, id: String(last) }, 0, true, 1);
    assert.ok(timeline.uploads.length <= 18);
  }
  const kept = timeline.uploads.map(({ last }) => last).sort((a, b) => a - b);
  assert.deepEqual([kept[7], kept.at(-8)], [7, 992]);
  assert.equal(
    timeline.forgottenFrom,
    kept.findIndex((last, at) => last !== at),
  );
});

/** Returns a timeline at revision 1 with a base for each sequence, one millisecond apart. */
function withBases(clusterId: string, fromMs: number, sequences: readonly number[]): Timeline {
  const timeline = new Timeline(clusterId, 1);
  const fields = { kind: "base", first: 0, fingerprint: "", revision: 1, keyId: "plain" } as const;
  for (const [at, sequence] of sequences.entries())
    timeline.add({ ...fields, last: at + 1, sequence, timeMs: fromMs + at, id: String(at) }, 0, true, 1);
  return timeline;
}

test("bases between which only jobs have changed are not pruned as those of an idle cluster", () => {
  const renewed = withBases("0123456789abcdef", 0, [5, 6, 7, 7, 7]).renewedBases("plain", 100);
  assert.deepEqual(
    renewed.map(({ last }) => last),
    [4],
  );
});

test("a cluster that started empty by mistake does not silently supersede one that has only jobs", () => {
  const old = withBases("0123456789abcdef", 0, [5]);
  assert.throws(() => planRestore("bucket", [old, withBases("fedcba9876543210", 10, [0])], "plain", {}), /several timelines/);
  const woken = withBases("fedcba9876543210", 10, [5]);
  assert.equal(planRestore("bucket", [old, woken], "plain", {}).timeline, woken);
});
