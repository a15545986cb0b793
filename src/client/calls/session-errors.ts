/** Errors for commands rejected because of their session. */
import { ANSWER_BYTES_KEPT_MAX } from "../../core/kv/limits.ts";
import { EngineError } from "../../errors.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../host/backoff.ts";

export function sessionError(
  code: "sessionGone" | "sessionWindow" | "answerNotKept" | "sessionsMax" | "sessionSlotsMax",
  max: number,
): EngineError {
  switch (code) {
    case "sessionGone":
      return unsettled(code, "session expired: this attempt of the write was not applied, but an earlier one may have been");
    case "sessionWindow":
      return unsettled(
        code,
        "write is outside its session's deduplication window: this attempt was not applied, but an earlier one may have been",
      );
    case "answerNotKept":
      return new EngineError(
        "OVERLOADED",
        `write was applied at revision ${max}, but its result was too large to retain`,
        { limit: "answerBytes", max: ANSWER_BYTES_KEPT_MAX, retryAfterMs: 0 },
        { mayHaveApplied: true },
      );
    case "sessionsMax":
    case "sessionSlotsMax":
      return new EngineError("OVERLOADED", `session table is full (${code} is ${max})`, {
        limit: code,
        max,
        retryAfterMs: RETRY_AFTER_RESOURCE_MS,
      });
  }
}

function unsettled(reason: string, message: string): EngineError<"REFUSED"> {
  return new EngineError("REFUSED", message, { reason }, { mayHaveApplied: true });
}
