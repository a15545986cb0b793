/** Errors and status formatting for per-user and per-prefix limits. */
import { isUtf8 } from "node:buffer";
import { bytesOfMapKey } from "../../core/bytes.ts";
import type { LimitExcess, LimitSubject } from "../../core/kv/refusals.ts";
import { EngineError } from "../../errors.ts";
import type { LimitInspection } from "../../node/context/boundary.ts";
import type { LimitStatus } from "../auth.ts";
import type { Key } from "../kv.ts";
import { describeKeys } from "./account-errors.ts";

/** A guess, since there is no way to know when a watch will end. */
const WATCH_RETRY_MS = 1_000;

/** `of` is undefined if a session replayed the rejection without its details. */
export function limitError({
  code,
  used,
  max,
  of,
}: Omit<LimitExcess, "of"> & { readonly of: LimitSubject | undefined }): EngineError {
  const { who, named } = describeSubject(of);
  if (code === "operationsLimit") {
    const details = { limit: "operationsPerSecondMax", max, retryAfterMs: Math.max(1, used), ...named };
    return new EngineError("OVERLOADED", `${who} exceeded its rate limit of ${max} operations per second`, details);
  }
  const message = `write would exceed the quota of ${who}: ${used} of ${max} ${code === "keysLimit" ? "keys" : "bytes"} used`;
  return new EngineError("NO_SPACE", message, { of: code === "keysLimit" ? "keys" : "quota", used, max, ...named });
}

export function watchLimitError(of: LimitSubject, max: number): EngineError {
  const { who, named } = describeSubject(of);
  const details = { limit: "watchesMax", max, retryAfterMs: WATCH_RETRY_MS, ...named };
  return new EngineError("OVERLOADED", `${who} reached its limit of ${max} watches on this member`, details);
}

function describeSubject(of: LimitSubject | undefined): { readonly who: string; readonly named: LimitSubject | undefined } {
  if (of === undefined) return { who: "a user or prefix", named: undefined };
  if ("user" in of) return { who: `user "${of.user}"`, named: of };
  const prefix = describeKeys(bytesOfMapKey(of.prefix));
  return { who: `prefix "${prefix}"`, named: { prefix } };
}

/** Returns users first, then prefixes, each sorted. */
export function limitStatusesOf(limits: readonly LimitInspection[]): readonly LimitStatus[] {
  const order = ({ of }: LimitInspection): string => ("user" in of ? `0${of.user}` : `1${of.prefix}`);
  return limits
    .toSorted((one, other) => (order(one) < order(other) ? -1 : 1))
    .map(({ of, values, keys, bytes, held, use }) => ({
      of: "user" in of ? of : { prefix: shownKey(bytesOfMapKey(of.prefix)) },
      limits: values,
      used: { bytes, keys, watches: 0, operations: 0, refusedOperations: 0, ...held, ...use },
    }));
}

/** Returns the key as a string if it is valid UTF-8. */
export function shownKey(key: Uint8Array): Key {
  return isUtf8(key) ? Buffer.from(key).toString() : key;
}
