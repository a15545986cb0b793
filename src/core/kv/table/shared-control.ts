/**
 * The writer's side of the control block, a few words that determine what readers in other threads
 * may see.
 *
 * The writer builds a record where no reader can reach it, then links it with a single atomic
 * store. A record is immutable while linked. Because a reader may still be using it after it is
 * unlinked, its memory is reused only after the writer increments `reclamations`. A reader samples
 * that counter before and after each read, and discards the result if it changed. This works like a
 * seqlock that the writer never holds: readers never wait, and retry only if memory was reused.
 *
 * The slots are numbers protected by an ordinary seqlock. Both sides access them only through
 * atomics, which JavaScript makes sequentially consistent on every CPU.
 */
import {
  CONTROL_RECLAMATIONS,
  CONTROL_SLOTS,
  CONTROL_SLOTS_SEQUENCE,
  CONTROL_WORDS,
  REVISION_LIMIT,
  SHARED_SLOTS,
} from "./layout.ts";
import { assert } from "../../assert.ts";

const PUBLISHED_LOW: number = CONTROL_SLOTS;
const PUBLISHED_HIGH: number = CONTROL_SLOTS + 1;

/** The writer's side of a table's control block. */
export class SharedControl {
  readonly buffer: SharedArrayBuffer = new SharedArrayBuffer(CONTROL_WORDS * 4);
  readonly words: Uint32Array = new Uint32Array(this.buffer);
  readonly #float: Float64Array = new Float64Array(1);
  readonly #halves: Uint32Array = new Uint32Array(this.#float.buffer);
  /** A local copy of the slot values. */
  readonly #slots: Float64Array = new Float64Array(SHARED_SLOTS);
  #published = 0;
  #reclamations = 0;
  #sequence = 0;

  get published(): number {
    return this.#published;
  }

  publish(revision: number): void {
    assert(revision >= this.#published && revision < REVISION_LIMIT, "the published revision must not decrease");
    const low = revision >>> 0;
    const high = Math.floor(revision / 4294967296);
    const previousHigh = Math.floor(this.#published / 4294967296);
    this.#published = revision;
    // Usually only the low word changes, which needs no lock.
    if (high === previousHigh) Atomics.store(this.words, PUBLISHED_LOW, low);
    else this.#store(PUBLISHED_LOW, low, PUBLISHED_HIGH, high);
  }

  /** Sets a number on behalf of the table's owner, in a slot from 0 to SHARED_SLOTS - 2. */
  setShared(slot: number, value: number): void {
    assert(Number.isInteger(slot) && slot >= 0 && slot < SHARED_SLOTS - 1, "the shared slot number must be in range");
    // The node sets every slot in each iteration of its loop, and few of them change.
    if (this.#slots[slot] === value) return;
    this.#slots[slot] = value;
    this.#float[0] = value;
    const at = CONTROL_SLOTS + 2 + slot * 2;
    this.#store(at, this.#halves[0]!, at + 1, this.#halves[1]!);
  }

  /** Notifies readers: any read already in progress will detect that its memory may have been reused. */
  reclaim(): void {
    this.#reclamations = (this.#reclamations + 1) >>> 0;
    Atomics.store(this.words, CONTROL_RECLAMATIONS, this.#reclamations);
    // The atomic load keeps the plain writes that reuse the memory from becoming visible before the
    // store.
    Atomics.load(this.words, CONTROL_RECLAMATIONS);
  }

  #store(at: number, value: number, otherAt: number, other: number): void {
    Atomics.store(this.words, CONTROL_SLOTS_SEQUENCE, (this.#sequence + 1) >>> 0);
    Atomics.store(this.words, at, value);
    Atomics.store(this.words, otherAt, other);
    this.#sequence = (this.#sequence + 2) >>> 0;
    Atomics.store(this.words, CONTROL_SLOTS_SEQUENCE, this.#sequence);
  }
}
