import assert from "node:assert/strict";
import { test } from "node:test";
import { CheckFailure } from "../checkers/history.ts";
import { HistoryKept } from "./history-kept.ts";
import type { MachineView, MemberView } from "./invariant.ts";

const member = {} as MemberView;

/**
 * Feeds the invariant one state machine in each of the given states: lease clock, revision and
 * compact revision.
 */
function tell(
  kept: HistoryKept,
  ...states: readonly (readonly [clockMs: number, revision: number, compactRevision: number])[]
): void {
  const machine = {} as { -readonly [K in keyof MachineView]: MachineView[K] };
  for (const [clockMs, revision, compactRevision] of states) {
    Object.assign(machine, { clockMs, revision, compactRevision });
    kept.onApplied(member, machine);
  }
}

function create(wasDiskFull = false): HistoryKept {
  const kept = new HistoryKept(() => 5);
  kept.rules = {
    ms: 1_000,
    revisionsMin: 3,
    revisionsMax: 100,
    isBoundByBytes: false,
    isAsked: (revision) => revision === 8,
    wasDiskFull: () => wasDiskFull,
  };
  return kept;
}

test("history may be removed if it is old, too large, explicitly compacted, or on a full disk", () => {
  tell(create(true), [0, 1, 0], [10, 10, 10]);
  tell(create(), [0, 1, 0], [10, 10, 0], [2_000, 10, 5]);
  tell(create(), [0, 1, 0], [10, 200, 100]);
  const asked = create();
  tell(asked, [0, 1, 0], [10, 10, 7]);
  assert.deepEqual([asked.readableFrom(4), asked.readableFrom(5)], [1, 8]);
});

test("history that is recent or among the last revisions may not be removed without a reason", () => {
  assert.throws(() => tell(create(), [0, 1, 0], [10, 10, 5]), CheckFailure);
  assert.throws(() => tell(create(), [0, 1, 0], [10, 10, 0], [2_000, 10, 8]), CheckFailure);
});
