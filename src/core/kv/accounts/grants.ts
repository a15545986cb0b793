/**
 * The permissions of one role, and the keys that they cover. Keys are kept as strings with one
 * character for each byte (mapKey), which take a fifth of the memory of byte arrays.
 */
import { bytesOfMapKey, mapKey, type KeyInterval } from "../../bytes.ts";
import { KEY_BYTES_MAX } from "../limits.ts";

export type Access = "read" | "write" | "readwrite";

/** A permission, in etcd's form. An empty `end` means one key, and "\0" means up to the last key. */
export type Grant = readonly [access: Access, key: string, end: string];

/** The keys from `start` to before `end`, as boundsOf() writes them. */
export type Span = readonly [start: string, end: string];

/** This sorts behind every key, because no byte is as high. */
const BEHIND_ALL = "\u0100";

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

/** Returns the bounds of an interval as KeyCover compares them. No key is empty, so "\0" is the first. */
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

/** The keys that some grants allow to read, or to write. */
export class KeyCover {
  /** The start and the end of each interval, in order. Intervals that touch are joined. */
  readonly #bounds: string[] = [];

  /** The grants must be sorted. */
  constructor(grants: readonly Grant[], wanted: "read" | "write") {
    const bounds = this.#bounds;
    for (const [access, key, rangeEnd] of grants) {
      if (access !== wanted && access !== "readwrite") continue;
      const end = rangeEnd === "" ? `${key}\0` : rangeEnd === "\0" ? BEHIND_ALL : rangeEnd;
      if (bounds.length === 0 || key > bounds.at(-1)!) bounds.push(key, end);
      else if (end > bounds.at(-1)!) bounds[bounds.length - 1] = end;
    }
  }

  /** The number of intervals. */
  get size(): number {
    return this.#bounds.length / 2;
  }

  spans(): Span[] {
    return Array.from({ length: this.size }, (_, at) => [this.#bounds[2 * at]!, this.#bounds[2 * at + 1]!]);
  }

  /** Returns the span around all covered keys. There must be some. */
  hull(): Span {
    return [this.#bounds[0]!, this.#bounds.at(-1)!];
  }

  /** Tells whether the key is covered. It makes no string of the key, because most calls ask this. */
  has(key: Uint8Array): boolean {
    const bounds = this.#bounds;
    let low = 0;
    for (let high = bounds.length; low < high;) {
      const middle = (low + high) >>> 1;
      if (isBelow(key, bounds[middle]!)) high = middle;
      else low = middle + 1;
    }
    // An odd number of bounds lies at or below a key that is inside of an interval.
    return (low & 1) === 1;
  }

  /** Returns how far the keys from `start` on are covered without a gap. That may be `start` itself. */
  reach(start: string): string {
    const bounds = this.#bounds;
    let low = 0;
    for (let high = bounds.length; low < high;) {
      const middle = (low + high) >>> 1;
      if (start < bounds[middle]!) high = middle;
      else low = middle + 1;
    }
    return (low & 1) === 1 ? bounds[low]! : start;
  }
}

function isBelow(key: Uint8Array, bound: string): boolean {
  const shared = Math.min(key.length, bound.length);
  for (let i = 0; i < shared; i++) {
    const difference = key[i]! - bound.charCodeAt(i);
    if (difference !== 0) return difference < 0;
  }
  return key.length < bound.length;
}
