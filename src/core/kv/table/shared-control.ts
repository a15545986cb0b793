/**
 * The writer's side of the control block, a few words that determine what readers in other threads
 * may see.
 *
 * Memory ordering of the whole table. It relies only on ECMAScript's memory model: atomics are
 * sequentially consistent, and an atomic load that sees an atomic store also sees what preceded it.
 *
 *   1. The writer builds a key, record or index segment where no reader can reach it, then links it
 *      with an atomic store. Readers load every link atomically, so they see its target complete.
 *   2. Compaction clears a link, atomically, only after a newer revision has been published. A
 *      reader that finds the link cleared therefore sees that revision too, and starts over.
 *   3. A reader may still be using what was unlinked, so the writer increments the reclamation
 *      counter before it reuses that memory. A reader loads the counter first, adds 0 to it last, and
 *      discards its result if the two differ. Both additions read and write, so the later one
 *      synchronizes with the earlier: either the reader sees the increment, or all its plain loads
 *      happen before the reuse. A load or a store would not order them, notably on ARM64.
 *   4. Each slot is one 64-bit atomic, so readers never wait, and see updates in the writer's order.
 *
 * shared-reader.interleavings.test.ts checks these rules, with a mutant for each.
 */
import { CONTROL_RECLAMATIONS, CONTROL_SLOTS, CONTROL_WORDS, PUBLISHED_SLOT, REVISION_LIMIT, SHARED_SLOTS } from "./layout.ts";
import { assert } from "../../assert.ts";

export class SharedControl {
  readonly buffer: SharedArrayBuffer = new SharedArrayBuffer(CONTROL_WORDS * 4);
  readonly words: Uint32Array = new Uint32Array(this.buffer);
  readonly #slots: BigUint64Array = new BigUint64Array(this.buffer, CONTROL_SLOTS * 4, SHARED_SLOTS);
  /** A local copy of the slots, and its bits, because atomics accept only integers. */
  readonly #values: Float64Array = new Float64Array(SHARED_SLOTS);
  readonly #bits: BigUint64Array = new BigUint64Array(this.#values.buffer);

  get published(): number {
    return this.#values[PUBLISHED_SLOT]!;
  }

  publish(revision: number): void {
    assert(revision >= this.published && revision < REVISION_LIMIT, "the published revision must not decrease");
    this.#store(PUBLISHED_SLOT, revision);
  }

  /** Sets a number on behalf of the table's writer, in a slot below PUBLISHED_SLOT. */
  setShared(slot: number, value: number): void {
    assert(Number.isInteger(slot) && slot >= 0 && slot < PUBLISHED_SLOT, "the shared slot number must be in range");
    this.#store(slot, value);
  }

  /** Notifies readers: any read already in progress will detect that its memory may have been reused. */
  reclaim(): void {
    Atomics.add(this.words, CONTROL_RECLAMATIONS, 1);
  }

  #store(slot: number, value: number): void {
    // The node sets every slot in each iteration of its loop, and few of them change.
    if (this.#values[slot] === value) return;
    this.#values[slot] = value;
    Atomics.store(this.#slots, slot, this.#bits[slot]!);
  }
}
