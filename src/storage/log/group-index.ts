/**
 * Maps log indexes to locations on disk, with one item per group that contains entries. Reading an
 * entry reads and verifies its whole group. An item takes 16 bytes and a group at least 512, so the
 * index never exceeds 1/32 of the log's size.
 */
import { grown } from "../../core/bytes.ts";
import { SECTOR_BYTES } from "./log-format.ts";

export interface GroupLocation {
  readonly segment: number;
  readonly offset: number;
}

/**
 * A location is packed into one number: the segment number times `SECTORS_PER_SEGMENT`, plus the sector within
 * the file. This is a safe integer for segment numbers below 2^28 and files smaller than 8 GiB.
 */
const SECTORS_PER_SEGMENT = 2 ** 24;

export class GroupIndex {
  #firstIndexes = new Float64Array(1024);
  #locations = new Float64Array(1024);
  #count = 0;

  get count(): number {
    return this.#count;
  }

  /**
   * Appends a group. `firstIndex` is the first index of the entries that the group leaves at the
   * end of the log. Items starting at or after it are removed, because the group replaces their
   * entries.
   */
  push(firstIndex: number, location: GroupLocation): void {
    while (this.#count > 0 && this.#firstIndexes[this.#count - 1]! >= firstIndex) this.#count--;
    if (this.#count === this.#firstIndexes.length) {
      this.#firstIndexes = grown(this.#firstIndexes, this.#count * 2);
      this.#locations = grown(this.#locations, this.#count * 2);
    }
    this.#firstIndexes[this.#count] = firstIndex;
    this.#locations[this.#count] = location.segment * SECTORS_PER_SEGMENT + location.offset / SECTOR_BYTES;
    this.#count++;
  }

  /** Updates the locations after the groups from `from` onward were copied to `to`. */
  move(from: GroupLocation, to: GroupLocation): void {
    const start = from.segment * SECTORS_PER_SEGMENT + from.offset / SECTOR_BYTES;
    const delta = to.segment * SECTORS_PER_SEGMENT + to.offset / SECTOR_BYTES - start;
    for (let item = this.#count - 1; item >= 0 && this.#locations[item]! >= start; item--) this.#locations[item]! += delta;
  }

  clear(): void {
    this.#count = 0;
  }

  /** Removes the items of all segments before `segment`. */
  dropSegmentsBefore(segment: number): void {
    let dropCount = 0;
    while (dropCount < this.#count && this.#locations[dropCount]! < segment * SECTORS_PER_SEGMENT) dropCount++;
    if (dropCount === 0) return;
    this.#firstIndexes.copyWithin(0, dropCount, this.#count);
    this.#locations.copyWithin(0, dropCount, this.#count);
    this.#count -= dropCount;
  }

  /** Returns the item whose group contains the entry at `index`, or -1 if there is none. */
  find(index: number): number {
    let low = 0;
    let high = this.#count;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.#firstIndexes[middle]! <= index) low = middle + 1;
      else high = middle;
    }
    return low - 1;
  }

  firstIndexOf(item: number): number {
    return this.#firstIndexes[item]!;
  }

  locationOf(item: number): GroupLocation {
    const location = this.#locations[item]!;
    return { segment: Math.floor(location / SECTORS_PER_SEGMENT), offset: (location % SECTORS_PER_SEGMENT) * SECTOR_BYTES };
  }
}
