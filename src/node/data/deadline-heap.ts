/** A binary min-heap ordered by deadline, with removal of arbitrary items. It has no timer of its own. */
import { assert } from "../../core/assert.ts";

/** An item with a deadline. The heap stores its position in `heapAt`. */
export interface Timed {
  /** Must not change while the item is in a heap. */
  deadline: number;
  /** -1 while not in a heap. */
  heapAt: number;
}

export class DeadlineHeap<T extends Timed> {
  readonly #heap: T[] = [];

  get size(): number {
    return this.#heap.length;
  }

  /** The item with the earliest deadline. */
  get first(): T | undefined {
    return this.#heap[0];
  }

  /** Adds an item, which must not be in any heap. */
  add(timed: T): void {
    assert(timed.heapAt === -1, "an item is in at most one heap");
    this.#heap.push(timed);
    this.#up(timed, this.#heap.length - 1);
  }

  /** Removes an item if it is in this heap. */
  remove(timed: T): void {
    const at = timed.heapAt;
    if (at < 0 || this.#heap[at] !== timed) return;
    timed.heapAt = -1;
    const last = this.#heap.pop()!;
    if (last === timed) return;
    this.#up(last, at);
    this.#down(last, last.heapAt);
  }

  #up(timed: T, from: number): void {
    let at = from;
    while (at > 0) {
      const above = (at - 1) >>> 1;
      const other = this.#heap[above]!;
      if (other.deadline <= timed.deadline) break;
      this.#place(other, at);
      at = above;
    }
    this.#place(timed, at);
  }

  #down(timed: T, from: number): void {
    let at = from;
    for (;;) {
      let below = 2 * at + 1;
      if (below >= this.#heap.length) break;
      if (below + 1 < this.#heap.length && this.#heap[below + 1]!.deadline < this.#heap[below]!.deadline) below++;
      const other = this.#heap[below]!;
      if (other.deadline >= timed.deadline) break;
      this.#place(other, at);
      at = below;
    }
    this.#place(timed, at);
  }

  #place(timed: T, at: number): void {
    this.#heap[at] = timed;
    timed.heapAt = at;
  }
}
