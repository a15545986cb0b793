/** A promise that keeps the process alive only once somebody waits for it (docs/decisions/199-let-scripts-join-quietly.md). */
import { createNodeClock } from "../time/node-clock.ts";

/** Keeps the process alive until `work` has settled, which it returns. */
export function keepAliveUntil<T>(work: Promise<T>): Promise<T> {
  const timer = createNodeClock().setTimer(Number.POSITIVE_INFINITY, () => {});
  const release = (): void => timer.cancel();
  work.then(release, release);
  return work;
}

/** `await` calls then() only on a subclass. */
export class AwaitedPromise<T> extends Promise<T> {
  static override readonly [Symbol.species]: PromiseConstructor = Promise;
  readonly #work: Promise<T>;

  constructor(work: Promise<T>) {
    super((resolve) => resolve(work));
    this.#work = work;
  }

  // oxlint-disable-next-line unicorn/no-thenable -- it is a promise
  override then<Result = T, Recovered = never>(
    onFulfilled?: ((value: T) => Result | PromiseLike<Result>) | null,
    onRejected?: ((reason: unknown) => Recovered | PromiseLike<Recovered>) | null,
  ): Promise<Result | Recovered> {
    const derived = super.then(onFulfilled, onRejected);
    // catch() alone does not wait for the result, but `await promise.catch(...)` does.
    if (typeof onFulfilled !== "function") return new AwaitedPromise(derived);
    void keepAliveUntil(this.#work);
    return derived;
  }
}

/** Returns a promise that settles like `promise`, without counting as a wait for it. */
export function observePromise<T>(promise: PromiseLike<T>): Promise<T> {
  return promise instanceof Promise ? (Promise.prototype.then.call(promise) as Promise<T>) : Promise.resolve(promise);
}
