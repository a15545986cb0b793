/**
 * The call deadlines of a server or client: a binary heap with a single timer for the earliest.
 * Completed calls are removed eagerly, so the heap never outgrows the number of calls in progress.
 */
import { TIMER_MS_MAX } from "../../host/clock.ts";

/** An object with a deadline. */
export interface Expiring {
  /** The deadline, on the performance.now() clock. Must not change while the object is in a heap. */
  deadlineAtMs: number;
  /** Position in the heap, maintained by the heap, or -1 if the object is not in one. */
  heapIndex: number;
  onDeadline(): void;
}

/** A heap of deadlines with one timer. */
export class Deadlines {
  readonly #heap: Expiring[] = [];
  #timer: NodeJS.Timeout | undefined;
  #timerAtMs = Number.POSITIVE_INFINITY;
  readonly #keepsAlive: boolean;
  readonly #onTimer: () => void = () => this.#expire();

  /** With `keepsAlive`, the timer keeps the process alive. */
  constructor(options: { readonly keepsAlive: boolean }) {
    this.#keepsAlive = options.keepsAlive;
  }

  get size(): number {
    return this.#heap.length;
  }

  add(item: Expiring): void {
    this.#heap.push(item);
    item.heapIndex = this.#heap.length - 1;
    this.#siftUp(item);
    if (item.heapIndex === 0 && item.deadlineAtMs < this.#timerAtMs) this.#arm();
  }

  /** Removes an object if it is in the heap. The timer is not rescheduled, and may fire once spuriously. */
  remove(item: Expiring): void {
    const index = item.heapIndex;
    if (index < 0) return;
    item.heapIndex = -1;
    const last = this.#heap.pop()!;
    if (last !== item) {
      this.#heap[index] = last;
      last.heapIndex = index;
      this.#siftUp(last);
      this.#siftDown(last);
    }
    if (this.#heap.length === 0 && this.#keepsAlive) this.#disarm();
  }

  /** Removes all deadlines. */
  clear(): void {
    for (const item of this.#heap) item.heapIndex = -1;
    this.#heap.length = 0;
    this.#disarm();
  }

  #arm(): void {
    if (this.#timer !== undefined) clearTimeout(this.#timer);
    this.#timerAtMs = this.#heap[0]!.deadlineAtMs;
    // Round up, because a timer that fires early would have to be set again.
    const delayMs = Math.max(1, Math.ceil(this.#timerAtMs - performance.now()));
    this.#timer = setTimeout(this.#onTimer, Math.min(delayMs, TIMER_MS_MAX));
    if (!this.#keepsAlive) this.#timer.unref();
  }

  #disarm(): void {
    if (this.#timer !== undefined) clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#timerAtMs = Number.POSITIVE_INFINITY;
  }

  #expire(): void {
    this.#timer = undefined;
    this.#timerAtMs = Number.POSITIVE_INFINITY;
    const nowMs = performance.now();
    while (this.#heap.length > 0 && this.#heap[0]!.deadlineAtMs <= nowMs) {
      const item = this.#heap[0]!;
      this.remove(item);
      item.onDeadline();
    }
    if (this.#heap.length > 0 && this.#timer === undefined) this.#arm();
  }

  #siftUp(item: Expiring): void {
    const heap = this.#heap;
    let index = item.heapIndex;
    while (index > 0) {
      const parentIndex = (index - 1) >>> 1;
      const parent = heap[parentIndex]!;
      if (parent.deadlineAtMs <= item.deadlineAtMs) break;
      heap[index] = parent;
      parent.heapIndex = index;
      index = parentIndex;
    }
    heap[index] = item;
    item.heapIndex = index;
  }

  #siftDown(item: Expiring): void {
    const heap = this.#heap;
    const { length } = heap;
    let index = item.heapIndex;
    for (;;) {
      let childIndex = index * 2 + 1;
      if (childIndex >= length) break;
      const right = childIndex + 1;
      if (right < length && heap[right]!.deadlineAtMs < heap[childIndex]!.deadlineAtMs) childIndex = right;
      const child = heap[childIndex]!;
      if (child.deadlineAtMs >= item.deadlineAtMs) break;
      heap[index] = child;
      child.heapIndex = index;
      index = childIndex;
    }
    heap[index] = item;
    item.heapIndex = index;
  }
}
