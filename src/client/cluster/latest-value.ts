/**
 * An observable value. Each subscriber sees the current value first and then the latest one,
 * possibly skipping intermediate values.
 */
import { removeSharedAbortListener, addSharedAbortListener } from "../../host/async/abort-listeners.ts";
import { Cancellation } from "../../host/async/cancellation.ts";
import { closedError } from "../scope/feature-errors.ts";
import { throwIfCallAborted } from "../calls/client-context.ts";
import type { ProcessRef } from "../process-ref.ts";
import { checkSubscribeOptions } from "../validation.ts";

export class LatestValue<T> {
  #value: T;
  #version = 0;
  #isClosed = false;
  readonly #waiters = new Set<() => void>();

  #changed: Cancellation | undefined;

  constructor(value: T) {
    this.#value = value;
  }

  get value(): T {
    return this.#value;
  }

  /** Is canceled in a microtask after the next set(), like the wakeup of a subscriber. Far cheaper than a subscription. */
  get changed(): Cancellation {
    return (this.#changed ??= new Cancellation());
  }

  set(value: T): void {
    const changed = this.#changed;
    this.#changed = undefined;
    if (changed !== undefined) void Promise.resolve().then(() => changed.cancel(() => closedError("value")));
    this.#value = value;
    this.#version++;
    this.#wake();
  }

  close(): void {
    this.#isClosed = true;
    this.#wake();
  }

  #wake(): void {
    // Each waiter removes itself.
    for (const wake of this.#waiters) wake();
  }

  /**
   * The public form of subscribe(). Like every stream, it keeps the process alive, and throws ABORTED if its signal aborts.
   * It skips the values for which `isKnown` returns false.
   */
  watch(
    options: { readonly signal?: AbortSignal | undefined },
    processRef: ProcessRef,
    isKnown: (value: T) => boolean = () => true,
  ): AsyncIterableIterator<T> {
    const signal = checkSubscribeOptions(options);
    const values = this.subscribe(signal);
    const next = async (): Promise<IteratorResult<T>> => {
      for (;;) {
        const result = await values.next().finally(processRef.retain());
        throwIfCallAborted(signal);
        if (result.done === true || isKnown(result.value)) return result;
      }
    };
    return { ...values, next };
  }

  /** Finishes without an error on close() or when the signal aborts. */
  subscribe(signal: AbortSignal | undefined): AsyncIterableIterator<T> {
    let seenVersion = -1;
    let done = false;
    const ownWaiters = new Set<() => void>();
    const finish = (): void => {
      done = true;
      if (signal !== undefined) removeSharedAbortListener(signal, finish);
      for (const wake of [...ownWaiters]) wake();
    };
    if (signal?.aborted === false) addSharedAbortListener(signal, finish);
    const next = async (): Promise<IteratorResult<T>> => {
      while (!done && signal?.aborted !== true) {
        if (this.#version !== seenVersion) {
          seenVersion = this.#version;
          return { done: false, value: this.#value };
        }
        if (this.#isClosed) break;
        await new Promise<void>((resolve) => {
          const wake = (): void => {
            ownWaiters.delete(wake);
            this.#waiters.delete(wake);
            resolve();
          };
          ownWaiters.add(wake);
          this.#waiters.add(wake);
        });
      }
      finish();
      return { done: true, value: undefined };
    };
    return {
      next,
      return: () => {
        finish();
        return Promise.resolve({ done: true, value: undefined });
      },
      [Symbol.asyncIterator]() {
        return this;
      },
    };
  }
}
