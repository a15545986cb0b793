/** The limits and timeouts that several files of this feature share. */

/**
 * Interval at which a schedule polls the wall clock, because timers notice neither clock
 * adjustments nor a suspend.
 */
export const SCHEDULE_CLOCK_POLL_MS = 1_000;
