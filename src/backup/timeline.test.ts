import assert from "node:assert/strict";
import { test } from "node:test";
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
