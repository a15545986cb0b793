/**
 * The keys that some grants allow to read, or to write, as the sorted bounds of intervals. A key is
 * covered if an odd number of bounds lies at or below it. An interval without an end has one bound.
 *
 * With many roles, a decision mostly waits for memory. So all bounds lie in one buffer, and a search
 * reads little of it: the prefix that all bounds share, and then four bytes of each bound that it
 * meets. It reads the whole tail, which is all that follows the prefix, only if those are equal.
 *
 * Most roles of a user do not cover a given key, and need no search to say so. All keys of an interval
 * begin as both of its bounds do. That beginning, cut to the shortest one, is the interval's stem, and
 * a filter has a bit for the hash of each stem. One wide interval makes the stems short and useless.
 *
 *   prefix | filter | u32 head of each tail | u32 start of each tail, and one end | tails
 */
import { mapKey } from "../../bytes.ts";
import { BEHIND_ALL, type Grant, type Span } from "./grants.ts";

const WORD_BYTES = 4;

export class KeyCover {
  readonly #view: DataView;
  readonly #count: number;
  readonly #prefixBytes: number;
  readonly #stemBytes: number;

  /** The grants must be sorted. */
  constructor(grants: readonly Grant[], wanted: "read" | "write") {
    const bounds = joinedBounds(grants, wanted);
    const [first = "", last = ""] = [bounds[0], bounds.at(-1)];
    const shared = sharedLength(first, last);
    const starts = bounds.filter((_, place) => place % 2 === 0);
    this.#stemBytes = Math.min(first.length, ...starts.map((start, at) => sharedLength(start, bounds[2 * at + 1] ?? "")));
    this.#count = bounds.length;
    this.#prefixBytes = shared;
    let at = this.#offsetAt(bounds.length + 1);
    const bytes = new Uint8Array(bounds.reduce((sum, bound) => sum + bound.length - shared, at));
    this.#view = new DataView(bytes.buffer);
    for (let i = 0; i < shared; i++) bytes[i] = first.charCodeAt(i);
    for (const [place, bound] of bounds.entries()) {
      const from = at;
      for (let i = shared; i < bound.length; i++) bytes[at++] = bound.charCodeAt(i);
      const bit = this.#bitOfStem(bytes, from);
      bytes[shared + (bit >>> 3)]! |= 1 << (bit & 7);
      this.#view.setUint32(this.#headAt(place), headOf(bytes, from, at));
      this.#view.setUint32(this.#offsetAt(place), from);
    }
    this.#view.setUint32(this.#offsetAt(bounds.length), at);
  }

  /** The number of intervals. */
  get size(): number {
    return Math.ceil(this.#count / 2);
  }

  spans(): Span[] {
    return Array.from({ length: this.size }, (_, at) => [this.#text(2 * at), this.#text(2 * at + 1)]);
  }

  /** Returns the span around all covered keys. There must be some. */
  hull(): Span {
    return [this.#text(0), this.#text(2 * this.size - 1)];
  }

  has(key: Uint8Array): boolean {
    return (this.#rank(key) & 1) === 1;
  }

  /**
   * Returns how far the keys from `start` on are covered without a gap. That is `start` itself if it
   * is not covered, and undefined if all later keys are.
   */
  reach(start: Uint8Array): Uint8Array | undefined {
    const rank = this.#rank(start);
    return (rank & 1) === 0 ? start : this.#bound(rank);
  }

  #text(place: number): string {
    const bound = this.#bound(place);
    return bound === undefined ? BEHIND_ALL : mapKey(bound);
  }

  #bound(place: number): Uint8Array | undefined {
    if (place === this.#count) return undefined;
    const view = this.#view;
    const shared = this.#prefixBytes;
    const skipped = view.getUint32(this.#offsetAt(place)) - shared;
    const bound = new Uint8Array(view.getUint32(this.#offsetAt(place + 1)) - skipped);
    for (let i = 0; i < bound.length; i++) bound[i] = view.getUint8(i < shared ? i : skipped + i);
    return bound;
  }

  /** The filter has one byte for each bound. */
  #headAt(place: number): number {
    return this.#prefixBytes + this.#count + place * WORD_BYTES;
  }

  #offsetAt(place: number): number {
    return this.#headAt(this.#count + place);
  }

  /** Hashes the part of a stem that follows the prefix (FNV-1a). That part begins at `from`. */
  #bitOfStem(bytes: Uint8Array, from: number): number {
    let hash = 0;
    for (let at = from, end = from + this.#stemBytes - this.#prefixBytes; at < end; at++)
      hash = Math.imul(hash ^ bytes[at]!, 0x0100_0193);
    return (hash >>> 2) % (8 * this.#count);
  }

  /** Returns the number of bounds at or below the key. For a key that is not covered, it may return 0. */
  #rank(key: Uint8Array): number {
    const view = this.#view;
    const shared = this.#prefixBytes;
    if (this.#count === 0 || key.length < this.#stemBytes) return 0;
    const bit = this.#bitOfStem(key, shared);
    if ((view.getUint8(shared + (bit >>> 3)) & (1 << (bit & 7))) === 0) return 0;
    for (let i = 0; i < shared; i++) {
      const difference = i < key.length ? key[i]! - view.getUint8(i) : -1;
      if (difference !== 0) return difference < 0 ? 0 : this.#count;
    }
    const head = headOf(key, shared, key.length);
    let low = 0;
    for (let high = this.#count; low < high;) {
      const middle = (low + high) >>> 1;
      const other = view.getUint32(this.#headAt(middle));
      if (head === other ? this.#isBelow(key, middle) : head < other) high = middle;
      else low = middle + 1;
    }
    return low;
  }

  /** Compares a key that has the prefix with one bound. */
  #isBelow(key: Uint8Array, place: number): boolean {
    const view = this.#view;
    const end = view.getUint32(this.#offsetAt(place + 1));
    for (let at = view.getUint32(this.#offsetAt(place)), i = this.#prefixBytes; at < end; at++, i++) {
      const difference = i < key.length ? key[i]! - view.getUint8(at) : -1;
      if (difference !== 0) return difference < 0;
    }
    return false;
  }
}

function sharedLength(one: string, other: string): number {
  let length = 0;
  while (length < one.length && one[length] === other[length]) length++;
  return length;
}

/** Returns the first four bytes as a number that sorts as they do. Missing bytes count as 0. */
function headOf(bytes: Uint8Array, from: number, end: number): number {
  let head = 0;
  for (let at = from; at < from + WORD_BYTES; at++) head = (head << 8) | (at < end ? bytes[at]! : 0);
  return head >>> 0;
}

/** Returns the start and the end of each interval, in order. Intervals that touch are joined. */
function joinedBounds(grants: readonly Grant[], wanted: "read" | "write"): readonly string[] {
  const bounds: string[] = [];
  for (const [access, key, rangeEnd] of grants) {
    if (access !== wanted && access !== "readwrite") continue;
    const end = rangeEnd === "" ? `${key}\0` : rangeEnd === "\0" ? BEHIND_ALL : rangeEnd;
    if (bounds.length === 0 || key > bounds.at(-1)!) bounds.push(key, end);
    else if (end > bounds.at(-1)!) bounds[bounds.length - 1] = end;
  }
  if (bounds.at(-1) === BEHIND_ALL) bounds.pop();
  return bounds;
}
