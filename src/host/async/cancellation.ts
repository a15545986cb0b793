/**
 * A lightweight cancellation token that records why a wait or hold ended. It stands in for an
 * AbortController, which takes microseconds to create and abort and is therefore created only when
 * the signal is requested.
 */
import { EngineError } from "../../errors.ts";
import type { Clock } from "../time/clock.ts";
import { removeSharedAbortListener, addSharedAbortListener } from "./abort-listeners.ts";
import { ListNode } from "./list-node.ts";
import { rejectWithCallerStack } from "./caller-stack.ts";

/** Reverts a registration. */
export type Undo = () => void;

const NOTHING_TO_UNDO: Undo = () => {};

/** An alternative to a function for an object that lives long, because it needs no closure. */
export interface CancelListener {
  onCancelled(source: Cancellation): void;
}

type Listener = (() => void) | CancelListener;

/**
 * A node in a Cancellation's list of listeners, which is far smaller than a Set. As a listener of another Cancellation, it
 * removes itself from that list.
 */
class Registration extends ListNode implements CancelListener {
  readonly listener: Listener;

  constructor(listener: Listener) {
    super();
    this.listener = listener;
  }

  onCancelled(): void {
    this.unlink();
  }
}

export class Cancellation extends ListNode implements CancelListener {
  /** The reason is created lazily, because an error captures a stack trace. */
  #createReason: (() => EngineError) | undefined;
  #reason: EngineError | undefined;
  #controller: AbortController | undefined;

  isCancelled(): boolean {
    return this.#createReason !== undefined;
  }

  get reason(): EngineError | undefined {
    this.#reason ??= this.#createReason?.();
    return this.#reason;
  }

  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      this.#controller = new AbortController();
      if (this.isCancelled()) this.#controller.abort(this.reason);
    }
    return this.#controller.signal;
  }

  /** Only the first call has any effect. */
  cancel(createReason: () => EngineError): void {
    if (this.isCancelled()) return;
    this.#createReason = createReason;
    this.#controller?.abort(this.reason);
    for (let first = this.shift(); first instanceof Registration; first = this.shift()) notify(first.listener, this);
  }

  throwIfCancelled(): void {
    const { reason } = this;
    if (reason === undefined) return;
    // The reason may have been created in a timer, whose stack would not show the caller.
    Error.captureStackTrace(reason);
    throw reason;
  }

  /** Calls the listener on cancellation, or immediately if already canceled. */
  onCancel(listener: Listener): Undo {
    const registration = register(this, listener);
    return () => registration?.unlink();
  }

  /** Cancels when `other` is canceled, with the same reason. Once this is canceled, `other` no longer retains it. */
  cancelWith(other: Cancellation): Undo {
    const link = register(other, this);
    const cleanUp = link && register(this, link);
    return () => {
      link?.unlink();
      cleanUp?.unlink();
    };
  }

  onCancelled(source: Cancellation): void {
    this.cancel(() => source.reason!);
  }

  /** Cancels when the signal aborts. The default reason is ABORTED. */
  cancelOnAbort(signal: AbortSignal | undefined, createReason: (reason: unknown) => EngineError = createAbortError): Undo {
    if (signal === undefined) return NOTHING_TO_UNDO;
    return onAbort(signal, () => this.cancel(() => createReason(signal.reason)));
  }

  /** Cancels after `ms`, which may be Infinity. */
  cancelAfter(clock: Clock, ms: number, createReason: () => EngineError): Undo {
    if (ms === Number.POSITIVE_INFINITY) return NOTHING_TO_UNDO;
    const timer = clock.setTimer(ms, () => this.cancel(createReason));
    return () => timer.cancel();
  }

  /** Settles like the promise, or rejects with the reason if canceled first. */
  async race<T>(promise: Promise<T>): Promise<T> {
    let undo = NOTHING_TO_UNDO;
    await new Promise<unknown>((resolve) => {
      undo = this.onCancel(() => resolve(undefined));
      promise.then(resolve, resolve);
    });
    undo();
    return await (this.reason === undefined ? promise : rejectWithCallerStack(this.reason));
  }

  /** Resolves on cancellation. */
  wait(): Promise<void> {
    return new Promise((resolve) => this.onCancel(resolve));
  }

  /** Resolves after `ms`, or earlier if canceled. */
  sleep(clock: Clock, ms: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = clock.setTimer(ms, () => {
        undo();
        resolve();
      });
      const undo = this.onCancel(() => {
        timer.cancel();
        resolve();
      });
    });
  }

  /** Consumes the watch until `isDone` accepts a batch or this is canceled, then closes it. */
  async consumeWatch<Batch>(
    watch: AsyncIterable<Batch> & { close(): Promise<void> },
    isDone: (batch: Batch) => boolean,
  ): Promise<void> {
    const undo = this.onCancel(() => void watch.close().catch(() => {}));
    try {
      for await (const batch of watch) if (isDone(batch)) return;
    } finally {
      undo();
    }
  }

  /**
   * Returns the lease, and abandons it on cancellation. The lease is not revoked, just as when an engine
   * closes, because a function may still be running under it.
   */
  abandonOnCancel<Lease extends { readonly signal: AbortSignal; abandon(): void }>(lease: Lease): Lease {
    const undo = this.onCancel(() => lease.abandon());
    if (lease.signal.aborted) undo();
    else lease.signal.addEventListener("abort", undo);
    return lease;
  }
}

function notify(listener: Listener, source: Cancellation): void {
  if (typeof listener === "function") listener();
  else listener.onCancelled(source);
}

/** Returns undefined if `source` is already canceled, in which case it has called the listener. */
function register(source: Cancellation, listener: Listener): Registration | undefined {
  if (source.isCancelled()) return void notify(listener, source);
  const registration = new Registration(listener);
  source.append(registration);
  return registration;
}

/** Calls the listener when the signal aborts, or immediately if it already has. */
export function onAbort(signal: AbortSignal | undefined, listener: () => void): Undo {
  if (signal === undefined) return NOTHING_TO_UNDO;
  if (signal.aborted) listener();
  else addSharedAbortListener(signal, listener);
  return () => removeSharedAbortListener(signal, listener);
}

function createAbortError(reason: unknown): EngineError {
  return new EngineError("ABORTED", "operation was aborted", { reason }, { cause: reason });
}
