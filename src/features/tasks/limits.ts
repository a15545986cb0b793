/** The defaults, intervals and shared limits of this feature. */

// client/wall-clock-poller.ts
/** Interval at which a schedule polls the wall clock, because timers notice neither clock adjustments nor a suspend. */
export const SCHEDULE_CLOCK_POLL_MS = 1_000;

// ui/feature.tsx
/** Pause between polls of the failing schedules on the cluster screen, which take several reads each. */
export const TASKS_POLL_MS = 30_000;
