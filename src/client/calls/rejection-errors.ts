/** Maps command rejections to the errors and messages that callers see. */
import { userQuotaError } from "../../protocol/user-quota-error.ts";
import { RESULT_BYTES_MAX, CACHED_RESULT_BYTES_MAX } from "../../core/limits.ts";
import {
  CommandError,
  isFeatureRejection,
  FEATURE_REJECTIONS,
  type Rejection,
  type RejectionCode,
  type LimitExcess,
} from "../../core/kv/rejections.ts";
import { EngineError, invalidArgument, invalidValue, noSpaceError, overLimitError } from "../../errors.ts";
import { RETRY_AFTER_QUEUE_MS, RETRY_AFTER_RESOURCE_MS } from "../../host/limits.ts";
import { authError, isAuthRejection, type AuthRejectionCode } from "./auth-errors.ts";
import { limitError, rateLimitError } from "./limit-errors.ts";
import { decodeText } from "../../host/text.ts";
import type { FeatureRejectionCode } from "../../features/commands.ts";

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

export function readResultsTooLargeError(): EngineError {
  return overLimitError("response is too large: read fewer or smaller values at a time", "responseBytes", RESULT_BYTES_MAX, 0);
}

type KernelRejectionCode = Exclude<RejectionCode, AuthRejectionCode | FeatureRejectionCode>;

const ERRORS: { readonly [Code in KernelRejectionCode]: (rejection: Rejection & { readonly code: Code }) => EngineError } = {
  keyBytes: ({ max }) => invalidArgument("key", `must be 1 to ${max} bytes`),
  requestBytes: ({ max }) =>
    invalidArgument(
      "value",
      `request is too large: key and value together must be at most ${max} bytes (limits.maxRequestBytes)`,
    ),
  keyNotFound: () =>
    new EngineError("NOT_FOUND", "key not found, so its value or lease cannot be kept", { resource: "key", id: "" }),
  keptBytes: ({ max }) => {
    const message = `concurrent writes retain more than ${max} bytes of existing values: send fewer at a time`;
    return overLimitError(message, "keptBytes", max, RETRY_AFTER_QUEUE_MS);
  },
  notCounter: () => invalidValue("", [{ message: "a counter must be a decimal integer of at most 16 digits" }]),
  counterRange: () =>
    invalidValue("", [{ message: `a counter must stay between ${Number.MIN_SAFE_INTEGER} and ${Number.MAX_SAFE_INTEGER}` }]),
  compacted: ({ revision }) => compactedError(revision!),
  future: ({ revision }) => {
    const message = `requested revision is a future revision: the current revision is ${revision}`;
    return new EngineError("FUTURE_REVISION", message, { currentRevision: revision! });
  },

  ttlMs: ({ max }) => invalidArgument("ttlMs", `must be an integer from 1 to ${max}`),
  leaseAndTtl: () => invalidArgument("ttlMs", "cannot be combined with lease"),
  leaseId: () => invalidArgument("lease", "must be a non-zero lease ID of 1 to 16 lowercase hex digits"),
  leaseNotFound: ({ lease }) => new EngineError("NOT_FOUND", `lease ${lease} not found`, { resource: "lease", id: lease ?? "" }),
  leaseExists: ({ lease }) =>
    new EngineError("ALREADY_EXISTS", `lease ${lease} already exists`, { resource: "lease", id: lease ?? "" }),
  maxLeases: ({ max }) => overLimitError(`too many leases (limit ${max})`, "maxLeases", max, RETRY_AFTER_RESOURCE_MS),
  maxUserLeases: ({ max }) => userQuotaError("leases", max),

  txnOps: ({ max }) => {
    const limit = `at most ${max} comparisons and as many operations per branch are allowed (limits.maxTxnOps)`;
    return invalidArgument("txn", `too many operations: ${limit}`);
  },
  txnKeys: ({ max }) =>
    invalidArgument(
      "txn",
      `a write transaction may examine at most about ${max} keys: read large ranges outside the transaction`,
    ),
  txnDepth: ({ max }) => invalidArgument("txn", `transactions can be nested at most ${max} levels deep`),
  duplicateKey: () => invalidArgument("txn", "duplicate key: a transaction may write each key only once"),

  maxKeys: ({ max }) => hardLimitError("keys", `key limit of ${max} reached`, max),
  maxDataBytes: ({ max }) => hardLimitError("quota", `write would exceed the storage quota of ${max} bytes`, max),
  quotaFull: ({ max, used = max }) => noSpaceError("quota", used, max),
  keysFull: ({ max, used = max }) => noSpaceError("keys", used, max),
  diskFull: ({ max, used = max }) => noSpaceError("disk", used, max),
  keysLimit: usageLimitError,
  bytesLimit: usageLimitError,
  operationsLimit: ({ max, retryAfterMs = 0, of }) => rateLimitError({ retryAfterMs, max, of }),

  sessionNotFound: ({ code }) =>
    unknownOutcomeError(code, "session expired: this attempt of the write was not applied, but an earlier one may have been"),
  sessionWindow: ({ code }) => {
    const outcome = "this attempt was not applied, but an earlier one may have been";
    return unknownOutcomeError(code, `write is outside its session's deduplication window: ${outcome}`);
  },
  resultNotCached: ({ revision }) => {
    const message = `write was applied at revision ${revision}, but its result was too large to retain`;
    const details = { limit: "responseBytes", max: CACHED_RESULT_BYTES_MAX, retryAfterMs: 0 };
    return new EngineError("OVERLOADED", message, details, { mayHaveApplied: true });
  },
  maxSessions: sessionTableFullError,
  maxSessionSlots: sessionTableFullError,
  maxUserSessions: ({ max }) => userQuotaError("sessions", max),

  malformed: ({ code }) => unsupportedByMember(code, "cluster rejected the command as malformed"),
  unsupported: ({ code }) =>
    unsupportedByMember(code, "cluster does not support this command yet: upgrade all members, then call cluster.finishUpgrade"),
};

/**
 * Returns the error for a rejected command. The command changed nothing, unless its session may
 * have seen it before, in which case the outcome is unknown.
 */
export function rejectionError(rejection: Rejection): EngineError {
  const { code } = rejection;
  if (isAuthRejection(code)) return authError(code);
  return isFeatureRejection(code) ? featureError(rejection, undefined) : ERRORS[code](rejection as never);
}

function hardLimitError(resource: "keys" | "quota", problem: string, max: number): EngineError {
  return new EngineError("NO_SPACE", `${problem}: delete some keys first`, { resource, used: max, max });
}

function usageLimitError({ code, max, used = max, of }: Rejection & Pick<LimitExcess, "code">): EngineError {
  return limitError({ code, max, used, of });
}

function sessionTableFullError({ code, max }: Rejection): EngineError {
  return overLimitError(`session table is full (${code} is ${max})`, code, max, RETRY_AFTER_RESOURCE_MS);
}

export function unsupportedByMember(feature: string, message: string): EngineError {
  return new EngineError("UNSUPPORTED", message, { feature, server: "member" });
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

function unknownOutcomeError(reason: string, message: string): EngineError<"REJECTED"> {
  return new EngineError("REJECTED", message, { reason }, { mayHaveApplied: true });
}
