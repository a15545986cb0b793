/**
 * Time, as a node sees it. Every wait and every timestamp of simulated code goes through this
 * interface, so that the simulator can use virtual time.
 */
export interface Clock {
  /**
   * Returns monotonic milliseconds with fractions. All threads of the process count from the same
   * origin. The clock stands still while the machine is suspended.
   */
  now(): number;
  /**
   * Returns the milliseconds of the wall clock since the Unix epoch. The wall clock may jump
   * forwards and backwards.
   */
  wallNow(): number;
  /**
   * Returns milliseconds that also pass while the machine is suspended, and that nobody can set.
   * All threads of the process count from the same origin. The method is absent if the operating
   * system does not know this time. Then only the wall clock shows a suspension.
   */
  elapsedNow?(): number;
  /** Runs `run` once, not earlier than `delayMs` from now. */
  setTimer(delayMs: number, run: () => void): Timer;
  /**
   * Runs `run` once, after all input that is ready now was delivered, at the end of this turn of
   * the event loop.
   */
  defer(run: () => void): void;
}

/** A timer that was set with Clock.setTimer(). */
export interface Timer {
  /** Cancels the timer. After a first call, or after the timer has run, this does nothing. */
  cancel(): void;
  /**
   * Makes a timer that still waits run later: not earlier than `delayMs` from now. This costs less
   * than a new timer. The method is absent if it would not.
   */
  postpone?(delayMs: number): void;
  /**
   * Lets the process end although the timer waits. It is absent if a timer never keeps a process
   * running.
   */
  unref?(): void;
}

/**
 * The longest time that a timer of Node.js can wait, in milliseconds: 24.8 days. Node.js waits 1
 * ms instead if the time is longer.
 */
export const TIMER_MS_MAX = 2_147_483_647;

/** Turns a reading of wallNow() into a Date. Simulated code may not name Date, which also tells the real time. */
export function dateOf(wallMs: number): Date {
  // oxlint-disable-next-line no-restricted-globals -- this reads no clock
  return new Date(wallMs);
}
