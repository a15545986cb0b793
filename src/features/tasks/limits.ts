/** The defaults, intervals and shared limits of this feature. */

// client/leader-task.ts
/** How long a new leader waits for the function of a predecessor that is still running, as long as close() would by default. */
export const PREDECESSOR_GRACE_MS = 5_000;
/** How often it checks meanwhile. */
export const PREDECESSOR_POLL_MS = 25;

// client/wall-clock-poller.ts
/** Interval at which a schedule polls the wall clock, because timers notice neither clock adjustments nor a suspend. */
export const SCHEDULE_CLOCK_POLL_MS = 1_000;

// ui/feature.tsx
/** Pause between polls of the failing schedules on the cluster screen, which take several reads each. */
export const TASKS_POLL_MS = 30_000;

// client/schedule-inspection.ts, client/task-migration.ts
/** How long a request to run a schedule waits for a replica, so that it does not take effect much later. */
export const SCHEDULE_RUN_REQUEST_TTL_MS = 60_000;
