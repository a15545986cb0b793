import assert from "node:assert/strict";
import { test } from "node:test";
import { afterHeartbeat, ELECTED, stepCommitRule, type CommitObservations, type CommitRule } from "./commit-rule.ts";

const OBSERVED: CommitObservations = {
  now: 1_000,
  ledgerId: "a",
  clusterLease: "needed",
  isAlone: true,
  shouldCatchUp: true,
  lastIndex: 20,
  commitIndex: 18,
  backedUpIndex: 20,
};
const HEARTBEAT = { now: 1_000, isSynchronous: true, isStoreSlow: false, isTailStalled: false };
const QUORUM: CommitRule = { kind: "quorum", round: 1, backoffMs: 0, retryAt: 0 };
const CATCHING_UP = stepCommitRule(QUORUM, OBSERVED);
const OFFERED = stepCommitRule(CATCHING_UP, OBSERVED);
const PROMISED = afterHeartbeat(OFFERED, HEARTBEAT);
const WITHDRAWING = afterHeartbeat(PROMISED, { ...HEARTBEAT, isTailStalled: true });
const TOO_SLOW = afterHeartbeat(PROMISED, { ...HEARTBEAT, isSynchronous: false, isStoreSlow: true });

type Input = Partial<CommitObservations> | { readonly isSynchronous: boolean; readonly isTailStalled?: boolean };

const CASES: readonly (readonly [string, CommitRule, Input, CommitRule["kind"]])[] = [
  ["a new leader waits for its heartbeat", ELECTED, {}, "elected"],
  ["nothing is promised without the cluster lease", ELECTED, { clusterLease: "unneeded" }, "quorum"],
  ["a new leader inherits a promise", ELECTED, { isSynchronous: true }, "promised"],
  ["a new leader that finds no promise is free", ELECTED, { isSynchronous: false }, "quorum"],
  ["a leader with a peer does not wait for the backup", QUORUM, { shouldCatchUp: false }, "quorum"],
  ["a lone leader brings the backup up to date", QUORUM, {}, "catchingUp"],
  ["a failed attempt is not repeated at once", { ...QUORUM, retryAt: 2_000 }, {}, "quorum"],
  ["a promise needs the whole log", CATCHING_UP, { backedUpIndex: 19 }, "catchingUp"],
  ["a promise needs later leaders to depend on the lease", CATCHING_UP, { clusterLease: "unsettled" }, "catchingUp"],
  ["a leader gives up before its writes time out", CATCHING_UP, { backedUpIndex: 0, now: 4_000 }, "quorum"],
  ["a leader that has caught up offers the promise", CATCHING_UP, {}, "offered"],
  ["an offer never times out", OFFERED, { now: 1e9, shouldCatchUp: false }, "offered"],
  ["a declined offer may still be accepted", OFFERED, { isSynchronous: false }, "promised"],
  ["a new peer does not end the promise", PROMISED, { shouldCatchUp: false }, "promised"],
  ["a recorded withdrawal does", PROMISED, { isSynchronous: false }, "quorum"],
  ["a stalled tail starts a withdrawal", PROMISED, { isSynchronous: true, isTailStalled: true }, "withdrawing"],
  ["a withdrawal never times out", WITHDRAWING, { now: 1e9 }, "withdrawing"],
  ["a withdrawal ends once it is recorded", WITHDRAWING, { isSynchronous: false }, "quorum"],
  ["a store that was too slow gets a pause", TOO_SLOW, {}, "quorum"],
  ["a peer ends that pause", stepCommitRule(TOO_SLOW, { ...OBSERVED, isAlone: false }), {}, "catchingUp"],
];

for (const [name, rule, input, expected] of CASES)
  test(name, () => {
    const next =
      "isSynchronous" in input
        ? afterHeartbeat(rule, { ...HEARTBEAT, ...input })
        : stepCommitRule(rule, { ...OBSERVED, ...input });
    assert.deepEqual([next.kind, next.round], [expected, rule.round + Number(expected !== rule.kind)]);
  });

test("the pause doubles only if the promise has not lasted", () => {
  const pauseAt = (now: number): number =>
    afterHeartbeat({ ...PROMISED, backoffMs: 40_000 }, { ...HEARTBEAT, now, isSynchronous: false, isStoreSlow: true }).backoffMs;
  assert.deepEqual([pauseAt(60_000), pauseAt(3_600_000)], [80_000, 10_000]);
});
