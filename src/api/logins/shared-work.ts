/** Deduplicates identical concurrent work (singleflight). */
import { EngineError } from "../../errors.ts";

interface Work<T> {
  readonly result: Promise<T>;
  readonly controller: AbortController;
  askers: number;
}

export class SharedWork<T> {
  readonly #running = new Map<string, Work<T>>();

  /**
   * Resolves to the result of the work in flight under this key, starting `work` if there is none.
   * Rejects with ABORTED as soon as `signal` is aborted. The work's own signal is aborted once all
   * its callers have left.
   */
  async join(key: string, signal: AbortSignal, work: (signal: AbortSignal) => Promise<T>): Promise<T> {
    const abandoned = (): EngineError => new EngineError("ABORTED", "the call was cancelled", { reason: signal.reason });
    if (signal.aborted) throw abandoned();
    const shared = this.#running.get(key) ?? this.#start(key, work);
    let onAbort!: () => void;
    shared.askers++;
    try {
      return await new Promise<T>((resolve, reject) => {
        onAbort = () => reject(abandoned());
        signal.addEventListener("abort", onAbort);
        shared.result.then(resolve, reject);
      });
    } finally {
      signal.removeEventListener("abort", onAbort);
      if (--shared.askers === 0) {
        this.#running.delete(key);
        shared.controller.abort();
      }
    }
  }

  #start(key: string, work: (signal: AbortSignal) => Promise<T>): Work<T> {
    const controller = new AbortController();
    const shared = { result: work(controller.signal), controller, askers: 0 };
    this.#running.set(key, shared);
    return shared;
  }
}
