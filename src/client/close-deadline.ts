/**
 * Divides `closeTimeoutMs` between the application and the engine:
 *
 *   | grace period | aborted functions settle | hand over the vote, or seal | stop the node |
 *   0                                         half                                 closeTimeoutMs
 */
import type { Clock } from "../host/time/clock.ts";
import { detectHostingPlatform } from "../host/hosting-platform.ts";
import type { CloseOptions } from "./background-work.ts";
import { ABORT_WAIT_MS, CLOSE_TIMEOUT_MS_MAX, GRACE_MS_DEFAULT } from "./limits.ts";
import type { ClientSettings } from "./settings.ts";

/** Time reserved from a platform's grace period for signal delivery and for reporting a failure. Capped at a tenth of it. */
const KILL_MARGIN_MS_MAX = 2_000;

/** Returns undefined for an unknown platform, and for one that kills at once, where no deadline would help. */
export function platformCloseTimeoutMs(env: Readonly<Record<string, string | undefined>>): number | undefined {
  const graceMs = detectHostingPlatform(env)?.graceMs ?? 0;
  return graceMs > 0 ? Math.min(CLOSE_TIMEOUT_MS_MAX, graceMs - Math.min(KILL_MARGIN_MS_MAX, graceMs / 10)) : undefined;
}

export class CloseDeadline {
  /** Undefined until closing has begun. */
  startedAt: number | undefined;
  /** Called when closing begins. */
  onStart: (() => void) | undefined;
  /** How long aborted functions have to settle. Background work reads it when it is created. */
  abortWaitMs: number;
  /** The default grace period, which is also the longest if the deadline is known. */
  readonly graceMs: number;
  readonly #clock: Clock;
  readonly #timeoutMs: number;
  readonly #isKnown: boolean;
  #graceEndsAt: number | undefined;

  constructor(clock: Clock, { closeTimeoutMs, isDeadlineKnown = false }: ClientSettings) {
    this.#clock = clock;
    this.#timeoutMs = closeTimeoutMs;
    this.#isKnown = isDeadlineKnown;
    this.abortWaitMs = isDeadlineKnown ? Math.min(ABORT_WAIT_MS, closeTimeoutMs / 8) : ABORT_WAIT_MS;
    this.graceMs = isDeadlineKnown ? closeTimeoutMs / 2 - this.abortWaitMs : GRACE_MS_DEFAULT;
  }

  /** Whether running functions have used up a grace period that the deadline limits. */
  get isTight(): boolean {
    return this.#isKnown && this.#clock.now() - this.start() >= this.graceMs;
  }

  /** Starts the countdown unless it is running, and returns when it started. */
  start(at: number = this.#clock.now()): number {
    if (this.startedAt !== undefined) return this.startedAt;
    this.startedAt = at;
    this.onStart?.();
    return at;
  }

  /** When the application's half ends. Starts the countdown. */
  get halfwayAt(): number {
    return this.start() + this.graceMs + this.abortWaitMs;
  }

  /** When the platform may kill the process, which is a guess unless the deadline is known. Starts the countdown. */
  get endsAt(): number {
    return this.halfwayAt + this.graceMs + this.abortWaitMs;
  }

  /** Returns whether limitGrace() shortens this grace period. */
  isExceededBy(graceMs = 0): boolean {
    return this.#isKnown && graceMs > this.graceMs;
  }

  /** Starts the countdown, and returns the options with what remains of the grace period. */
  limitGrace({ graceMs, signal }: CloseOptions): CloseOptions & { readonly graceMs: number } {
    const now = this.#clock.now();
    const defaultEnd = this.start(now) + this.graceMs;
    let endsAt = graceMs === undefined ? (this.#graceEndsAt ?? defaultEnd) : now + graceMs;
    if (this.#isKnown) endsAt = Math.min(endsAt, defaultEnd);
    this.#graceEndsAt ??= endsAt;
    return { graceMs: Math.max(0, endsAt - now), signal };
  }

  /**
   * Returns the time that is left for the engine after the application's grace period. If the application has overrun its share,
   * for example by blocking the thread, the engine still gets all of its own, because giving up early would gain nothing.
   */
  remainingMs(): number {
    return this.#timeoutMs - Math.min(this.#clock.now() - this.start(), this.graceMs + this.abortWaitMs);
  }
}
