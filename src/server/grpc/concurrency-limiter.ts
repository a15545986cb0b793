/** A FIFO semaphore that limits how many async functions run concurrently. */
export class ConcurrencyLimiter {
  #freeSlots: number;
  readonly #waiters: (() => void)[] = [];

  constructor(concurrency: number) {
    this.#freeSlots = concurrency;
  }

  async run<T>(task: () => Promise<T>): Promise<T> {
    if (this.#freeSlots > 0) this.#freeSlots--;
    else await new Promise<void>((resolve) => this.#waiters.push(resolve));
    try {
      return await task();
    } finally {
      const next = this.#waiters.shift();
      if (next === undefined) this.#freeSlots++;
      else next();
    }
  }
}
