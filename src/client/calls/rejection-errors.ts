/** Maps command rejections to the errors and messages that callers see. */
import { userQuotaError } from "../../protocol/user-quota-error.ts";
import { RESULT_BYTES_MAX, CACHED_RESULT_BYTES_MAX } from "../../core/limits.ts";
import { CommandError, isFeatureRejection, FEATURE_REJECTIONS, type Rejection } from "../../core/kv/rejections.ts";
import { EngineError, invalidArgument, invalidValue, noSpaceError, overLimitError } from "../../errors.ts";
import { RETRY_AFTER_QUEUE_MS, RETRY_AFTER_RESOURCE_MS } from "../../host/limits.ts";
import { authError, isAuthRejection } from "./auth-errors.ts";
import { limitError } from "./limit-errors.ts";
import { decodeText } from "../../host/text.ts";

/** Translates an error thrown while packing a command. */
export function packingError(error: unknown): unknown {
  return error instanceof CommandError ? rejectionError(error.rejection) : error;
}

/**
 * Returns the error of a write whose outcome is known, but whose values cannot be returned.
 * `outcome` describes what happened and names the values.
 */
export function writeResultTooLargeError(outcome: string, max: number, hasWritten = true): EngineError {
  const details = { limit: "responseBytes", max, retryAfterMs: 0 };
  const message = `${outcome} cannot be returned: they exceed ${max} bytes or are no longer available; read them separately`;
  return new EngineError("OVERLOADED", message, details, { mayHaveApplied: hasWritten });
}

/** Creates the error for reads whose combined results exceed the response size limit. */
export function readResultsTooLargeError(): EngineError {
  return overLimitError("response is too large: read fewer or smaller values at a time", "responseBytes", RESULT_BYTES_MAX, 0);
}

/**
 * Returns the error for a rejected command. The command changed nothing, unless its session may
 * have seen it before, in which case the outcome is unknown.
 */
export function rejectionError(rejection: Rejection): EngineError {
  const { code, max, lease } = rejection;
  if (isAuthRejection(code)) return authError(code);
  if (isFeatureRejection(code)) return featureError(rejection, undefined);
  switch (code) {
    case "keyBytes":
      return invalidArgument("key", `must be 1 to ${max} bytes`);
    case "requestBytes":
      return invalidArgument(
        "value",
        `request is too large: key and value together must be at most ${max} bytes (limits.maxRequestBytes)`,
      );
    case "ttlMs":
      return invalidArgument("ttlMs", `must be an integer from 1 to ${max}`);
    case "leaseAndTtl":
      return invalidArgument("ttlMs", "cannot be combined with lease");
    case "leaseId":
      return invalidArgument("lease", "must be a non-zero lease ID of 1 to 16 lowercase hex digits");
    case "leaseNotFound":
      return new EngineError("NOT_FOUND", `lease ${lease} not found`, { resource: "lease", id: lease ?? "" });
    case "leaseExists":
      return new EngineError("ALREADY_EXISTS", `lease ${lease} already exists`, { resource: "lease", id: lease ?? "" });
    case "maxLeases":
      return overLimitError(`too many leases (limit ${max})`, "maxLeases", max, RETRY_AFTER_RESOURCE_MS);
    case "maxUserLeases":
      return userQuotaError("leases", max);
    case "maxUserSessions":
      return userQuotaError("sessions", max);
    case "maxKeys":
      return fullError(`key limit of ${max} reached`, "keys", max);
    case "maxDataBytes":
      return fullError(`write would exceed the storage quota of ${max} bytes`, "quota", max);
    case "keptBytes":
      return overLimitError(
        `concurrent writes retain more than ${max} bytes of existing values: send fewer at a time`,
        "keptBytes",
        max,
        RETRY_AFTER_QUEUE_MS,
      );
    case "keyNotFound":
      return new EngineError("NOT_FOUND", "key not found, so its value or lease cannot be kept", { resource: "key", id: "" });
    case "notCounter":
      return invalidValue("", [{ message: "a counter must be a decimal integer of at most 16 digits" }]);
    case "counterRange":
      return invalidValue("", [
        { message: `a counter must stay between ${Number.MIN_SAFE_INTEGER} and ${Number.MAX_SAFE_INTEGER}` },
      ]);
    case "txnOps":
      return invalidArgument(
        "txn",
        `too many operations: at most ${max} comparisons and as many operations per branch are allowed (limits.maxTxnOps)`,
      );
    case "txnKeys":
      return invalidArgument(
        "txn",
        `a write transaction may examine at most about ${max} keys: read large ranges outside the transaction`,
      );
    case "txnDepth":
      return invalidArgument("txn", `transactions can be nested at most ${max} levels deep`);
    case "duplicateKey":
      return invalidArgument("txn", "duplicate key: a transaction may write each key only once");
    case "quotaFull":
      return noSpaceError("quota", rejection.used ?? max, max);
    case "keysFull":
      return noSpaceError("keys", rejection.used ?? max, max);
    case "diskFull":
      return noSpaceError("disk", rejection.used ?? max, max);
    case "keysLimit":
    case "bytesLimit":
    case "operationsLimit":
      return limitError({ code, max, used: rejection.used ?? max, of: rejection.of });
    case "compacted":
      return compactedError(max);
    case "future":
      return new EngineError("FUTURE_REVISION", `requested revision is a future revision: the current revision is ${max}`, {
        currentRevision: max,
      });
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
      return overLimitError(`session table is full (${code} is ${max})`, code, max, RETRY_AFTER_RESOURCE_MS);

    case "malformed":
      return new EngineError("UNSUPPORTED", "cluster rejected the command as malformed", { feature: code, server: "member" });
    case "unsupported":
      return new EngineError(
        "UNSUPPORTED",
        "cluster does not support this command yet: upgrade all members, then call cluster.finishUpgrade",
        { feature: code, server: "member" },
      );
  }
}

/** The rejection behind each error of featureError(), so that a caller can add the names that the rejection lacks. */
const featureRejections = new WeakMap<EngineError, Rejection>();

function featureError(rejection: Rejection, names: string | undefined): EngineError {
  const { noun, describe, ...declared } = FEATURE_REJECTIONS.get(rejection.code)!;
  const message = describe(names === undefined ? `the ${noun}` : `${noun} ${names}`, rejection.max);
  const error =
    "reason" in declared
      ? new EngineError("REJECTED", message, { reason: declared.reason })
      : overLimitError(message, declared.limit, rejection.max, declared.isTransient ? 0 : RETRY_AFTER_RESOURCE_MS);
  featureRejections.set(error, rejection);
  return error;
}

/** If the error is a feature's rejection, names what the call addressed: the last segments of these prefixes. */
export function withPrefixNames(error: EngineError, prefixes: readonly Uint8Array[]): EngineError {
  const rejection = featureRejections.get(error);
  if (rejection === undefined || prefixes.length === 0) return error;
  return featureError(rejection, [...new Set(prefixes.map((prefix) => decodeText(prefix)?.split("/").at(-2)))].join(" or "));
}

/** `compactRevision` is the oldest readable revision. */
export function compactedError(compactRevision: number): EngineError {
  const message = `requested revision has been compacted: the oldest available revision is ${compactRevision}`;
  return new EngineError("COMPACTED", message, { compactRevision });
}

function fullError(reason: string, resource: "keys" | "quota", max: number): EngineError {
  return new EngineError("NO_SPACE", `${reason}: delete some keys first`, { resource, used: max, max });
}

function unknownOutcomeError(reason: string, message: string): EngineError<"REJECTED"> {
  return new EngineError("REJECTED", message, { reason }, { mayHaveApplied: true });
}
