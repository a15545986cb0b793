/** Deduplicates identical concurrent work (singleflight). */
import { EngineError } from "../../errors.ts";
import { assert } from "../../core/assert.ts";

export class SingleFlight<T> {
  readonly #inFlight = new Map<string, { readonly result: Promise<T>; readonly controller: AbortController; waiters: number }>();

  /**
   * Resolves to the result of the work in flight under this key, starting `work` if there is none.
   * Rejects with ABORTED as soon as `signal` is aborted. The work's own signal is aborted once all
   * its callers have left.
   */
  async join(key: string, signal: AbortSignal, work: (signal: AbortSignal) => Promise<T>): Promise<T> {
    const abortError = (): EngineError => new EngineError("ABORTED", "the call was cancelled", { reason: signal.reason });
    if (signal.aborted) throw abortError();
    const controller = this.#inFlight.get(key)?.controller ?? new AbortController();
    const flight = this.#inFlight.get(key) ?? { result: work(controller.signal), controller, waiters: 0 };
    this.#inFlight.set(key, flight);
    let onAbort!: () => void;
    flight.waiters++;
    try {
      return await new Promise<T>((resolve, reject) => {
        onAbort = () => reject(abortError());
        signal.addEventListener("abort", onAbort);
        flight.result.then(resolve, reject);
      });
    } finally {
      signal.removeEventListener("abort", onAbort);
      if (--flight.waiters === 0) {
        assert(this.#inFlight.delete(key), "a flight lasts until its last caller has left");
        controller.abort();
      }
    }
  }
}
