/** A binary min-heap ordered by deadline, with removal of arbitrary items. It has no timer of its own. */
import { assert } from "./assert.ts";

/** An item with a deadline. The heap stores its position in `heapIndex`. */
export interface DeadlineItem {
  /** Must not change while the item is in a heap. */
  deadline: number;
  /** Orders items with the same deadline, which are otherwise in no particular order. */
  readonly tieBreaker?: number;
  /** -1 while not in a heap. */
  heapIndex: number;
}

export class DeadlineHeap<T extends DeadlineItem> {
  readonly #heap: T[] = [];

  get size(): number {
    return this.#heap.length;
  }

  /** The item with the earliest deadline. */
  get first(): T | undefined {
    return this.#heap[0];
  }

  /** Adds an item, which must not be in any heap. */
  add(item: T): void {
    assert(item.heapIndex === -1, "an item is in at most one heap");
    this.#heap.push(item);
    this.#siftUp(item, this.#heap.length - 1);
  }

  /** Removes an item if it is in this heap. */
  remove(item: T): void {
    const index = item.heapIndex;
    if (index < 0 || this.#heap[index] !== item) return;
    item.heapIndex = -1;
    const last = this.#heap.pop()!;
    if (last === item) return;
    this.#siftUp(last, index);
    this.#siftDown(last, last.heapIndex);
  }

  /** Sets an item's deadline, and adds the item unless it is in this heap already. */
  schedule(item: T, deadline: number): void {
    this.remove(item);
    item.deadline = deadline;
    this.add(item);
  }

  #siftUp(item: T, from: number): void {
    let index = from;
    while (index > 0) {
      const parent = (index - 1) >>> 1;
      const other = this.#heap[parent]!;
      if (!isBefore(item, other)) break;
      this.#set(other, index);
      index = parent;
    }
    this.#set(item, index);
  }

  #siftDown(item: T, from: number): void {
    let index = from;
    for (;;) {
      let child = 2 * index + 1;
      if (child >= this.#heap.length) break;
      if (child + 1 < this.#heap.length && isBefore(this.#heap[child + 1]!, this.#heap[child]!)) child++;
      const other = this.#heap[child]!;
      if (!isBefore(other, item)) break;
      this.#set(other, index);
      index = child;
    }
    this.#set(item, index);
  }

  #set(item: T, index: number): void {
    this.#heap[index] = item;
    item.heapIndex = index;
  }
}

function isBefore(a: DeadlineItem, b: DeadlineItem): boolean {
  return a.deadline === b.deadline ? (a.tieBreaker ?? 0) < (b.tieBreaker ?? 0) : a.deadline < b.deadline;
}
