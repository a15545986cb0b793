import assert from "node:assert/strict";
import { test } from "node:test";
import { findViolations, type History } from "./history.ts";

const JOB = { id: "1", state: "completed", kills: 1 };
const KILLED_RUN = { id: "1", startedAt: 0, endedAt: 10 };
const VALID: History = { failedRequests: [], jobs: [JOB], runs: [KILLED_RUN, { id: "1", startedAt: 10, endedAt: 20 }] };

const MUTANTS: readonly (readonly [Partial<History>, RegExp])[] = [
  [{ failedRequests: ["status 500"] }, /request failed/],
  [{ jobs: [JOB, JOB] }, /acknowledged twice/],
  [{ jobs: [{ ...JOB, state: "unknown" }] }, /lost/],
  [{ jobs: [{ ...JOB, state: "failed", error: "stalled" }] }, /lost/],
  [{ runs: [] }, /lost/],
  [{ jobs: [{ ...JOB, kills: 0 }] }, /without a kill/],
  [{ runs: [KILLED_RUN, { id: "1", startedAt: 9, endedAt: 20 }] }, /twice at once/],
];

test("the checker accepts a job that runs again after a kill, and detects each mutant of that history", () => {
  assert.deepEqual(findViolations(VALID), []);
  for (const [mutation, expected] of MUTANTS) assert.match(findViolations({ ...VALID, ...mutation }).join(), expected);
});
