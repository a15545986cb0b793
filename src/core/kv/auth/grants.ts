/**
 * The permissions of one role. Keys are stored as strings with one character per byte (mapKey) so
 * that they can be serialized as JSON.
 */
import { mapKeyToBytes, mapKey, type KeyInterval } from "../../bytes.ts";
import { KEY_BYTES_MAX } from "../../limits.ts";
import { AFTER_ALL_KEYS, type Span } from "../../key-spans.ts";

export type Access = "read" | "write" | "readwrite";

/** A permission in etcd's format. An empty `end` means a single key, and "\0" means no upper bound. */
export type Grant = readonly [access: Access, key: string, end: string];

export function isGrant(value: unknown): value is Grant {
  if (!Array.isArray(value) || value.length !== 3) return false;
  const [access, key, end] = value as unknown[];
  if (access !== "read" && access !== "write" && access !== "readwrite") return false;
  return isKeyBound(key) && isKeyBound(end) && key !== "" && (end === "" || end === "\0" || key < end);
}

export function isKeyBound(value: unknown): value is string {
  return typeof value === "string" && value.length <= KEY_BYTES_MAX + 1 && !/[\u0100-\uFFFF]/.test(value);
}

/** Orders by key, then by range end. Grants on the same range compare equal. */
export function compareGrants([, key, end]: Grant, [, otherKey, otherEnd]: Grant): number {
  if (key !== otherKey) return key < otherKey ? -1 : 1;
  return end === otherEnd ? 0 : end < otherEnd ? -1 : 1;
}

/** Returns the bounds of an interval as strings. Keys cannot be empty, so "\0" is the smallest. */
export function intervalToSpan({ start, end }: KeyInterval): Span {
  return [start.length === 0 ? "\0" : mapKey(start), end === undefined ? AFTER_ALL_KEYS : mapKey(end)];
}

export function spanToInterval([start, end]: Span): KeyInterval {
  return { start: mapKeyToBytes(start), end: end === AFTER_ALL_KEYS ? undefined : mapKeyToBytes(end) };
}

/** Merges spans into a sorted list of non-empty spans that neither overlap nor touch. */
export function mergeSpans(spans: readonly Span[]): Span[] {
  const merged: [string, string][] = [];
  for (const [start, end] of spans.toSorted(([a], [b]) => (a === b ? 0 : a < b ? -1 : 1))) {
    const last = merged.at(-1);
    if (start >= end) continue;
    if (last === undefined || start > last[1]) merged.push([start, end]);
    else if (end > last[1]) last[1] = end;
  }
  return merged;
}
