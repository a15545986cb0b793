import assert from "node:assert/strict";
import { test } from "node:test";
import { findOverlap, type ReleaseMember } from "./release-overlap.ts";

/** Each member is [ID, start in seconds, release]. An upper-case ID is a newcomer's. */
function find(nowSeconds: number, ...members: readonly (readonly [string, number, string?])[]): string | undefined {
  const toMember = ([id, seconds, release]: (typeof members)[number]): ReleaseMember => ({
    id,
    release,
    startedAt: 1_000 * seconds,
    isNewcomer: id === id.toUpperCase(),
    isEstablished: false,
  });
  const overlap = findOverlap(members.map(toMember), 1_000 * nowSeconds, 1_000);
  return overlap && `${overlap.older.join("")} ${overlap.newer.join("")}`;
}

test("named releases overlap for as long as they run, and a release is as old as its oldest member", () => {
  assert.equal(find(9_999, ["a", 0, "v1"], ["b", 50, "v2"], ["c", 60, "v1"]), "ac b");
  assert.equal(find(99, ["c", 20, "v3"], ["b", 10, "v2"], ["a", 0]), "a c");
  assert.equal(find(101, ["a", 0, "v1"], ["B", 100, "v1"]), undefined);
});

test("without names, a newcomer is a release of its own for 20 seconds plus its distance, and two minutes at most", () => {
  assert.equal(find(24, ["a", 0], ["B", 1], ["C", 5], ["D", 4.9]), "aB DC");
  assert.deepEqual(
    [29, 30].map((now) => find(now, ["a", 0], ["B", 5])),
    ["a B", undefined],
  );
  assert.deepEqual(
    [1_119, 1_120].map((now) => find(now, ["a", 0], ["B", 800], ["C", 1_000])),
    ["aB C", undefined],
  );
  assert.equal(find(101, ["a", 0], ["b", 100]), undefined);
  assert.equal(find(1, ["A", 0], ["b", 1]), undefined);
});

test("replicas that start less than an election timeout after one another are one release with the oldest", () => {
  assert.equal(find(12, ["a", 0], ["B", 0.9], ["C", 1.8]), undefined);
  assert.equal(find(12, ["a", 0], ["B", 0.5], ["C", 1.5]), "aB C");
});
