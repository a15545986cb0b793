/** Errors and status formatting for per-user and per-prefix limits. */
import { isUtf8 } from "node:buffer";
import { mapKeyToBytes } from "../../core/bytes.ts";
import type { LimitExcess, LimitSubject, RateExcess } from "../../core/kv/rejections.ts";
import { EngineError } from "../../errors.ts";
import type { LimitInspection } from "../../protocol/messages.ts";
import type { LimitStatus } from "../auth.ts";
import type { Key } from "../kv.ts";
import { describeKeys } from "./auth-errors.ts";

/**
 * The retry delay suggested when a user or prefix is at its watch limit. A guess, since there is no
 * way to know when a watch will end.
 */
const WATCH_QUOTA_RETRY_AFTER_MS = 1_000;

/** `of` is undefined if a session replayed the rejection without its details. */
export function limitError(excess: Omit<LimitExcess, "of"> & { readonly of: LimitSubject | undefined }): EngineError {
  const { code, used, max, of } = excess;
  const [label, subjectDetails] = describeSubject(of);
  const message = `write would exceed the quota of ${label}: ${used} of ${max} ${code === "keysLimit" ? "keys" : "bytes"} used`;
  const resource = code === "keysLimit" ? "keys" : "quota";
  return new EngineError("NO_SPACE", message, { resource, used, max, ...subjectDetails });
}

export function rateLimitError(excess: Omit<RateExcess, "of"> & { readonly of: LimitSubject | undefined }): EngineError {
  const { retryAfterMs, max, of } = excess;
  const [label, subjectDetails] = describeSubject(of);
  const details = { limit: "maxOperationsPerSecond", max, retryAfterMs: Math.max(1, retryAfterMs), ...subjectDetails };
  return new EngineError("OVERLOADED", `${label} exceeded its rate limit of ${max} operations per second`, details);
}

export function watchLimitError(subject: LimitSubject, max: number): EngineError {
  const [label, subjectDetails] = describeSubject(subject);
  const details = { limit: "maxWatches", max, retryAfterMs: WATCH_QUOTA_RETRY_AFTER_MS, ...subjectDetails };
  return new EngineError("OVERLOADED", `${label} reached its limit of ${max} watches on this member`, details);
}

function describeSubject(subject: LimitSubject | undefined): [label: string, details?: LimitSubject] {
  if (subject === undefined) return ["a user or prefix"];
  if ("user" in subject) return [`user "${subject.user}"`, subject];
  const prefix = describeKeys(mapKeyToBytes(subject.prefix));
  return [`prefix "${prefix}"`, { prefix }];
}

/** Returns users first, then prefixes, each sorted. */
export function toLimitStatuses(limits: readonly LimitInspection[]): readonly LimitStatus[] {
  const sortKey = ({ of }: LimitInspection): string => ("user" in of ? `0${of.user}` : `1${of.prefix}`);
  return limits
    .toSorted((a, b) => (sortKey(a) < sortKey(b) ? -1 : 1))
    .map(({ of, values, keys, bytes, held, usage }) => ({
      target: "user" in of ? of : { prefix: toDisplayKey(mapKeyToBytes(of.prefix)) },
      limits: values,
      used: { bytes, keys, watches: 0, operations: 0, rejectedOperations: 0, ...held, ...usage },
    }));
}

/** Returns the key as a string if it is valid UTF-8. */
export function toDisplayKey(key: Uint8Array): Key {
  return isUtf8(key) ? Buffer.from(key).toString() : key;
}
