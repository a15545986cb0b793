/**
 * Tracks each record's position within its revision, which is the second half of its key in the
 * store. Most revisions have a single record, at position 0, which takes no memory here. Every
 * other record takes about ten bytes.
 *
 * Positions are kept in open-addressing hash maps keyed by reference, sharded so that no single
 * resize is large.
 */
import { assert } from "../../core/assert.ts";

const SLOTS_MIN = 64;
const SHARDS_LOG2 = 8;

export class SubRevisions {
  readonly #shards: SubRevisionShard[] = Array.from({ length: 1 << SHARDS_LOG2 }, () => new SubRevisionShard());

  /** Returns 0 if no position was set. */
  get(ref: number): number {
    return this.#getShard(ref).get(ref);
  }

  /** Sets a record's position. Position 0 is equivalent to none. */
  set(ref: number, subRevision: number): void {
    this.#getShard(ref).set(ref, subRevision);
  }

  delete(ref: number): void {
    this.#getShard(ref).delete(ref);
  }

  #getShard(ref: number): SubRevisionShard {
    return this.#shards[Math.imul(ref, 0x9e3779b1) >>> (32 - SHARDS_LOG2)]!;
  }
}

class SubRevisionShard {
  #refs = new Uint32Array(SLOTS_MIN);
  #subRevisions = new Uint32Array(SLOTS_MIN);
  #count = 0;

  get(ref: number): number {
    const slot = this.#findSlot(ref);
    return this.#refs[slot] === ref ? this.#subRevisions[slot]! : 0;
  }

  set(ref: number, subRevision: number): void {
    assert(ref !== 0, "a record reference must be nonzero");
    if (subRevision === 0) return this.delete(ref);
    const slot = this.#findSlot(ref);
    if (this.#refs[slot] !== ref) this.#count++;
    this.#refs[slot] = ref;
    this.#subRevisions[slot] = subRevision;
    if (this.#count * 4 > this.#refs.length * 3) this.#resize(this.#refs.length * 2);
  }

  delete(ref: number): void {
    const mask = this.#refs.length - 1;
    let hole = this.#findSlot(ref);
    if (this.#refs[hole] !== ref) return;
    this.#count--;
    // Backward-shift deletion: move back the entries that probed past this slot, because a lookup
    // stops at the first empty one.
    for (let probe = (hole + 1) & mask; this.#refs[probe] !== 0; probe = (probe + 1) & mask) {
      const home = this.#homeSlot(this.#refs[probe]!);
      if (((probe - home) & mask) < ((probe - hole) & mask)) continue;
      this.#refs[hole] = this.#refs[probe]!;
      this.#subRevisions[hole] = this.#subRevisions[probe]!;
      hole = probe;
    }
    this.#refs[hole] = 0;
    if (this.#refs.length > SLOTS_MIN && this.#count * 8 < this.#refs.length) this.#resize(this.#refs.length / 2);
  }

  #homeSlot(ref: number): number {
    return (Math.imul(ref, 0x9e3779b1) >>> 7) & (this.#refs.length - 1);
  }

  #findSlot(ref: number): number {
    const mask = this.#refs.length - 1;
    let probe = this.#homeSlot(ref);
    while (this.#refs[probe] !== 0 && this.#refs[probe] !== ref) probe = (probe + 1) & mask;
    return probe;
  }

  #resize(slots: number): void {
    const refs = this.#refs;
    const subRevisions = this.#subRevisions;
    this.#refs = new Uint32Array(slots);
    this.#subRevisions = new Uint32Array(slots);
    for (let probe = 0; probe < refs.length; probe++) {
      if (refs[probe] === 0) continue;
      const slot = this.#findSlot(refs[probe]!);
      this.#refs[slot] = refs[probe]!;
      this.#subRevisions[slot] = subRevisions[probe]!;
    }
  }
}
