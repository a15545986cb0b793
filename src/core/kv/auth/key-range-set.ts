/**
 * The set of keys that a list of grants makes readable or writable, stored as sorted interval
 * bounds. A key is covered if an odd number of bounds are less than or equal to it. An open-ended
 * interval has a single bound.
 *
 * With many roles, authorization time is dominated by memory latency. All bounds therefore share
 * one buffer, and a search touches little of it: the common prefix of the bounds, then four bytes
 * of each bound that it visits. The full tail (everything after the prefix) is read only if those
 * four bytes match.
 *
 * Most of a user's roles do not cover a given key, and a filter rules them out without a search.
 * Every key in an interval starts with the common prefix of its two bounds. That prefix, truncated
 * to the shortest one among the intervals, is the interval's stem, and the filter sets one bit for
 * the hash of each stem. A single wide interval makes the stems too short to be useful.
 *
 *   prefix | filter | u32 head of each tail | u32 start of each tail, and one end | tails
 */
import { mapKey } from "../../bytes.ts";
import { LOCK_STATE_SEGMENT } from "../../feature-keys.ts";
import { AFTER_ALL_KEYS, prefixSpan, type Span } from "../../key-spans.ts";
import { mergeSpans, type Grant } from "./grants.ts";

const WORD_BYTES = 4;

export class KeyRangeSet {
  readonly #view: DataView;
  readonly #count: number;
  readonly #prefixBytes: number;
  readonly #stemBytes: number;

  constructor(grants: readonly Grant[], requiredAccess: "read" | "write") {
    const bounds = mergeBounds(grants, requiredAccess);
    const first = bounds[0] ?? "";
    const last = bounds.at(-1) ?? "";
    const prefixLength = commonLength(first, last);
    const starts = bounds.filter((_, index) => index % 2 === 0);
    this.#stemBytes = Math.min(first.length, ...starts.map((start, at) => commonLength(start, bounds[2 * at + 1] ?? "")));
    this.#count = bounds.length;
    this.#prefixBytes = prefixLength;
    let at = this.#offsetAt(bounds.length + 1);
    const bytes = new Uint8Array(bounds.reduce((sum, bound) => sum + bound.length - prefixLength, at));
    this.#view = new DataView(bytes.buffer);
    for (let i = 0; i < prefixLength; i++) bytes[i] = first.charCodeAt(i);
    for (const [index, bound] of bounds.entries()) {
      const from = at;
      for (let i = prefixLength; i < bound.length; i++) bytes[at++] = bound.charCodeAt(i);
      const bit = this.#stemBit(bytes, from);
      bytes[prefixLength + (bit >>> 3)]! |= 1 << (bit & 7);
      this.#view.setUint32(this.#headAt(index), headOf(bytes, from, at));
      this.#view.setUint32(this.#offsetAt(index), from);
    }
    this.#view.setUint32(this.#offsetAt(bounds.length), at);
  }

  /** The number of intervals. */
  get size(): number {
    return Math.ceil(this.#count / 2);
  }

  spans(): Span[] {
    return Array.from({ length: this.size }, (_, at) => [this.#boundText(2 * at), this.#boundText(2 * at + 1)]);
  }

  /** Returns the smallest span that contains all covered keys. The set must not be empty. */
  hull(): Span {
    return [this.#boundText(0), this.#boundText(2 * this.size - 1)];
  }

  has(key: Uint8Array): boolean {
    return (this.#rank(key) & 1) === 1;
  }

  /**
   * Returns the end of the contiguous covered range that begins at `start`: `start` itself if it is
   * not covered, or undefined if the range is open-ended.
   */
  coveredEnd(start: Uint8Array): Uint8Array | undefined {
    const rank = this.#rank(start);
    return (rank & 1) === 0 ? start : this.#bound(rank);
  }

  #boundText(index: number): string {
    const bound = this.#bound(index);
    return bound === undefined ? AFTER_ALL_KEYS : mapKey(bound);
  }

  #bound(index: number): Uint8Array | undefined {
    if (index === this.#count) return undefined;
    const view = this.#view;
    const prefixLength = this.#prefixBytes;
    const baseOffset = view.getUint32(this.#offsetAt(index)) - prefixLength;
    const bound = new Uint8Array(view.getUint32(this.#offsetAt(index + 1)) - baseOffset);
    for (let i = 0; i < bound.length; i++) bound[i] = view.getUint8(i < prefixLength ? i : baseOffset + i);
    return bound;
  }

  /** The filter takes one byte per bound. */
  #headAt(index: number): number {
    return this.#prefixBytes + this.#count + index * WORD_BYTES;
  }

  #offsetAt(index: number): number {
    return this.#headAt(this.#count + index);
  }

  /** Hashes (FNV-1a) the part of a stem after the common prefix, which starts at `from`. */
  #stemBit(bytes: Uint8Array, from: number): number {
    let hash = 0;
    for (let at = from, end = from + this.#stemBytes - this.#prefixBytes; at < end; at++)
      hash = Math.imul(hash ^ bytes[at]!, 0x0100_0193);
    return (hash >>> 2) % (8 * this.#count);
  }

  /** Returns the number of bounds at or below the key. May return 0 for a key that is not covered. */
  #rank(key: Uint8Array): number {
    const view = this.#view;
    const prefixLength = this.#prefixBytes;
    if (this.#count === 0 || key.length < this.#stemBytes) return 0;
    const bit = this.#stemBit(key, prefixLength);
    if ((view.getUint8(prefixLength + (bit >>> 3)) & (1 << (bit & 7))) === 0) return 0;
    for (let i = 0; i < prefixLength; i++) {
      const difference = i < key.length ? key[i]! - view.getUint8(i) : -1;
      if (difference !== 0) return difference < 0 ? 0 : this.#count;
    }
    const head = headOf(key, prefixLength, key.length);
    let low = 0;
    for (let high = this.#count; low < high;) {
      const middle = (low + high) >>> 1;
      const middleHead = view.getUint32(this.#headAt(middle));
      if (head === middleHead ? this.#isBelow(key, middle) : head < middleHead) high = middle;
      else low = middle + 1;
    }
    return low;
  }

  /** Returns whether the key sorts before a bound. The key must start with the common prefix. */
  #isBelow(key: Uint8Array, index: number): boolean {
    const view = this.#view;
    const end = view.getUint32(this.#offsetAt(index + 1));
    for (let at = view.getUint32(this.#offsetAt(index)), i = this.#prefixBytes; at < end; at++, i++) {
      const difference = i < key.length ? key[i]! - view.getUint8(at) : -1;
      if (difference !== 0) return difference < 0;
    }
    return false;
  }
}

function commonLength(a: string, b: string): number {
  let length = 0;
  while (length < a.length && a[length] === b[length]) length++;
  return length;
}

/** Returns the first four bytes, zero-padded, as a number with the same sort order. */
function headOf(bytes: Uint8Array, from: number, end: number): number {
  let head = 0;
  for (let at = from; at < from + WORD_BYTES; at++) head = (head << 8) | (at < end ? bytes[at]! : 0);
  return head >>> 0;
}

/** Returns the start and end of each interval in order, merging adjacent intervals. */
function mergeBounds(grants: readonly Grant[], requiredAccess: "read" | "write"): readonly string[] {
  const spans: Span[] = [];
  for (const [access, key, rangeEnd] of grants) {
    if (access !== requiredAccess && access !== "readwrite") continue;
    const end = rangeEnd === "" ? `${key}\0` : rangeEnd === "\0" ? AFTER_ALL_KEYS : rangeEnd;
    spans.push([key, end]);
    // A range that starts with a lock's whole queue includes the lock's other keys, which sort just before it.
    if (key.endsWith("/") && end >= `${key.slice(0, -1)}0`) spans.push(prefixSpan(key.slice(0, -1) + LOCK_STATE_SEGMENT));
  }
  const bounds = mergeSpans(spans).flat();
  if (bounds.at(-1) === AFTER_ALL_KEYS) bounds.pop();
  return bounds;
}
