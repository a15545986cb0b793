/**
 * The order of the unversioned records within their lists. It is one sorted sequence of
 * (list, rank, tiebreak, record), stored in chunks of typed arrays, so that neither a list nor a record has a
 * JavaScript object. It is derived from the records' headers, and rebuilt when they are loaded.
 */
import { assert } from "../../assert.ts";
import type { RecordRef } from "../table/table.ts";

/** Entries per chunk of the list index. Inserting moves up to a chunk of 2 KiB. Not replicated. */
export const LIST_INDEX_CHUNK_ENTRIES = 64;

/** Positions are ordered by their three fields, in this order. No two records have the same one. */
export interface ListPosition {
  readonly list: number;
  readonly rank: number;
  readonly tiebreak: number;
}

/** The numbers per entry: its position and its record. */
const STRIDE = 4;
const CHUNK_LENGTH = LIST_INDEX_CHUNK_ENTRIES * STRIDE;

interface Chunk {
  readonly entries: Float64Array;
  /** The number of elements in use, never 0. */
  length: number;
}

export class ListIndex {
  readonly #chunks: Chunk[] = [];
  /** Where #locate() found the first entry at or after a position. The offset is a chunk's length only in the last chunk. */
  #chunk = 0;
  #offset = 0;

  /** Returns false if the position is taken. */
  insert({ list, rank, tiebreak }: ListPosition, ref: RecordRef): boolean {
    if (this.#locate(list, rank, tiebreak)) return false;
    const chunks = this.#chunks;
    let at = this.#offset;
    let chunk = chunks[this.#chunk];
    const previous = at === 0 && this.#chunk > 0 ? chunks[this.#chunk - 1]! : undefined;
    if (previous !== undefined && previous.length < CHUNK_LENGTH) {
      chunk = previous;
      at = previous.length;
    } else if (chunk === undefined || chunk.length === CHUNK_LENGTH) [chunk, at] = this.#split(list);
    const { entries } = chunk;
    if (at < chunk.length) entries.copyWithin(at + STRIDE, at, chunk.length);
    entries[at] = list;
    entries[at + 1] = rank;
    entries[at + 2] = tiebreak;
    entries[at + 3] = ref;
    chunk.length += STRIDE;
    return true;
  }

  /** Gives an existing position another record. */
  update({ list, rank, tiebreak }: ListPosition, ref: RecordRef): void {
    const isFound = this.#locate(list, rank, tiebreak);
    assert(isFound, "a record's position must be in the index");
    this.#chunks[this.#chunk]!.entries[this.#offset + 3] = ref;
  }

  remove({ list, rank, tiebreak }: ListPosition): void {
    const isFound = this.#locate(list, rank, tiebreak);
    assert(isFound, "a record's position must be in the index");
    const chunks = this.#chunks;
    const chunk = chunks[this.#chunk]!;
    chunk.entries.copyWithin(this.#offset, this.#offset + STRIDE, chunk.length);
    chunk.length -= STRIDE;
    if (chunk.length === 0) chunks.splice(this.#chunk, 1);
    else if (!this.#mergeIfSparse(this.#chunk) && this.#chunk > 0) this.#mergeIfSparse(this.#chunk - 1);
  }

  /** Returns the list's first record at or after this position, or 0 if there is none. */
  seek(list: number, rank: number = -Infinity, tiebreak: number = -Infinity): RecordRef {
    this.#locate(list, rank, tiebreak);
    const chunk = this.#chunks[this.#chunk];
    return chunk !== undefined && this.#offset < chunk.length ? refAt(chunk, this.#offset, list) : 0;
  }

  /** Returns the number of the list's records with a rank in this range. It takes one step per chunk of them. */
  countRank(list: number, rank: number, lastRank: number = rank): number {
    this.#locate(list, rank, -Infinity);
    const first = this.#chunk;
    const start = this.#offset;
    this.#locate(list, lastRank, Infinity);
    let length = this.#offset - start;
    for (let at = first; at < this.#chunk; at++) length += this.#chunks[at]!.length;
    return length / STRIDE;
  }

  /** Like seek(), but skips `offset` records. It takes one step per chunk of them. */
  seekOffset(list: number, rank: number, offset: number): RecordRef {
    this.#locate(list, rank, -Infinity);
    let at = this.#offset + offset * STRIDE;
    for (let index = this.#chunk; index < this.#chunks.length; index++) {
      const chunk = this.#chunks[index]!;
      if (at < chunk.length) return refAt(chunk, at, list);
      at -= chunk.length;
    }
    return 0;
  }

  /** Returns the list's last record before this position, or 0 if there is none. */
  last(list: number, rank: number = Infinity, tiebreak: number = Infinity): RecordRef {
    this.#locate(list, rank, tiebreak);
    if (this.#offset > 0) return refAt(this.#chunks[this.#chunk]!, this.#offset - STRIDE, list);
    const previous = this.#chunk > 0 ? this.#chunks[this.#chunk - 1]! : undefined;
    return previous === undefined ? 0 : refAt(previous, previous.length - STRIDE, list);
  }

  /** Returns whether an entry has exactly this position. */
  #locate(list: number, rank: number, tiebreak: number): boolean {
    const chunks = this.#chunks;
    let low = 0;
    for (let high = chunks.length - 1; low < high;) {
      const middle = (low + high) >>> 1;
      const { entries, length } = chunks[middle]!;
      if (isBefore(entries, length - STRIDE, list, rank, tiebreak)) low = middle + 1;
      else high = middle;
    }
    this.#chunk = low;
    this.#offset = 0;
    if (chunks.length === 0) return false;
    const { entries, length } = chunks[low]!;
    low = 0;
    for (let high = length / STRIDE; low < high;) {
      const middle = (low + high) >>> 1;
      if (isBefore(entries, middle * STRIDE, list, rank, tiebreak)) low = middle + 1;
      else high = middle;
    }
    const at = low * STRIDE;
    this.#offset = at;
    return at < length && entries[at] === list && entries[at + 1] === rank && entries[at + 2] === tiebreak;
  }

  /** Makes space at the located offset of a full chunk, and returns where the new entry belongs. */
  #split(list: number): [Chunk, number] {
    const chunks = this.#chunks;
    const full = chunks[this.#chunk];
    const at = this.#offset;
    const added: Chunk = { entries: new Float64Array(CHUNK_LENGTH), length: 0 };
    // Most lists grow at their end. Splitting there leaves full chunks behind, instead of half-empty ones.
    const isAppend = full === undefined || at === CHUNK_LENGTH || full.entries[at] !== list;
    if (full === undefined || (isAppend && (at === 0 || at === CHUNK_LENGTH))) {
      chunks.splice(this.#chunk + (at === 0 ? 0 : 1), 0, added);
      return [added, 0];
    }
    const splitAt = isAppend ? at : CHUNK_LENGTH / 2;
    added.entries.set(full.entries.subarray(splitAt));
    added.length = CHUNK_LENGTH - splitAt;
    full.length = splitAt;
    chunks.splice(this.#chunk + 1, 0, added);
    return at <= splitAt ? [full, at] : [added, at - splitAt];
  }

  /** Merges a chunk with the next one if they fill at most half a chunk, which bounds the wasted memory. */
  #mergeIfSparse(at: number): boolean {
    const chunks = this.#chunks;
    if (at + 1 >= chunks.length) return false;
    const chunk = chunks[at]!;
    const next = chunks[at + 1]!;
    if (chunk.length + next.length > CHUNK_LENGTH / 2) return false;
    chunk.entries.set(next.entries.subarray(0, next.length), chunk.length);
    chunk.length += next.length;
    chunks.splice(at + 1, 1);
    return true;
  }
}

function isBefore(entries: Float64Array, at: number, list: number, rank: number, tiebreak: number): boolean {
  if (entries[at] !== list) return entries[at]! < list;
  return entries[at + 1] === rank ? entries[at + 2]! < tiebreak : entries[at + 1]! < rank;
}

function refAt({ entries }: Chunk, at: number, list: number): RecordRef {
  return entries[at] === list ? entries[at + 3]! : 0;
}
