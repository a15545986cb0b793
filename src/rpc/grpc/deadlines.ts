/**
 * The call deadlines of a server or client: a binary heap with a single timer for the earliest.
 * Completed calls are removed eagerly, so the heap never outgrows the number of calls in progress.
 */
import { DeadlineHeap, type DeadlineItem } from "../../core/deadline-heap.ts";
import { TIMER_MS_MAX } from "../../host/time/clock.ts";

/** An object with a deadline on the performance.now() clock. */
export interface Expiring extends DeadlineItem {
  onDeadline(): void;
}

export class Deadlines {
  readonly #heap = new DeadlineHeap<Expiring>();
  #timer: NodeJS.Timeout | undefined;
  #timerAtMs = Number.POSITIVE_INFINITY;
  readonly #keepsAlive: boolean;

  /** With `keepsAlive`, the timer keeps the process alive. */
  constructor(options: { readonly keepsAlive: boolean }) {
    this.#keepsAlive = options.keepsAlive;
  }

  get size(): number {
    return this.#heap.size;
  }

  add(item: Expiring): void {
    this.#heap.add(item);
    if (item.heapIndex === 0 && item.deadline < this.#timerAtMs) this.#arm();
  }

  /** Removes an object if it is in the heap. The timer is not rescheduled, and may fire once spuriously. */
  remove(item: Expiring): void {
    this.#heap.remove(item);
    if (this.#heap.size === 0 && this.#keepsAlive) this.#disarm();
  }

  clear(): void {
    while (this.#heap.first !== undefined) this.#heap.remove(this.#heap.first);
    this.#disarm();
  }

  #arm(): void {
    clearTimeout(this.#timer);
    this.#timerAtMs = this.#heap.first!.deadline;
    // Round up, because a timer that fires early would have to be set again.
    const delayMs = Math.max(1, Math.ceil(this.#timerAtMs - performance.now()));
    this.#timer = setTimeout(() => this.#expire(), Math.min(delayMs, TIMER_MS_MAX));
    if (!this.#keepsAlive) this.#timer.unref();
  }

  #disarm(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#timerAtMs = Number.POSITIVE_INFINITY;
  }

  #expire(): void {
    this.#disarm();
    const nowMs = performance.now();
    while (this.#heap.size > 0 && this.#heap.first!.deadline <= nowMs) {
      const item = this.#heap.first!;
      this.remove(item);
      item.onDeadline();
    }
    if (this.#heap.size > 0 && this.#timer === undefined) this.#arm();
  }
}
