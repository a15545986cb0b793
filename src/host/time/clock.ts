/**
 * A node's view of time. Simulated code takes all timers and timestamps from this interface, so
 * that the simulator can substitute virtual time.
 */
export interface Clock {
  /**
   * Returns monotonic time in fractional milliseconds, with the same origin in all threads of the
   * process. Does not advance while the machine is suspended.
   */
  now(): number;
  /** Returns wall-clock time in milliseconds since the Unix epoch. May jump forward or backward. */
  wallNow(): number;
  /**
   * Returns milliseconds from a clock that cannot be set and keeps running during suspend, with the
   * same origin in all threads of the process. Absent if the OS has no such clock, in which case
   * only the wall clock reveals a suspend.
   */
  elapsedNow?(): number;
  /** Returns the total time for which this thread's event loop has not been idle. Absent if time is virtual. */
  busyMs?(): number;
  /** A clock that stands still during a takeover. Present only if that suspends the client's default timeout. */
  readonly suspendable?: Clock;
  /** Set on such a clock. */
  readonly isSuspendable?: true;
  /** Calls `callback` once, no earlier than `delayMs` from now. */
  setTimer(delayMs: number, callback: () => void): Timer;
  /** Calls `callback` once at the end of this event-loop iteration, after all ready input has been delivered. */
  defer(callback: () => void): void;
}

export interface Timer {
  /** Cancels the timer. No-op if it has already fired or been canceled. */
  cancel(): void;
  /** Lets the process exit while the timer is pending. Absent if timers never keep the process alive. */
  unref?(): void;
}

/** Maximum delay of a Node.js timer, in milliseconds (24.8 days). Node.js treats a longer delay as 1 ms. */
export const TIMER_MS_MAX = 2_147_483_647;

/**
 * Converts a wallNow() reading to a Date. Simulated code must not reference Date, which also
 * exposes real time.
 */
export function dateOf(time: number | string): Date {
  // oxlint-disable-next-line no-restricted-globals -- this reads no clock
  return new Date(time);
}

/** More than fit in a millisecond. A test may have stopped the clock. */
const CLOCK_READS_MAX = 100_000;

/** Spins until the real wall clock has advanced, so that code which reads it gets another value. It returns no reading. */
export function awaitClockTick(): void {
  // oxlint-disable-next-line no-restricted-globals -- this is the clock that deterministic code must not read
  const readClock = (): number => Date.now();
  const startedAt = readClock();
  for (let reads = 0; reads < CLOCK_READS_MAX && readClock() === startedAt;) reads++;
}

/** Settles like `work`, or resolves with undefined if that takes longer than `ms`. The work is not canceled. */
export function raceTimer<T>(clock: Clock, ms: number, work: Promise<T>): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    const timer = clock.setTimer(ms, () => resolve(undefined));
    work.finally(() => timer.cancel()).then(resolve, reject);
  });
}

/** Returns the clock that measures a call's timeout. `timeoutMs` is undefined if the caller has set none. */
export function timeoutClock(clock: Clock, timeoutMs: number | undefined): Clock {
  return timeoutMs === undefined ? (clock.suspendable ?? clock) : clock;
}

/** Returns the timeout of a call's next step. If a takeover suspends the call's, the step has the default timeout too. */
export function stepTimeoutMs(clock: Clock, remainingMs: number): number | undefined {
  return clock.isSuspendable === true && remainingMs > 0 ? undefined : remainingMs;
}

/** Returns a clock whose timers do not keep the process alive. */
export function withUnrefTimers(clock: Clock): Clock {
  return {
    ...clock,
    setTimer: (delayMs, run) => {
      const timer = clock.setTimer(delayMs, run);
      timer.unref?.();
      return timer;
    },
  };
}
