import assert from "node:assert/strict";
import { EngineError } from "../../errors.ts";

/** Returns an assert.rejects() validator for the given error code. */
export const hasErrorCode =
  (expected: string) =>
  (error: unknown): true => {
    assert.ok(EngineError.is(error), `expected an EngineError, got ${String(error)}`);
    assert.equal(error.code, expected, error.message);
    return true;
  };
