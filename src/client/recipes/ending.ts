/**
 * A lightweight cancellation token that records why a wait or hold ended. It stands in for an
 * AbortController, which takes microseconds to create and abort and is therefore created only when
 * the signal is requested.
 */
import { EngineError } from "../../errors.ts";
import type { Clock } from "../../host/clock.ts";
import { forgetAbort, onAbortOf } from "../calls/abort-listeners.ts";
import { failure } from "../caller-stack.ts";
import type { Watch, WatchBatch } from "../watch.ts";
import type { Lease } from "../lease.ts";

/** Reverts a registration. */
export type Undo = () => void;

const NOTHING_TO_UNDO: Undo = () => {};

export class Ending {
  /** The reason is created lazily, because an error captures a stack trace. */
  #makeReason: (() => EngineError) | undefined;
  #reason: EngineError | undefined;
  #controller: AbortController | undefined;
  readonly #listeners = new Set<() => void>();

  isOver(): boolean {
    return this.#makeReason !== undefined;
  }

  get reason(): EngineError | undefined {
    this.#reason ??= this.#makeReason?.();
    return this.#reason;
  }

  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      this.#controller = new AbortController();
      if (this.isOver()) this.#controller.abort(this.reason);
    }
    return this.#controller.signal;
  }

  /** Only the first call has any effect. */
  end(makeReason: () => EngineError): void {
    if (this.isOver()) return;
    this.#makeReason = makeReason;
    this.#controller?.abort(this.reason);
    for (const listener of this.#listeners) listener();
    this.#listeners.clear();
  }

  throwIfOver(): void {
    const { reason } = this;
    if (reason === undefined) return;
    // The reason may have been created in a timer, whose stack would not show the caller.
    Error.captureStackTrace(reason);
    throw reason;
  }

  /** Calls the listener when this ends, or immediately if it already has. */
  onEnd(listener: () => void): Undo {
    if (this.isOver()) listener();
    else this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  /** Ends when `other` does, with the same reason. */
  endWith(other: Ending): Undo {
    return other.onEnd(() => this.end(() => other.reason!));
  }

  /** Ends when the signal aborts. The default reason is ABORTED. */
  endOnAbort(signal: AbortSignal | undefined, makeReason: (reason: unknown) => EngineError = abortedFor): Undo {
    if (signal === undefined) return NOTHING_TO_UNDO;
    const onAbort = (): void => this.end(() => makeReason(signal.reason));
    if (signal.aborted) onAbort();
    else onAbortOf(signal, onAbort);
    return () => forgetAbort(signal, onAbort);
  }

  /** Ends after `ms`, which may be Infinity. */
  endAfter(clock: Clock, ms: number, makeReason: () => EngineError): Undo {
    if (ms === Number.POSITIVE_INFINITY) return NOTHING_TO_UNDO;
    const timer = clock.setTimer(ms, () => this.end(makeReason));
    return () => timer.cancel();
  }

  /** Settles like the promise, or rejects with the reason if this ends first. */
  async race<T>(promise: Promise<T>): Promise<T> {
    let undo = NOTHING_TO_UNDO;
    await new Promise<unknown>((resolve) => {
      undo = this.onEnd(() => resolve(undefined));
      promise.then(resolve, resolve);
    });
    undo();
    return await (this.reason === undefined ? promise : failure(this.reason));
  }

  /** Resolves after `ms`, or earlier if this ends. */
  sleep(clock: Clock, ms: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = clock.setTimer(ms, () => {
        undo();
        resolve();
      });
      const undo = this.onEnd(() => {
        timer.cancel();
        resolve();
      });
    });
  }

  /** Consumes the watch until `isEnough` accepts a batch or this ends, then closes it. */
  async read(watch: Watch, isEnough: (batch: WatchBatch) => boolean): Promise<void> {
    const undo = this.onEnd(() => void watch.close().catch(() => {}));
    try {
      for await (const batch of watch) if (isEnough(batch)) return;
    } finally {
      undo();
    }
  }

  /**
   * Returns the lease, arranging to abandon it when this ends. A closed engine likewise does not
   * revoke its leases, because a job may still be running under one.
   */
  abandons(lease: Lease): Lease {
    const undo = this.onEnd(() => lease.abandon());
    if (lease.signal.aborted) undo();
    else lease.signal.addEventListener("abort", undo);
    return lease;
  }
}

function abortedFor(reason: unknown): EngineError {
  return new EngineError("ABORTED", "operation was aborted", { reason }, { cause: reason });
}
