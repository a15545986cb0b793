import assert from "node:assert/strict";
import { test } from "node:test";
import { EngineError, fromWire, invalidArgument, noSpaceError, toWire } from "../../src/errors.ts";

/** @guarantee fast-failure */
test("an error is retryable only if waiting can help and a retry cannot apply twice", () => {
  const timeoutDetails = { timeoutMs: 1, waitedFor: "quorum" } as const;
  const cases: readonly (readonly [EngineError, boolean])[] = [
    [new EngineError("TIMEOUT", "", timeoutDetails), true],
    [new EngineError("TIMEOUT", "", timeoutDetails, { mayHaveApplied: true }), false],
    [new EngineError("UNAVAILABLE", "", { reason: "noQuorum" }), true],
    [new EngineError("UNAVAILABLE", "", { reason: "removed" }), false],
    [new EngineError("UNAVAILABLE", "", { reason: "failed" }), false],
    [new EngineError("OVERLOADED", "", { limit: "maxPendingCalls", max: 1, retryAfterMs: 50 }), true],
    [new EngineError("OVERLOADED", "", { limit: "rangeBytes", max: 1, retryAfterMs: 0 }), false],
    [new EngineError("CLOSED", "", {}), false],
    [noSpaceError("quota", 1, 1), false],
    [invalidArgument("key", ""), false],
  ];
  for (const [error, expected] of cases) assert.equal(fromWire(toWire(error)).isRetryable, expected, JSON.stringify(error));
});
