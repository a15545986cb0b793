/**
 * An unordered set of records that can grow to millions without a long pause. A large Set copies
 * its entire contents when it resizes, so large sets are sharded across many small ones. Most sets
 * are small and use a single Set.
 */
import type { RecordRef } from "./table.ts";

/** The size at which a set is split into SHARDS shards. This happens once and takes a few milliseconds. */
const SPREAD_AT = 16_384;
const SHARDS = 64;

/** A set of references to records. */
export class RecordSet {
  #sets: Set<RecordRef>[] = [new Set()];
  #count = 0;

  get size(): number {
    return this.#count;
  }

  /** Adds a reference, which must be new. */
  add(ref: RecordRef): void {
    if (this.#count === SPREAD_AT && this.#sets.length === 1) this.#spread();
    this.#setOf(ref).add(ref);
    this.#count++;
  }

  /** Removes a reference. Returns whether it was in the set. */
  delete(ref: RecordRef): boolean {
    const found = this.#setOf(ref).delete(ref);
    if (found) this.#count--;
    return found;
  }

  /** Iterates over all references. The set must not change during iteration. */
  *values(): IterableIterator<RecordRef> {
    for (const set of this.#sets) yield* set;
  }

  #setOf(ref: RecordRef): Set<RecordRef> {
    if (this.#sets.length === 1) return this.#sets[0]!;
    // References are memory addresses whose low bits often match, so mix them before choosing a
    // shard.
    return this.#sets[(Math.imul(ref | 0, 0x9e37_79b1) >>> 16) & (SHARDS - 1)]!;
  }

  #spread(): void {
    const whole = this.#sets[0]!;
    this.#sets = Array.from({ length: SHARDS }, () => new Set<RecordRef>());
    for (const ref of whole) this.#setOf(ref).add(ref);
  }
}
