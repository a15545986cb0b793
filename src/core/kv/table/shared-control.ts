/**
 * The writer's side of the control block. Its few words tell readers in other threads what they
 * may see.
 *
 * The writer writes a record where no reader looks and then links it with one atomic store. The
 * record does not change while it is linked. After it is unlinked, a reader may still be looking
 * at it. So its memory is used again only after the writer has raised `reclamations`. A reader
 * compares that number before and after it reads. If the number has changed, the reader discards
 * what it has read. This is like a sequence lock that the writer never holds: readers never wait,
 * and only have to read again if memory was reused.
 *
 * The slots are numbers behind an ordinary sequence lock. Both sides access them only with atomic
 * operations. JavaScript gives these one total order on every processor.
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

/** The control block of one table, on the writer's side. */
export class SharedControl {
  readonly buffer: SharedArrayBuffer = new SharedArrayBuffer(CONTROL_WORDS * 4);
  readonly words: Uint32Array = new Uint32Array(this.buffer);
  readonly #float: Float64Array = new Float64Array(1);
  readonly #halves: Uint32Array = new Uint32Array(this.#float.buffer);
  /** Keeps a copy of the values in the slots. */
  readonly #slots: Float64Array = new Float64Array(SHARED_SLOTS);
  #published = 0;
  #reclamations = 0;
  #sequence = 0;

  get published(): number {
    return this.#published;
  }

  publish(revision: number): void {
    assert(revision >= this.#published && revision < REVISION_LIMIT, "published revisions never go down");
    const low = revision >>> 0;
    const high = Math.floor(revision / 4294967296);
    const highBefore = Math.floor(this.#published / 4294967296);
    this.#published = revision;
    // Usually only one word changes, and that needs no lock.
    if (high === highBefore) Atomics.store(this.words, PUBLISHED_LOW, low);
    else this.#store(PUBLISHED_LOW, low, PUBLISHED_HIGH, high);
  }

  /** Sets a number for the owner of the table, in a slot from 0 to SHARED_SLOTS - 2. */
  setShared(slot: number, value: number): void {
    assert(Number.isInteger(slot) && slot >= 0 && slot < SHARED_SLOTS - 1, "a shared slot exists");
    // The node sets all slots in each turn, and few of them change.
    if (this.#slots[slot] === value) return;
    this.#slots[slot] = value;
    this.#float[0] = value;
    const at = CONTROL_SLOTS + 2 + slot * 2;
    this.#store(at, this.#halves[0]!, at + 1, this.#halves[1]!);
  }

  /**
   * Warns the readers: one that began earlier will find out that the memory it has read may have
   * been used again.
   */
  reclaim(): void {
    this.#reclamations = (this.#reclamations + 1) >>> 0;
    Atomics.store(this.words, CONTROL_RECLAMATIONS, this.#reclamations);
    // The atomic load makes sure that the plain writes which reuse the memory do not become
    // visible before the store.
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
