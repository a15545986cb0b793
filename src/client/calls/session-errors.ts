/** Errors for commands rejected because of their session. */
import { CACHED_RESULT_BYTES_MAX } from "../../core/limits.ts";
import { EngineError } from "../../errors.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../host/limits.ts";

export function sessionError(
  code: "sessionNotFound" | "sessionWindow" | "resultNotCached" | "maxSessions" | "maxSessionSlots",
  max: number,
): EngineError {
  switch (code) {
    case "sessionNotFound":
      return unknownOutcomeError(
        code,
        "session expired: this attempt of the write was not applied, but an earlier one may have been",
      );
    case "sessionWindow":
      return unknownOutcomeError(
        code,
        "write is outside its session's deduplication window: this attempt was not applied, but an earlier one may have been",
      );
    case "resultNotCached":
      return new EngineError(
        "OVERLOADED",
        `write was applied at revision ${max}, but its result was too large to retain`,
        { limit: "responseBytes", max: CACHED_RESULT_BYTES_MAX, retryAfterMs: 0 },
        { mayHaveApplied: true },
      );
    case "maxSessions":
    case "maxSessionSlots":
      return new EngineError("OVERLOADED", `session table is full (${code} is ${max})`, {
        limit: code,
        max,
        retryAfterMs: RETRY_AFTER_RESOURCE_MS,
      });
  }
}

function unknownOutcomeError(reason: string, message: string): EngineError<"REJECTED"> {
  return new EngineError("REJECTED", message, { reason }, { mayHaveApplied: true });
}
