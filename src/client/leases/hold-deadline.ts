/**
 * A resource held until a deadline that keep-alives extend. The deadline is stored in shared memory
 * (leases/lease-deadline.ts), where the renewer advances it; this class only reads it. Leases are
 * held this way, and locks and leaderships use the deadline of their underlying lease.
 */
import { EngineError, type ErrorDetails } from "../../errors.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import { readClocks, type LeaseDeadline } from "../../protocol/leases/lease-deadline.ts";

/** Implements the members of HeldResource, except those that release it. */
export class HoldDeadline {
  readonly slot: LeaseDeadline;
  readonly #clock: Clock;
  readonly #details: ErrorDetails["LOST"];
  readonly #controller = new AbortController();
  #timer: Timer | undefined;
  #lostReason: string | undefined;

  /** The deadline in `slot` must already be set. `details` identifies the resource in the LOST error. */
  constructor(deps: { readonly slot: LeaseDeadline; readonly clock: Clock; readonly details: ErrorDetails["LOST"] }) {
    this.slot = deps.slot;
    this.#clock = deps.clock;
    this.#details = deps.details;
    this.check();
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  get isLost(): boolean {
    return this.#lostReason !== undefined;
  }

  remainingMs(): number {
    return this.isLost ? 0 : this.slot.remainingMs(readClocks(this.#clock));
  }

  throwIfLost(): void {
    if (this.remainingMs() === 0) this.markLost(undefined);
    if (this.#lostReason !== undefined) throw this.lostError(this.#lostReason);
  }

  /** Aborts the signal if the deadline has passed, and otherwise schedules another check at the deadline. */
  check(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    if (this.isLost) return;
    const remainingMs = this.remainingMs();
    if (remainingMs === 0) {
      this.markLost(undefined);
      return;
    }
    this.#timer = this.#clock.setTimer(remainingMs, () => this.check());
    this.#timer.unref?.();
  }

  /**
   * Marks the resource as lost regardless of the deadline. The default `reason` is that it was not
   * renewed in time. Only the first call has any effect.
   */
  markLost(reason: string | undefined): void {
    if (this.isLost) return;
    this.#timer?.cancel();
    this.#timer = undefined;
    this.slot.markLost();
    this.#lostReason = reason ?? "not renewed in time";
    this.#controller.abort(this.lostError(this.#lostReason));
  }

  lostError(reason: string): EngineError<"LOST"> {
    const { resource, name } = this.#details;
    return new EngineError("LOST", `${resource} ${name} was lost: ${reason}`, this.#details);
  }
}
