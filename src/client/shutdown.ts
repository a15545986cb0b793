/** The phases of close({ graceMs, signal }), which clients and background work share. */
import type { CloseOptions } from "./background-work.ts";
import { Cancellation, onAbort } from "../host/async/cancellation.ts";
import { checkNumber, checkOptions, checkSignal } from "./validation.ts";
import type { EngineError } from "../errors.ts";
import type { Clock } from "../host/time/clock.ts";
import { ABORT_WAIT_MS, GRACE_MS_DEFAULT } from "./limits.ts";

export const CLOSE_OPTIONS: ReadonlySet<string> = new Set(["graceMs", "signal"]);

/** Throws INVALID_ARGUMENT. A string is ignored, so that close() can be the listener of a process signal. */
export function checkCloseOptions<T extends CloseOptions>(
  options: T | undefined,
  known: ReadonlySet<string> = CLOSE_OPTIONS,
): Partial<T> {
  if (options === undefined || typeof options === "string") return {};
  checkOptions(options, known, "options");
  checkNumber(options.graceMs, "graceMs", { min: 0, max: Number.POSITIVE_INFINITY, integer: false });
  checkSignal(options.signal);
  return options;
}

export class Shutdown {
  /** No more work starts. */
  readonly stopping: Cancellation = new Cancellation();
  /** The grace period is over, and running functions are aborted. */
  readonly aborting: Cancellation = new Cancellation();
  /** close() resolves, because everything has stopped or because functions have ignored their signals. */
  readonly ended: Cancellation = new Cancellation();
  readonly #clock: Clock;
  readonly #abortWaitMs: number;

  constructor(clock: Clock, abortWaitMs: number = ABORT_WAIT_MS) {
    this.#clock = clock;
    this.#abortWaitMs = abortWaitMs;
  }

  /** Starts the grace period. If called again, the earliest deadline applies, and an omitted `graceMs` changes nothing. */
  begin({ graceMs, signal }: CloseOptions, createReason: () => EngineError): void {
    graceMs ??= this.stopping.isCancelled() ? Number.POSITIVE_INFINITY : GRACE_MS_DEFAULT;
    this.stopping.cancel(createReason);
    if (graceMs === 0) return this.#abort(createReason);
    if (Number.isFinite(graceMs)) {
      const timer = this.#clock.setTimer(graceMs, () => this.#abort(createReason));
      this.ended.onCancel(() => timer.cancel());
    }
    if (signal !== undefined) this.ended.onCancel(onAbort(signal, () => this.#abort(createReason)));
  }

  #abort(createReason: () => EngineError): void {
    if (this.aborting.isCancelled()) return;
    this.ended.onCancel(this.ended.cancelAfter(this.#clock, this.#abortWaitMs, () => this.aborting.reason!));
    this.aborting.cancel(createReason);
  }

  /** Called once everything has stopped. */
  end(): void {
    this.ended.cancelWith(this.stopping);
  }
}
