/**
 * The in-memory index of a store: the key, position and size of each record, in key order.
 *
 * Most keys, including those of revisions and leases, are number keys: 13 bytes holding a tag, a
 * number below 2^53 and a number below 2^32. Each takes 24 bytes here, in typed arrays that are
 * split into chunks so that a change shifts the entries of only one chunk. The few other keys are
 * kept in a map.
 *
 * A frozen index is a point-in-time view, implemented by copy-on-write of the chunks.
 */
import { mapKey, compareBytes, contains } from "../../core/bytes.ts";
import { assert } from "../../core/assert.ts";
import type { StoreRange } from "../storage.ts";
import type { RecordRange } from "./record-store.ts";

/** Number of entries per index chunk. A change shifts, and copy-on-write copies, only one chunk. */
const RECORD_INDEX_CHUNK_ENTRIES = 128;
export const NUMBER_KEY_BYTES = 13;

/**
 * A position is `slot * OFFSET_SPAN + offset`, where the slot identifies a segment and the offset
 * is the record's within it.
 */
export const OFFSET_SPAN: number = 2 ** 33;

export interface IndexEntry {
  readonly position: number;
  readonly bytes: number;
}

/** An entry is f64 high | f64 position | u32 low | u32 bytes. They are interleaved, so that a change shifts only one array. */
const ENTRY_DOUBLES = 3;
const ENTRY_WORDS = 6;

class Chunk {
  readonly #doubles = new Float64Array(RECORD_INDEX_CHUNK_ENTRIES * ENTRY_DOUBLES);
  readonly #words = new Uint32Array(this.#doubles.buffer);
  count = 0;
  /**
   * The index's epoch when this chunk was created. A chunk older than the last freeze may be shared
   * with a frozen index.
   */
  readonly epoch: number;

  constructor(epoch: number) {
    this.epoch = epoch;
  }

  high(slot: number): number {
    return this.#doubles[slot * ENTRY_DOUBLES]!;
  }

  low(slot: number): number {
    return this.#words[slot * ENTRY_WORDS + 4]!;
  }

  position(slot: number): number {
    return this.#doubles[slot * ENTRY_DOUBLES + 1]!;
  }

  entry(slot: number): IndexEntry {
    return { position: this.position(slot), bytes: this.#words[slot * ENTRY_WORDS + 5]! };
  }

  set(slot: number, high: number, low: number, position: number, bytes: number): void {
    this.#doubles[slot * ENTRY_DOUBLES] = high;
    this.#doubles[slot * ENTRY_DOUBLES + 1] = position;
    this.#words[slot * ENTRY_WORDS + 4] = low;
    this.#words[slot * ENTRY_WORDS + 5] = bytes;
  }

  hasAt(slot: number, high: number, low: number): boolean {
    return slot < this.count && this.high(slot) === high && this.low(slot) === low;
  }

  isBelow(slot: number, high: number, low: number): boolean {
    return this.high(slot) < high || (this.high(slot) === high && this.low(slot) < low);
  }

  /** Returns the first slot whose key is not below the given one. */
  lowerBound(high: number, low: number): number {
    if (this.count === 0 || this.isBelow(this.count - 1, high, low)) return this.count;
    let from = 0;
    let to = this.count - 1;
    while (from < to) {
      const middle = (from + to) >>> 1;
      if (this.isBelow(middle, high, low)) from = middle + 1;
      else to = middle;
    }
    return from;
  }

  appendFrom(from: Chunk, start: number, end: number): void {
    this.#words.set(from.#words.subarray(start * ENTRY_WORDS, end * ENTRY_WORDS), this.count * ENTRY_WORDS);
    this.count += end - start;
  }

  shift(slot: number, delta: number): void {
    if (slot < this.count) this.#words.copyWithin((slot + delta) * ENTRY_WORDS, slot * ENTRY_WORDS, this.count * ENTRY_WORDS);
    this.count += delta;
  }
}

/** The number keys with the same tag. */
class NumberKeys {
  readonly chunks: Chunk[] = [];
  /**
   * For each chunk, a key that is above those of the earlier chunks, and not above its own. Searching these arrays instead of
   * the chunks avoids most cache misses. The first chunk's key is not used.
   */
  readonly #highs: number[] = [];
  readonly #lows: number[] = [];

  insertChunk(at: number, chunk: Chunk, high: number, low: number): void {
    this.chunks.splice(at, 0, chunk);
    this.#highs.splice(at, 0, high);
    this.#lows.splice(at, 0, low);
  }

  removeChunk(at: number): void {
    for (const column of [this.chunks, this.#highs, this.#lows]) column.splice(at, 1);
  }

  /** Returns the position of the chunk that holds or would hold the key. */
  chunkOf(high: number, low: number): number {
    let from = 1;
    let to = this.chunks.length;
    // Most keys are written in order.
    if (to > 1 && this.#highs[to - 1]! < high) return to - 1;
    while (from < to) {
      const middle = (from + to) >>> 1;
      const first = this.#highs[middle]!;
      if (first < high || (first === high && this.#lows[middle]! <= low)) from = middle + 1;
      else to = middle;
    }
    return from - 1;
  }
}

interface KeyedEntry extends IndexEntry {
  readonly key: Uint8Array;
}

/**
 * The result of the last parse(), reused to avoid an allocation per key. `tag` is -1 if the key was
 * not a number key.
 */
const parsed = { tag: -1, high: 0, low: 0 };

function parse(bytes: Uint8Array, offset: number, length: number): void {
  parsed.tag = -1;
  if (length !== NUMBER_KEY_BYTES) return;
  const upper = ((bytes[offset + 1]! << 24) | (bytes[offset + 2]! << 16) | (bytes[offset + 3]! << 8) | bytes[offset + 4]!) >>> 0;
  if (upper > 0x1fffff) return;
  parsed.tag = bytes[offset]!;
  parsed.high =
    upper * 4294967296 +
    (((bytes[offset + 5]! << 24) | (bytes[offset + 6]! << 16) | (bytes[offset + 7]! << 8) | bytes[offset + 8]!) >>> 0);
  parsed.low =
    ((bytes[offset + 9]! << 24) | (bytes[offset + 10]! << 16) | (bytes[offset + 11]! << 8) | bytes[offset + 12]!) >>> 0;
}

/** Creates a number key. Number keys sort by `tag`, then `high`, then `low`. */
export function numberKey(tag: number, high: number, low: number): Uint8Array<ArrayBuffer> {
  const key = new Uint8Array(NUMBER_KEY_BYTES);
  const upper = Math.floor(high / 4294967296);
  // Faster than a DataView.
  key[0] = tag;
  key[1] = upper >>> 24;
  key[2] = upper >>> 16;
  key[3] = upper >>> 8;
  key[4] = upper;
  key[5] = high >>> 24;
  key[6] = high >>> 16;
  key[7] = high >>> 8;
  key[8] = high;
  key[9] = low >>> 24;
  key[10] = low >>> 16;
  key[11] = low >>> 8;
  key[12] = low;
  return key;
}

export function writeNumberKey(
  view: DataView,
  offset: number,
  key: { readonly tag: number; readonly high: number; readonly low: number },
): void {
  view.setUint8(offset, key.tag);
  view.setUint32(offset + 1, Math.floor(key.high / 4294967296));
  view.setUint32(offset + 5, key.high % 4294967296);
  view.setUint32(offset + 9, key.low);
}

/** Returns the numbers of a key, or undefined if it is not a number key. */
export function readNumberKey(
  bytes: Uint8Array,
  offset = 0,
  length: number = bytes.length,
): { readonly tag: number; readonly high: number; readonly low: number } | undefined {
  parse(bytes, offset, length);
  return parsed.tag < 0 ? undefined : { tag: parsed.tag, high: parsed.high, low: parsed.low };
}

/**
 * The index of a store's live records. Most methods take a key as a range of a larger array,
 * because allocating a view per key would dominate the cost.
 */
export class RecordIndex {
  readonly #numbers: (NumberKeys | undefined)[] = [];
  readonly #others = new Map<string, KeyedEntry>();
  #othersSorted: readonly KeyedEntry[] | undefined;
  #numberCount = 0;
  #epoch = 0;
  #frozenCount = 0;

  get count(): number {
    return this.#numberCount + this.#others.size;
  }

  get otherKeys(): number {
    return this.#others.size;
  }

  /** Whether a view from freeze() has not been released yet. */
  get isFrozen(): boolean {
    return this.#frozenCount > 0;
  }

  get(bytes: Uint8Array, from = 0, length: number = bytes.length): IndexEntry | undefined {
    parse(bytes, from, length);
    const { tag, high, low } = parsed;
    if (tag < 0) return this.#others.get(mapKey(bytes.subarray(from, from + length)));
    const keys = this.#numbers[tag];
    const chunk = keys?.chunks[keys.chunkOf(high, low)];
    if (chunk === undefined) return undefined;
    const slot = chunk.lowerBound(high, low);
    return chunk.hasAt(slot, high, low) ? chunk.entry(slot) : undefined;
  }

  /** Returns the position of the key's record, or -1 if there is none. */
  positionOf(bytes: Uint8Array, from: number, length: number): number {
    return this.get(bytes, from, length)?.position ?? -1;
  }

  /** Returns the position and size of the replaced record, or undefined if there was none. */
  put(source: Uint8Array, from: number, length: number, position: number, bytes: number): IndexEntry | undefined {
    parse(source, from, length);
    const { tag, high, low } = parsed;
    if (tag < 0) return this.#putOther(source.subarray(from, from + length), position, bytes);
    const keys = (this.#numbers[tag] ??= new NumberKeys());
    if (keys.chunks.length === 0) keys.insertChunk(0, new Chunk(this.#epoch), high, low);
    const chunkIndex = keys.chunkOf(high, low);
    let chunk = this.#getMutableChunk(keys, chunkIndex);
    let slot = chunk.lowerBound(high, low);
    if (chunk.hasAt(slot, high, low)) {
      const previous = chunk.entry(slot);
      chunk.set(slot, high, low, position, bytes);
      return previous;
    }
    if (chunk.count === RECORD_INDEX_CHUNK_ENTRIES) {
      const next = new Chunk(this.#epoch);
      // Most keys arrive in order, so when appending, leave the chunk full and start a new one.
      const isAppend = slot === RECORD_INDEX_CHUNK_ENTRIES && chunkIndex === keys.chunks.length - 1;
      const splitAt = isAppend ? RECORD_INDEX_CHUNK_ENTRIES : RECORD_INDEX_CHUNK_ENTRIES / 2;
      next.appendFrom(chunk, splitAt, RECORD_INDEX_CHUNK_ENTRIES);
      chunk.count = splitAt;
      keys.insertChunk(chunkIndex + 1, next, isAppend ? high : next.high(0), isAppend ? low : next.low(0));
      if (isAppend || slot > splitAt) {
        chunk = next;
        slot -= splitAt;
      }
    }
    chunk.shift(slot, 1);
    chunk.set(slot, high, low, position, bytes);
    this.#numberCount++;
    return undefined;
  }

  /** Returns the position and size of the removed record, or undefined if there was none. */
  delete(bytes: Uint8Array, from: number, length: number): IndexEntry | undefined {
    parse(bytes, from, length);
    const { tag, high, low } = parsed;
    if (tag < 0) return this.#deleteOther(bytes.subarray(from, from + length));
    const keys = this.#numbers[tag];
    if (keys === undefined || keys.chunks.length === 0) return undefined;
    const chunkIndex = keys.chunkOf(high, low);
    const candidate = keys.chunks[chunkIndex]!;
    const slot = candidate.lowerBound(high, low);
    if (!candidate.hasAt(slot, high, low)) return undefined;
    const chunk = this.#getMutableChunk(keys, chunkIndex);
    const previous = chunk.entry(slot);
    chunk.shift(slot + 1, -1);
    this.#numberCount--;
    if (chunk.count === 0) keys.removeChunk(chunkIndex);
    else if (chunk.count < RECORD_INDEX_CHUNK_ENTRIES / 4) this.#merge(keys, chunkIndex);
    return previous;
  }

  /** Visits all records. A key is valid only during the call. */
  forEach(visit: (key: Uint8Array, entry: IndexEntry) => void): void {
    const key = new Uint8Array(NUMBER_KEY_BYTES);
    const view = new DataView(key.buffer);
    for (const [tag, keys] of this.#numbers.entries())
      for (const chunk of keys?.chunks ?? [])
        for (let slot = 0; slot < chunk.count; slot++) {
          writeNumberKey(view, 0, { tag, high: chunk.high(slot), low: chunk.low(slot) });
          visit(key, chunk.entry(slot));
        }
    for (const entry of this.#others.values()) visit(entry.key, entry);
  }

  /** Returns a point-in-time view of a range, unaffected by later changes until release() is called. */
  freeze(range: RecordRange): FrozenIndex {
    this.#epoch++;
    this.#frozenCount++;
    this.#othersSorted ??= [...this.#others.values()].sort((a, b) => compareBytes(a.key, b.key));
    const chunks = this.#numbers.flatMap((keys, tag) => keys?.chunks.map((chunk) => ({ tag, chunk })) ?? []);
    return { entries: mergeEntries(numberEntries(chunks, range), this.#othersSorted, range), release: () => this.#frozenCount-- };
  }

  /** Like freeze(), for number keys that have the tag of `start`. */
  freezePositions({ start, end }: StoreRange): FrozenPositions {
    const first = readNumberKey(start);
    const last = readNumberKey(end);
    assert(first !== undefined && last !== undefined, "a scanned range is bounded by number keys");
    const positions = new Float64Array(this.#numberCount);
    let count = 0;
    for (const chunk of this.#numbers[first.tag]?.chunks ?? []) {
      const endSlot = last.tag > first.tag ? chunk.count : chunk.lowerBound(last.high, last.low);
      for (let slot = chunk.lowerBound(first.high, first.low); slot < endSlot; slot++) positions[count++] = chunk.position(slot);
    }
    const found = positions.subarray(0, count);
    if (found.some((position, at) => position > found[at + 1]!)) found.sort();
    this.#frozenCount++;
    return { positions: found, release: () => this.#frozenCount-- };
  }

  /** Returns a mutable chunk, copying it first if a frozen index may share it. */
  #getMutableChunk(keys: NumberKeys, chunkIndex: number): Chunk {
    const chunk = keys.chunks[chunkIndex]!;
    if (this.#frozenCount === 0 || chunk.epoch === this.#epoch) return chunk;
    const copy = new Chunk(this.#epoch);
    copy.appendFrom(chunk, 0, chunk.count);
    keys.chunks[chunkIndex] = copy;
    return copy;
  }

  #merge(keys: NumberKeys, chunkIndex: number): void {
    const { chunks } = keys;
    const first = chunkIndex + 1 < chunks.length ? chunkIndex : chunkIndex - 1;
    if (first < 0 || chunks[first]!.count + chunks[first + 1]!.count > (RECORD_INDEX_CHUNK_ENTRIES * 3) / 4) return;
    this.#getMutableChunk(keys, first).appendFrom(chunks[first + 1]!, 0, chunks[first + 1]!.count);
    keys.removeChunk(first + 1);
  }

  #putOther(key: Uint8Array, position: number, bytes: number): IndexEntry | undefined {
    const name = mapKey(key);
    const previous = this.#others.get(name);
    this.#others.set(name, { key: previous?.key ?? key.slice(), position, bytes });
    this.#othersSorted = undefined;
    return previous;
  }

  #deleteOther(key: Uint8Array): IndexEntry | undefined {
    const name = mapKey(key);
    const previous = this.#others.get(name);
    if (this.#others.delete(name)) this.#othersSorted = undefined;
    return previous;
  }
}

/** A point-in-time view of the records in a range. */
export interface FrozenIndex {
  readonly entries: Iterator<IndexEntry, undefined>;
  /** Must be called exactly once. */
  release(): void;
}

/** The positions of the records in a range, in ascending order. No segment is removed until release(). */
export interface FrozenPositions {
  readonly positions: Float64Array;
  /** Must be called exactly once. */
  release(): void;
}

/** Yields, in order, all entries of the chunks that overlap it. */
function* numberEntries(
  chunks: readonly { readonly tag: number; readonly chunk: Chunk }[],
  { start, end }: RecordRange,
): Generator<KeyedEntry, undefined> {
  for (const { tag, chunk } of chunks) {
    assert(chunk.count > 0, "no chunk is empty");
    const keyAt = (slot: number): Uint8Array => numberKey(tag, chunk.high(slot), chunk.low(slot));
    const last = chunk.count - 1;
    if (compareBytes(keyAt(last), start) < 0 || (end !== undefined && compareBytes(keyAt(0), end) >= 0)) continue;
    for (let slot = 0; slot <= last; slot++) yield { key: keyAt(slot), ...chunk.entry(slot) };
  }
}

/** Yields the entries that are in the range. Both inputs are in ascending order. */
function* mergeEntries(
  numbers: Iterable<KeyedEntry>,
  others: readonly KeyedEntry[],
  { start, end }: RecordRange,
): Generator<KeyedEntry, undefined> {
  const interval = { start, end };
  const matches = others.filter(({ key }) => contains(interval, key));
  let next = 0;
  for (const entry of numbers) {
    while (next < matches.length && compareBytes(matches[next]!.key, entry.key) < 0) yield matches[next++]!;
    if (contains(interval, entry.key)) yield entry;
  }
  yield* matches.slice(next);
}
