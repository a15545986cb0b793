import { assert } from "./assert.ts";

/** A two-priority queue: urgent elements come first, and each priority is FIFO. Removal does not shift the other elements. */
export class TwoPriorityQueue<T> {
  #elements: (T | undefined)[] = [];
  /** Index of the first element. */
  #head = 0;
  #urgentCount = 0;

  get length(): number {
    return this.#elements.length - this.#head;
  }

  get hasUrgent(): boolean {
    return this.#urgentCount > 0;
  }

  get first(): T | undefined {
    return this.#elements[this.#head];
  }

  add(element: T, isUrgent = false): void {
    if (isUrgent) this.#elements.splice(this.#head + this.#urgentCount++, 0, element);
    else this.#elements.push(element);
  }

  /** Requeues elements at the front. None of them counts as urgent. */
  requeue(elements: readonly T[]): void {
    if (elements.length === 0) return;
    this.#elements = [...elements, ...this.#elements.slice(this.#head)];
    this.#head = 0;
    this.#urgentCount = 0;
  }

  /** Removes the first element. The queue must not be empty. */
  removeFirst(): void {
    assert(this.length > 0, "nothing is removed from an empty queue");
    this.#elements[this.#head++] = undefined;
    if (this.#urgentCount > 0) this.#urgentCount--;
    assert(this.#urgentCount <= this.length, "the urgent elements are a prefix of the queue");
    if (this.#head === this.#elements.length) {
      this.#elements.length = 0;
      this.#head = 0;
    } else if (this.#head > 1_024 && this.#head * 2 > this.#elements.length) {
      this.#elements.splice(0, this.#head);
      this.#head = 0;
    }
  }

  filter(predicate: (element: T) => boolean): void {
    const urgent = this.#elements.slice(this.#head, this.#head + this.#urgentCount).filter((element) => predicate(element!));
    const others = this.#elements.slice(this.#head + this.#urgentCount).filter((element) => predicate(element!));
    this.#elements = urgent.concat(others);
    this.#head = 0;
    this.#urgentCount = urgent.length;
  }
}
