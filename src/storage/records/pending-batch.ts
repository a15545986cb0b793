/**
 * The records of an incomplete batch, which are applied to the index once it completes. Uses about
 * thirty bytes per record.
 */
import { grown } from "../../core/bytes.ts";
import { NUMBER_KEY_BYTES, OFFSET_SPAN, type IndexEntry, type RecordIndex } from "./record-index.ts";
import type { StoreSegment } from "./segment-store-file.ts";

/** Initial capacity of a pending batch, which doubles as needed. */
const PENDING_BATCH_RECORDS_MIN = 256;
/** Capacity retained between batches, at about thirty bytes per record. A larger batch's memory is released. */
export const PENDING_BATCH_RETAINED_RECORDS = 32_768;
const RETAINED_KEY_BYTES: number = PENDING_BATCH_RETAINED_RECORDS * (1 + NUMBER_KEY_BYTES);

export class PendingBatch {
  /** Each key is prefixed with a length byte. */
  #keys: Uint8Array = new Uint8Array(PENDING_BATCH_RECORDS_MIN * (1 + NUMBER_KEY_BYTES));
  #keysUsed = 0;
  /** Record positions, as in the index. -1 marks a deletion. */
  #positions = new Float64Array(PENDING_BATCH_RECORDS_MIN);
  #recordBytes = new Uint32Array(PENDING_BATCH_RECORDS_MIN);
  #count = 0;
  /** The number of puts whose keys are not number keys. */
  otherKeys = 0;

  /** Copies the key at `keyOffset` in `part`. `bytes` is the size of the whole record. */
  put(part: Uint8Array, keyOffset: number, keyBytes: number, position: number, bytes: number): void {
    if (keyBytes !== NUMBER_KEY_BYTES) this.otherKeys++;
    this.#add(part, keyOffset, keyBytes, position, bytes);
  }

  delete(part: Uint8Array, keyOffset: number, keyBytes: number): void {
    this.#add(part, keyOffset, keyBytes, -1, 0);
  }

  clear(): void {
    if (this.#keys.length > RETAINED_KEY_BYTES) this.#keys = new Uint8Array(RETAINED_KEY_BYTES);
    if (this.#positions.length > PENDING_BATCH_RETAINED_RECORDS) {
      this.#positions = new Float64Array(PENDING_BATCH_RETAINED_RECORDS);
      this.#recordBytes = new Uint32Array(PENDING_BATCH_RETAINED_RECORDS);
    }
    this.#keysUsed = 0;
    this.#count = 0;
    this.otherKeys = 0;
  }

  /** Returns how many records the batch would add to the index. */
  growth(index: RecordIndex): number {
    let growth = 0;
    for (let i = 0, keyOffset = 0; i < this.#count; i++) {
      const keyBytes = this.#keys[keyOffset]!;
      const exists = index.positionOf(this.#keys, keyOffset + 1, keyBytes) >= 0;
      if (this.#positions[i]! >= 0) growth += exists ? 0 : 1;
      else growth -= exists ? 1 : 0;
      keyOffset += 1 + keyBytes;
    }
    return growth;
  }

  /** Applies the changes to the index and the segments' live counts, and clears the batch. Returns whether a record died. */
  apply(index: RecordIndex, slots: readonly (StoreSegment | undefined)[]): boolean {
    let hasDead = false;
    for (let i = 0, keyOffset = 0; i < this.#count; i++) {
      const keyBytes = this.#keys[keyOffset]!;
      const keyStart = keyOffset + 1;
      const position = this.#positions[i]!;
      const bytes = this.#recordBytes[i]!;
      const previous =
        position < 0 ? index.delete(this.#keys, keyStart, keyBytes) : index.put(this.#keys, keyStart, keyBytes, position, bytes);
      if (previous !== undefined) countLive(slots, previous, -1);
      hasDead ||= previous !== undefined;
      if (position >= 0) countLive(slots, { position, bytes }, 1);
      keyOffset = keyStart + keyBytes;
    }
    this.clear();
    return hasDead;
  }

  #add(part: Uint8Array, keyOffset: number, keyBytes: number, position: number, bytes: number): void {
    if (this.#keysUsed + 1 + keyBytes > this.#keys.length) this.#keys = grown(this.#keys, this.#keys.length * 2 + keyBytes);
    if (this.#count === this.#positions.length) {
      this.#positions = grown(this.#positions, this.#count * 2);
      this.#recordBytes = grown(this.#recordBytes, this.#count * 2);
    }
    const keys = this.#keys;
    let writeOffset = this.#keysUsed;
    keys[writeOffset++] = keyBytes;
    for (let i = keyOffset; i < keyOffset + keyBytes; i++) keys[writeOffset++] = part[i]!;
    this.#keysUsed = writeOffset;
    this.#positions[this.#count] = position;
    this.#recordBytes[this.#count++] = bytes;
  }
}

/** Adds a record to its segment's live counts, or subtracts it. */
export function countLive(slots: readonly (StoreSegment | undefined)[], { position, bytes }: IndexEntry, sign: 1 | -1): void {
  const segment = slots[Math.floor(position / OFFSET_SPAN)]!;
  segment.liveBytes += sign * bytes;
  segment.liveRecords += sign;
}
