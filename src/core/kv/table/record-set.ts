/**
 * An unordered set of records that can grow to millions without a long pause. A large Set copies
 * its entire contents when it resizes, so large sets are sharded across many small ones. Most sets
 * are small and use a single Set.
 */
import type { RecordRef } from "./table.ts";

/**
 * The size at which a record set is split into RECORD_SET_SHARDS shards. This happens once and
 * takes a few milliseconds.
 */
const RECORD_SET_SHARD_THRESHOLD = 16_384;
/**
 * Number of shards in a large record set, because a single Set copies its entire contents when it
 * resizes. Must be a power of two.
 */
const RECORD_SET_SHARDS = 64;

export class RecordSet {
  #sets: Set<RecordRef>[] = [new Set()];
  #count = 0;

  get size(): number {
    return this.#count;
  }

  /** Adds a reference, which must be new. */
  add(ref: RecordRef): void {
    if (this.#count === RECORD_SET_SHARD_THRESHOLD && this.#sets.length === 1) this.#splitIntoShards();
    this.#shardFor(ref).add(ref);
    this.#count++;
  }

  /** Removes a reference. Returns whether it was in the set. */
  delete(ref: RecordRef): boolean {
    const wasPresent = this.#shardFor(ref).delete(ref);
    if (wasPresent) this.#count--;
    return wasPresent;
  }

  /** Iterates over all references. The set must not change during iteration. */
  *values(): IterableIterator<RecordRef> {
    for (const set of this.#sets) yield* set;
  }

  #shardFor(ref: RecordRef): Set<RecordRef> {
    if (this.#sets.length === 1) return this.#sets[0]!;
    // References are memory addresses whose low bits often match, so mix them before choosing a
    // shard.
    return this.#sets[(Math.imul(ref | 0, 0x9e37_79b1) >>> 16) & (RECORD_SET_SHARDS - 1)]!;
  }

  #splitIntoShards(): void {
    const unsharded = this.#sets[0]!;
    this.#sets = Array.from({ length: RECORD_SET_SHARDS }, () => new Set<RecordRef>());
    for (const ref of unsharded) this.#shardFor(ref).add(ref);
  }
}
