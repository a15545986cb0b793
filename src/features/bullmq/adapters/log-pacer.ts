/**
 * Sends a burst of log rows in portions, in their order. A client's writes are applied in turn, so thousands of rows that nobody
 * awaits would otherwise delay its other queues, and the renewal of its locks.
 */

const ROWS_IN_FLIGHT_MAX = 256;

export class LogPacer {
  /** Set while rows wait. It resolves once they have been sent, so a call that awaits it does not overtake them. */
  backlog: Promise<void> | undefined;
  /** The unsettled rows of the newest portion. */
  #portion = new Set<Promise<unknown>>();

  async send<T>(write: () => Promise<T>): Promise<T> {
    if (this.#portion.size >= ROWS_IN_FLIGHT_MAX) this.#startPortion();
    const portion = this.#portion;
    const written = this.backlog?.then(write) ?? write();
    portion.add(written);
    try {
      return await written;
    } finally {
      portion.delete(written);
    }
  }

  #startPortion(): void {
    const backlog = Promise.allSettled(this.#portion).then(() => {});
    this.backlog = backlog;
    this.#portion = new Set();
    // This runs just before the portion's rows are sent, with no other call between.
    void backlog.then(() => {
      if (this.backlog === backlog) this.backlog = undefined;
    });
  }
}
