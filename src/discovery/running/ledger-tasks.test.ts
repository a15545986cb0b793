import assert from "node:assert/strict";
import { test } from "node:test";
import { beginAttempt, createTaskState, endAttempt, nextTaskStep } from "./ledger-tasks.ts";
import type { LedgerTask, TaskObservations, TaskState } from "./ledger-tasks.ts";

const OBSERVED: TaskObservations = {
  now: 200,
  phase: "running",
  changedAt: 0,
  needsTiebreak: true,
  trustsStore: true,
  heartbeatDueAt: 0,
  hasEpochs: false,
  isDatabase: false,
  leaderlessSince: undefined,
};
const IDLE = createTaskState(0);
const PENDING = beginAttempt(IDLE, 100);
const SUCCEEDED = endAttempt(PENDING, "succeeded", 100, 150);
const FAILED = endAttempt(PENDING, "failed", 100, 150);

/** A number is the time until which the task waits. */
const CASES: readonly (readonly [string, LedgerTask, TaskState, Partial<TaskObservations>, string | number])[] = [
  ["a tiebreak starts at once", "tiebreak", IDLE, {}, "run"],
  ["a process that may be a copy writes nothing", "heartbeat", IDLE, { phase: "unclaimed" }, "unneeded"],
  ["a stopped agent writes nothing", "tiebreak", IDLE, { phase: "stopped" }, "unneeded"],
  ["a flawed store breaks no tie", "tiebreak", IDLE, { trustsStore: false }, "unneeded"],
  ["a hung attempt is repeated", "tiebreak", PENDING, {}, 1_350],
  ["a slow store gets more time", "heartbeat", beginAttempt({ ...IDLE, durationMs: 3_000 }, 100), {}, 6_350],
  ["a database gets one attempt at a time", "tiebreak", PENDING, { isDatabase: true }, Infinity],
  ["hung attempts are limited", "tiebreak", { ...PENDING, unfinished: 30 }, { now: 2_000 }, "unresponsive"],
  ["a late failure does not end a later attempt", "tiebreak", endAttempt(PENDING, "failed", 50, 150), {}, 1_350],
  ["the node gets a moment to react", "heartbeat", SUCCEEDED, {}, 400],
  ["a new status ends that moment", "heartbeat", SUCCEEDED, { changedAt: 120 }, "run"],
  ["a new status does not hasten a retry", "heartbeat", FAILED, { changedAt: 160 }, 1_150],
  ["claims are checked every ten seconds", "claims", SUCCEEDED, { now: 2_000 }, 10_100],
  ["a failed check does not count", "claims", FAILED, { now: 10_000 }, "run"],
  ["a bucket has no epoch to read", "epoch", IDLE, {}, "unneeded"],
  ["an epoch is read every two seconds", "epoch", SUCCEEDED, { hasEpochs: true, now: 1_000 }, 2_100],
  ["a replica with a leader looks for none", "leader", IDLE, {}, "unneeded"],
  ["an election gets two seconds", "leader", IDLE, { leaderlessSince: 100 }, 2_100],
  ["a starting replica leaves the search to startup", "leader", IDLE, { leaderlessSince: 0, phase: "starting" }, "unneeded"],
];

for (const [name, task, state, observed, expected] of CASES)
  test(name, () => {
    const step = nextTaskStep(task, state, { ...OBSERVED, ...observed });
    assert.equal(step.kind === "wait" ? step.until : step.kind, expected);
  });
