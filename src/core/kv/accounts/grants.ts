/**
 * The permissions of one role. Keys are stored as strings with one character per byte (mapKey) so
 * that they can be serialized as JSON.
 */
import { bytesOfMapKey, mapKey, type KeyInterval } from "../../bytes.ts";
import { KEY_BYTES_MAX } from "../limits.ts";

export type Access = "read" | "write" | "readwrite";

/** A permission in etcd's format. An empty `end` means a single key, and "\0" means no upper bound. */
export type Grant = readonly [access: Access, key: string, end: string];

/** The key range [`start`, `end`), as encoded by boundsOf(). */
export type Span = readonly [start: string, end: string];

/** Sorts after every key, because it is greater than any byte. */
export const BEHIND_ALL = "\u0100";

export function isGrant(value: unknown): value is Grant {
  if (!Array.isArray(value) || value.length !== 3) return false;
  const [access, key, end] = value as unknown[];
  if (access !== "read" && access !== "write" && access !== "readwrite") return false;
  return isBound(key) && isBound(end) && key !== "" && (end === "" || end === "\0" || key < end);
}

export function isBound(value: unknown): value is string {
  return typeof value === "string" && value.length <= KEY_BYTES_MAX + 1 && !/[\u0100-\uFFFF]/.test(value);
}

/** Orders by key, then by range end. Grants on the same range compare equal. */
export function compareGrants([, key, end]: Grant, [, otherKey, otherEnd]: Grant): number {
  if (key !== otherKey) return key < otherKey ? -1 : 1;
  return end === otherEnd ? 0 : end < otherEnd ? -1 : 1;
}

/** Returns the bounds of an interval as strings. Keys cannot be empty, so "\0" is the smallest. */
export function boundsOf({ start, end }: KeyInterval): Span {
  return [start.length === 0 ? "\0" : mapKey(start), end === undefined ? BEHIND_ALL : mapKey(end)];
}

export function intervalOfSpan([start, end]: Span): KeyInterval {
  return { start: bytesOfMapKey(start), end: end === BEHIND_ALL ? undefined : bytesOfMapKey(end) };
}

/** Merges spans into a sorted list of non-empty spans that neither overlap nor touch. */
export function joinSpans(spans: readonly Span[]): Span[] {
  const joined: [string, string][] = [];
  for (const [start, end] of spans.toSorted(([one], [other]) => (one === other ? 0 : one < other ? -1 : 1))) {
    const last = joined.at(-1);
    if (start >= end) continue;
    if (last === undefined || start > last[1]) joined.push([start, end]);
    else if (end > last[1]) last[1] = end;
  }
  return joined;
}
