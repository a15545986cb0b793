/**
 * Counts the attached processes that would take over the node, in memory that the host's thread
 * shares with the node's. Exactly one of several processes that close at the same time must learn
 * that it is the last, because that one flushes the backup and leaves the cluster.
 *
 * A successor counts until its departure is acknowledged. Once the host has resigned, none is
 * acknowledged anymore, so a successor that the host relied on takes over before it closes.
 *
 * A successor that exits cannot wait for an acknowledgment, so the socket's file decides:
 *
 *   successor: 1. closes its connection    2. takes over unless the file is still there
 *   the node:  1. removes the file         2. writes to each connection, and counts those that are still open
 *
 * Whichever step 2 comes last sees the other's step 1. Both may try to close the member, which the election orders.
 *
 * Memory ordering: the count and the resignation share one atomic word, so both threads agree on
 * which came first.
 */
const RESIGNED: number = 1 << 30;
const SUCCESSORS = 0;
/** The number of successors that have begun to close. It is only a hint, so it has a word of its own. */
const STOPPING = 1;
/** The number of successors in other processes than the host's. */
const ELSEWHERE = 2;
/** 1 once the node has answered the host's roll call. */
const COUNTED = 3;

export class Succession {
  readonly memory: SharedArrayBuffer;
  readonly #words: Int32Array;

  constructor(memory: SharedArrayBuffer = new SharedArrayBuffer(16)) {
    this.memory = memory;
    this.#words = new Int32Array(memory);
  }

  /** Returns false if the host has resigned, as does remove(). */
  add(): boolean {
    return this.#change(1);
  }

  remove(): boolean {
    return this.#change(-1);
  }

  get hasSuccessor(): boolean {
    return (Atomics.load(this.#words, SUCCESSORS) & ~RESIGNED) > 0;
  }

  countElsewhere(by: 1 | -1): void {
    Atomics.add(this.#words, ELSEWHERE, by);
  }

  get hasSuccessorElsewhere(): boolean {
    return Atomics.load(this.#words, ELSEWHERE) > 0;
  }

  countStopping(by: 1 | -1): void {
    Atomics.add(this.#words, STOPPING, by);
  }

  get areAllStopping(): boolean {
    return Atomics.load(this.#words, STOPPING) >= (Atomics.load(this.#words, SUCCESSORS) & ~RESIGNED);
  }

  markCounted(): void {
    Atomics.store(this.#words, COUNTED, 1);
  }

  get isCounted(): boolean {
    return Atomics.load(this.#words, COUNTED) === 1;
  }

  /** Returns whether there is a successor. */
  resign(): boolean {
    return (Atomics.or(this.#words, SUCCESSORS, RESIGNED) & ~RESIGNED) > 0;
  }

  #change(by: number): boolean {
    // Only the host's resignation can intervene.
    const count = Atomics.load(this.#words, SUCCESSORS);
    return count < RESIGNED && Atomics.compareExchange(this.#words, SUCCESSORS, count, count + by) === count;
  }
}
