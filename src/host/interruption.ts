/**
 * Interrupts a sequence of waits. Promise.race() with one long-lived promise would do the same, but
 * that promise would retain the result of every wait until it settles.
 */
export class Interruption {
  #reason: { readonly error: unknown } | undefined;
  #reject: ((error: unknown) => void) | undefined;

  /** Rejects the current wait and all later ones. */
  interrupt(error: unknown): void {
    this.#reason ??= { error };
    this.#reject?.(error);
  }

  /** Settles like `promise`, unless it is interrupted first. Calls must not overlap. */
  wait<T>(promise: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      this.#reject = reject;
      Promise.resolve(promise).then(resolve, reject);
      if (this.#reason !== undefined) this.interrupt(this.#reason.error);
    });
  }
}
