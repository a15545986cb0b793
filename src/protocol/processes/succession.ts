/**
 * Counts the attached processes that would take over the node, in memory that the host's thread
 * shares with the node's. Exactly one of several processes that close at the same time must learn
 * that it is the last, because that one flushes the backup and leaves the cluster.
 *
 * A successor counts until its departure is acknowledged. Once the host has resigned, none is
 * acknowledged anymore, so a successor that the host relied on takes over before it closes.
 *
 * Memory ordering: the count and the resignation share one atomic word, so both threads agree on
 * which came first.
 */
const RESIGNED: number = 1 << 30;

export class Succession {
  readonly memory: SharedArrayBuffer;
  readonly #word: Int32Array;

  constructor(memory: SharedArrayBuffer = new SharedArrayBuffer(4)) {
    this.memory = memory;
    this.#word = new Int32Array(memory);
  }

  /** Returns false if the host has resigned, as does remove(). */
  add(): boolean {
    return this.#change(1);
  }

  remove(): boolean {
    return this.#change(-1);
  }

  get hasSuccessor(): boolean {
    return (Atomics.load(this.#word, 0) & ~RESIGNED) > 0;
  }

  /** Returns whether there is a successor. */
  resign(): boolean {
    return (Atomics.or(this.#word, 0, RESIGNED) & ~RESIGNED) > 0;
  }

  #change(by: number): boolean {
    // Only the host's resignation can intervene.
    const count = Atomics.load(this.#word, 0);
    return count < RESIGNED && Atomics.compareExchange(this.#word, 0, count, count + by) === count;
  }
}
