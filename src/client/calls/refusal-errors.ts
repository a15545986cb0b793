/** Maps command rejections to the errors and messages that callers see. */
import { userQuotaError } from "../../node/context/user-quota-error.ts";
import { ANSWER_BYTES_MAX } from "../../core/kv/limits.ts";
import { CommandError, type Refusal } from "../../core/kv/refusals.ts";
import { EngineError, invalidArgument, invalidValue, noSpace } from "../../errors.ts";
import { RETRY_AFTER_QUEUE_MS, RETRY_AFTER_RESOURCE_MS } from "../../host/backoff.ts";
import { sessionError } from "./session-errors.ts";
import { accountError, isAccountRefusal } from "./account-errors.ts";
import { limitError } from "./limit-errors.ts";

/** Translates an error thrown while packing a command. */
export function packingError(error: unknown): unknown {
  return error instanceof CommandError ? refusalError(error.refusal) : error;
}

/**
 * Returns the error of a write whose outcome is known, but whose values cannot be returned. `outcome`
 * says what happened, and names the values.
 */
export function answerTooLong(outcome: string, max: number, hasWritten = true): EngineError {
  const limits = { limit: "answerBytes", max, retryAfterMs: 0 };
  const message = `${outcome} cannot be returned: they exceed ${max} bytes or are no longer available; read them separately`;
  return new EngineError("OVERLOADED", message, limits, { mayHaveApplied: hasWritten });
}

/** Creates the error for reads whose combined results exceed the response size limit. */
export function tooMuch(): EngineError {
  return new EngineError(
    "OVERLOADED",
    "the answers of this batch exceed what one may hold: read fewer or smaller values at a time",
    {
      limit: "answerBytes",
      max: ANSWER_BYTES_MAX,
      retryAfterMs: 0,
    },
  );
}

/**
 * Returns the error for a rejected command. The command changed nothing, unless its session may
 * have seen it before, in which case the outcome is unknown.
 */
export function refusalError(refusal: Refusal): EngineError {
  const { code, max, lease } = refusal;
  if (isAccountRefusal(code)) return accountError(code);
  switch (code) {
    case "keyBytes":
      return invalidArgument("key", `a key has 1 to ${max} bytes`);
    case "requestBytes":
      return invalidArgument("value", `a request has at most ${max} bytes, key and value together (limits.requestBytesMax)`);
    case "ttlMs":
      return invalidArgument("ttlMs", `it must be an integer from 1 to ${max}`);
    case "leaseAndTtl":
      return invalidArgument("ttlMs", "a key has a lease or a time to live of its own, not both");
    case "leaseId":
      return invalidArgument("lease", "it must have 1 to 16 lower-case hex digits, not all zero");
    case "leaseNotFound":
      return new EngineError("NOT_FOUND", `there is no lease ${lease}`, { what: "lease", id: lease ?? "" });
    case "leaseExists":
      return new EngineError("ALREADY_EXISTS", `there is a lease ${lease} already`, { what: "lease", id: lease ?? "" });
    case "leasesMax":
      return new EngineError("OVERLOADED", `there are ${max} leases already`, {
        limit: "leasesMax",
        max,
        retryAfterMs: RETRY_AFTER_RESOURCE_MS,
      });
    case "userLeasesMax":
      return userQuotaError("leases", max);
    case "userSessionsMax":
      return userQuotaError("sessions", max);
    case "keysMax":
      return new EngineError("NO_SPACE", `there are ${max} keys already: delete some first`, { of: "keys", used: max, max });
    case "dataBytesMax":
      return new EngineError("NO_SPACE", `keys and values would take more than ${max} bytes: delete some first`, {
        of: "quota",
        used: max,
        max,
      });
    case "keptBytes":
      return new EngineError(
        "OVERLOADED",
        `writes of one moment keep values of more than ${max} bytes together: write fewer at a time`,
        {
          limit: "keptBytes",
          max,
          retryAfterMs: RETRY_AFTER_QUEUE_MS,
        },
      );
    case "keyNotFound":
      return new EngineError("NOT_FOUND", "there is no such key: nothing can be kept of it", { what: "key", id: "" });
    case "notCounter":
      return invalidValue("", [{ message: "a counter is a whole number in decimal text, with at most 16 digits" }]);
    case "counterRange":
      return invalidValue("", [{ message: `a counter stays between ${Number.MIN_SAFE_INTEGER} and ${Number.MAX_SAFE_INTEGER}` }]);
    case "txnOps":
      return invalidArgument(
        "txn",
        `a transaction has at most ${max} comparisons, and as many operations in a branch (limits.txnOpsMax)`,
      );
    case "txnKeys":
      return invalidArgument(
        "txn",
        `a transaction that writes looks at no more than about ${max} keys: read such ranges outside of it`,
      );
    case "txnDepth":
      return invalidArgument("txn", `transactions are nested at most ${max} deep`);
    case "duplicateKey":
      return invalidArgument("txn", "a key is written twice: a transaction writes each key at most once");
    case "quotaFull":
      return noSpace("quota", refusal.used ?? max, max);
    case "keysFull":
      return noSpace("keys", refusal.used ?? max, max);
    case "diskFull":
      return noSpace("disk", refusal.used ?? max, max);
    case "keysLimit":
    case "bytesLimit":
    case "operationsLimit":
      return limitError({ code, max, used: refusal.used ?? max, of: refusal.of });
    case "compacted":
      return compacted(max);
    case "future":
      return new EngineError("FUTURE_REVISION", `the revision has not been reached: the data is at ${max}`, {
        currentRevision: max,
      });
    case "sessionGone":
    case "sessionWindow":
    case "answerNotKept":
    case "sessionsMax":
    case "sessionSlotsMax":
      return sessionError(code, max);
    case "malformed":
      return new EngineError("UNSUPPORTED", "the members refuse the command as malformed", { feature: code, server: "member" });
    case "unsupported":
      return new EngineError(
        "UNSUPPORTED",
        "the cluster does not know the command yet: update all members and finish the upgrade (cluster.finishUpgrade)",
        { feature: code, server: "member" },
      );
  }
}

/** `compactRevision` is the oldest readable revision. */
export function compacted(compactRevision: number): EngineError {
  return new EngineError("COMPACTED", `the revision is gone: history begins at ${compactRevision}`, { compactRevision });
}
