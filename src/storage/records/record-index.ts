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
import type { RecordRange } from "./record-store.ts";

/** Number of entries per index chunk. A change shifts, and copy-on-write copies, only one chunk. */
const RECORD_INDEX_CHUNK_ENTRIES = 512;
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

class Chunk {
  readonly high: Float64Array = new Float64Array(RECORD_INDEX_CHUNK_ENTRIES);
  readonly low: Uint32Array = new Uint32Array(RECORD_INDEX_CHUNK_ENTRIES);
  readonly position: Float64Array = new Float64Array(RECORD_INDEX_CHUNK_ENTRIES);
  readonly bytes: Uint32Array = new Uint32Array(RECORD_INDEX_CHUNK_ENTRIES);
  count = 0;
  /**
   * The index's epoch when this chunk was created. A chunk older than the last freeze may be shared
   * with a frozen index.
   */
  readonly epoch: number;

  constructor(epoch: number) {
    this.epoch = epoch;
  }

  /** Returns the first slot whose key is not below the given one. */
  lowerBound(high: number, low: number): number {
    let from = 0;
    let to = this.count;
    while (from < to) {
      const middle = (from + to) >>> 1;
      const middleHigh = this.high[middle]!;
      if (middleHigh < high || (middleHigh === high && this.low[middle]! < low)) from = middle + 1;
      else to = middle;
    }
    return from;
  }

  appendFrom(from: Chunk, start: number, end: number): void {
    this.high.set(from.high.subarray(start, end), this.count);
    this.low.set(from.low.subarray(start, end), this.count);
    this.position.set(from.position.subarray(start, end), this.count);
    this.bytes.set(from.bytes.subarray(start, end), this.count);
    this.count += end - start;
  }

  shift(slot: number, delta: number): void {
    this.high.copyWithin(slot + delta, slot, this.count);
    this.low.copyWithin(slot + delta, slot, this.count);
    this.position.copyWithin(slot + delta, slot, this.count);
    this.bytes.copyWithin(slot + delta, slot, this.count);
    this.count += delta;
  }
}

/** The number keys with the same tag. */
class NumberKeys {
  chunks: Chunk[] = [];
  /** The chunk to try first, because consecutive lookups are often for neighboring keys. */
  #lastChunkIndex = 0;

  /**
   * Returns whether the key sorts after all others, which is common because most keys are written
   * in order.
   */
  isBeyond(high: number, low: number): boolean {
    const last = this.chunks[this.chunks.length - 1];
    if (last === undefined || last.count === 0) return true;
    const lastHigh = last.high[last.count - 1]!;
    return lastHigh < high || (lastHigh === high && last.low[last.count - 1]! < low);
  }

  /** Returns the position of the chunk that holds or would hold the key. */
  chunkOf(high: number, low: number): number {
    const { chunks } = this;
    const hint = chunks[this.#lastChunkIndex];
    if (hint !== undefined && hint.count > 0 && hint.high[0]! < high && high < hint.high[hint.count - 1]!)
      return this.#lastChunkIndex;
    let from = 0;
    let to = chunks.length;
    while (from < to) {
      const middle = (from + to) >>> 1;
      const chunk = chunks[middle]!;
      const first = chunk.high[0]!;
      if (first < high || (first === high && chunk.low[0]! <= low)) from = middle + 1;
      else to = middle;
    }
    this.#lastChunkIndex = Math.max(0, from - 1);
    return this.#lastChunkIndex;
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
  key: Uint8Array,
): { readonly tag: number; readonly high: number; readonly low: number } | undefined {
  parse(key, 0, key.length);
  return parsed.tag < 0 ? undefined : { ...parsed };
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

  get(key: Uint8Array): IndexEntry | undefined {
    parse(key, 0, key.length);
    const { tag, high, low } = parsed;
    if (tag < 0) return this.#others.get(mapKey(key));
    const keys = this.#numbers[tag];
    const chunk = keys?.chunks[keys.chunkOf(high, low)];
    const slot = chunk?.lowerBound(high, low) ?? 0;
    if (chunk === undefined || slot >= chunk.count || chunk.high[slot] !== high || chunk.low[slot] !== low) return undefined;
    return { position: chunk.position[slot]!, bytes: chunk.bytes[slot]! };
  }

  /** Returns the position of the key's record, or -1 if there is none. */
  positionOf(bytes: Uint8Array, from: number, length: number): number {
    parse(bytes, from, length);
    const { tag, high, low } = parsed;
    if (tag < 0) return this.#others.get(mapKey(bytes.subarray(from, from + length)))?.position ?? -1;
    const keys = this.#numbers[tag];
    if (keys === undefined || keys.isBeyond(high, low)) return -1;
    const chunk = keys.chunks[keys.chunkOf(high, low)]!;
    const slot = chunk.lowerBound(high, low);
    return slot < chunk.count && chunk.high[slot] === high && chunk.low[slot] === low ? chunk.position[slot]! : -1;
  }

  /** Returns the position and size of the replaced record, or undefined if there was none. */
  put(source: Uint8Array, from: number, length: number, position: number, bytes: number): IndexEntry | undefined {
    parse(source, from, length);
    const { tag, high, low } = parsed;
    if (tag < 0) return this.#putOther(source.subarray(from, from + length), position, bytes);
    const keys = (this.#numbers[tag] ??= new NumberKeys());
    if (keys.chunks.length === 0) keys.chunks.push(new Chunk(this.#epoch));
    const isBeyond = keys.isBeyond(high, low);
    const chunkIndex = isBeyond ? keys.chunks.length - 1 : keys.chunkOf(high, low);
    let chunk = this.#getMutableChunk(keys, chunkIndex);
    let slot = isBeyond ? chunk.count : chunk.lowerBound(high, low);
    if (slot < chunk.count && chunk.high[slot] === high && chunk.low[slot] === low) {
      const previous = { position: chunk.position[slot]!, bytes: chunk.bytes[slot]! };
      chunk.position[slot] = position;
      chunk.bytes[slot] = bytes;
      return previous;
    }
    if (chunk.count === RECORD_INDEX_CHUNK_ENTRIES) {
      const next = new Chunk(this.#epoch);
      // Most keys arrive in order, so when appending, leave the chunk full and start a new one.
      const splitAt =
        slot === RECORD_INDEX_CHUNK_ENTRIES && chunkIndex === keys.chunks.length - 1
          ? RECORD_INDEX_CHUNK_ENTRIES
          : RECORD_INDEX_CHUNK_ENTRIES / 2;
      next.appendFrom(chunk, splitAt, RECORD_INDEX_CHUNK_ENTRIES);
      chunk.count = splitAt;
      keys.chunks.splice(chunkIndex + 1, 0, next);
      if (slot >= splitAt) {
        chunk = next;
        slot -= splitAt;
      }
    }
    if (slot < chunk.count) chunk.shift(slot, 1);
    else chunk.count++;
    chunk.high[slot] = high;
    chunk.low[slot] = low;
    chunk.position[slot] = position;
    chunk.bytes[slot] = bytes;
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
    if (slot >= candidate.count || candidate.high[slot] !== high || candidate.low[slot] !== low) return undefined;
    const chunk = this.#getMutableChunk(keys, chunkIndex);
    const previous = { position: chunk.position[slot]!, bytes: chunk.bytes[slot]! };
    if (slot + 1 < chunk.count) chunk.shift(slot + 1, -1);
    else chunk.count--;
    this.#numberCount--;
    if (chunk.count === 0) keys.chunks.splice(chunkIndex, 1);
    else if (chunk.count < RECORD_INDEX_CHUNK_ENTRIES / 4) this.#merge(keys, chunkIndex);
    return previous;
  }

  /** Returns a point-in-time view of a range, unaffected by later changes until release() is called. */
  freeze(range: RecordRange): FrozenIndex {
    this.#epoch++;
    this.#frozenCount++;
    this.#othersSorted ??= [...this.#others.values()].sort((a, b) => compareBytes(a.key, b.key));
    const chunks = this.#numbers.flatMap((keys, tag) => keys?.chunks.map((chunk) => ({ tag, chunk })) ?? []);
    return { entries: mergeEntries(numberEntries(chunks, range), this.#othersSorted, range), release: () => this.#frozenCount-- };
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
    chunks.splice(first + 1, 1);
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

/** Yields, in the range's order, all entries of the chunks that overlap it. */
function* numberEntries(
  chunks: readonly { readonly tag: number; readonly chunk: Chunk }[],
  { start, end, reverse = false }: RecordRange,
): Generator<KeyedEntry, undefined> {
  for (const { tag, chunk } of reverse ? chunks.toReversed() : chunks) {
    assert(chunk.count > 0, "no chunk is empty");
    const keyAt = (slot: number): Uint8Array => numberKey(tag, chunk.high[slot]!, chunk.low[slot]!);
    const last = chunk.count - 1;
    if (compareBytes(keyAt(last), start) < 0 || (end !== undefined && compareBytes(keyAt(0), end) >= 0)) continue;
    for (let i = 0; i <= last; i++) {
      const slot = reverse ? last - i : i;
      yield { key: keyAt(slot), position: chunk.position[slot]!, bytes: chunk.bytes[slot]! };
    }
  }
}

/** Yields the entries that are in the range. `numbers` are in its order, and `others` are ascending. */
function* mergeEntries(
  numbers: Iterable<KeyedEntry>,
  others: readonly KeyedEntry[],
  { start, end, reverse = false }: RecordRange,
): Generator<KeyedEntry, undefined> {
  const interval = { start, end };
  const sign = reverse ? -1 : 1;
  const matches = (reverse ? others.toReversed() : others).filter(({ key }) => contains(interval, key));
  let next = 0;
  for (const entry of numbers) {
    while (next < matches.length && sign * compareBytes(matches[next]!.key, entry.key) < 0) yield matches[next++]!;
    if (contains(interval, entry.key)) yield entry;
  }
  yield* matches.slice(next);
}
