/**
 * The permissions of one role. Their keys are strings with one character for each byte (mapKey), so
 * that they can stand in JSON.
 */
import { bytesOfMapKey, mapKey, type KeyInterval } from "../../bytes.ts";
import { KEY_BYTES_MAX } from "../limits.ts";

export type Access = "read" | "write" | "readwrite";

/** A permission, in etcd's form. An empty `end` means one key, and "\0" means up to the last key. */
export type Grant = readonly [access: Access, key: string, end: string];

/** The keys from `start` to before `end`, as boundsOf() writes them. */
export type Span = readonly [start: string, end: string];

/** This sorts behind every key, because no byte is as high. */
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

/** Sorts by the key, and then by the end. Grants of the same keys are equal. */
export function compareGrants([, key, end]: Grant, [, otherKey, otherEnd]: Grant): number {
  if (key !== otherKey) return key < otherKey ? -1 : 1;
  return end === otherEnd ? 0 : end < otherEnd ? -1 : 1;
}

/** Returns the bounds of an interval as strings. No key is empty, so "\0" is the first. */
export function boundsOf({ start, end }: KeyInterval): Span {
  return [start.length === 0 ? "\0" : mapKey(start), end === undefined ? BEHIND_ALL : mapKey(end)];
}

export function intervalOfSpan([start, end]: Span): KeyInterval {
  return { start: bytesOfMapKey(start), end: end === BEHIND_ALL ? undefined : bytesOfMapKey(end) };
}

/** Returns the same keys as sorted spans, of which none is empty and none touches another. */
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
