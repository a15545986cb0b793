/** The defaults, intervals and shared limits of this feature. */

// client/leader-takeover.ts
/**
 * A follower takes the leadership once the work has had no holder for `absenceMs`, or has been failing for `failingMs`, and after
 * waiting `turnMs` for each voter before it. It then backs off, as it does after a failure of its own, until the work has run
 * anywhere for `stableMs`, which outlasts the usual timeouts of a connection or a request.
 */
export const TAKEOVER = {
  absenceMs: 4_000,
  failingMs: 10_000,
  turnMs: 1_000,
  stableMs: 300_000,
  backoffMsMin: 600_000,
  backoffMsMax: 7_200_000,
} as const;

// client/leader-task.ts, client/predecessors.ts
/** The default `maxAppLagMs` of whileLeader(). With the default lease, hung work then moves within 30 seconds. */
export const LEADER_APP_LAG_MS_DEFAULT = 10_000;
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
