/** Rate-limits the messages for faults that clients or peers can trigger repeatedly, so that they cannot flood the log. */
import { LOG_REPEAT_INTERVAL_MS } from "../limits.ts";

/** At most this many distinct faults are logged per interval. */
const LOG_DISTINCT_FAULTS_MAX = 32;

interface FaultState {
  loggedAt: number;
  /** Occurrences suppressed since then. */
  suppressed: number;
}

/** One instance per logging site. */
export class LogRateLimiter {
  /** Keyed by message, least recently logged first. */
  readonly #faults = new Map<string, FaultState>();

  /**
   * Returns the number of occurrences since the fault was last logged, or 0 if it must be
   * suppressed now. `now` is monotonic, in milliseconds.
   */
  record(fault: string, now: number): number {
    const state = this.#faults.get(fault);
    if (state !== undefined && now - state.loggedAt < LOG_REPEAT_INTERVAL_MS) {
      state.suppressed++;
      return 0;
    }
    if (state === undefined && this.#faults.size >= LOG_DISTINCT_FAULTS_MAX) {
      const [[oldest, { loggedAt }]] = this.#faults as unknown as [[string, FaultState]];
      if (now - loggedAt < LOG_REPEAT_INTERVAL_MS) return 0;
      this.#faults.delete(oldest);
    }
    this.#faults.delete(fault);
    this.#faults.set(fault, { loggedAt: now, suppressed: 0 });
    return 1 + (state?.suppressed ?? 0);
  }
}
