import assert from "node:assert/strict";
import { test } from "node:test";
import { CheckFailure } from "../checkers/history.ts";
import { HistoryRetentionInvariant } from "./history-retention.ts";
import type { MachineView, MemberView } from "./invariant.ts";

const member = {} as MemberView;

/**
 * Feeds the invariant one state machine in each of the given states: lease clock, revision and
 * compact revision.
 */
function feed(
  invariant: HistoryRetentionInvariant,
  ...states: readonly (readonly [clockMs: number, revision: number, compactRevision: number])[]
): void {
  const machine = {} as { -readonly [K in keyof MachineView]: MachineView[K] };
  for (const [clockMs, revision, compactRevision] of states) {
    Object.assign(machine, { clockMs, revision, compactRevision });
    invariant.onApplied(member, machine);
  }
}

function create(wasDiskFull = false): HistoryRetentionInvariant {
  const invariant = new HistoryRetentionInvariant(() => 5);
  invariant.rules = {
    ms: 1_000,
    minRevisions: 3,
    maxRevisions: 100,
    hasByteLimit: false,
    isRequested: (revision) => revision === 8,
    wasDiskFull: () => wasDiskFull,
  };
  return invariant;
}

test("history may be removed if it is old, too large, explicitly compacted, or on a full disk", () => {
  feed(create(true), [0, 1, 0], [10, 10, 10]);
  feed(create(), [0, 1, 0], [10, 10, 0], [2_000, 10, 5]);
  feed(create(), [0, 1, 0], [10, 200, 100]);
  const requested = create();
  feed(requested, [0, 1, 0], [10, 10, 7]);
  assert.deepEqual([requested.readableFrom(4), requested.readableFrom(5)], [1, 8]);
});

test("history that is recent or among the last revisions may not be removed without a reason", () => {
  assert.throws(() => feed(create(), [0, 1, 0], [10, 10, 5]), CheckFailure);
  assert.throws(() => feed(create(), [0, 1, 0], [10, 10, 0], [2_000, 10, 8]), CheckFailure);
});
