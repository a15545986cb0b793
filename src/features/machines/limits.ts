/** The defaults, intervals and shared limits of state machines. */

/** Queries that wait, calls that wait, and consumers of watchCommands(), each per handle. */
export const MACHINE_WAITERS_MAX = 100_000;
/** Long work yields to the event loop after this time. */
export const MACHINE_SLICE_MS = 5;
/** Up to this size, encoding the whole state is cheap enough for a digest, or to check a query or a command without rollback. */
export const SMALL_STATE_BYTES_MAX: number = 256 << 10;
/** A command that no process has got past for this long probably never returns. */
export const MACHINE_HUNG_MS = 10_000;
/** How long a result, or a process that opens, waits for a verdict while all commands have the same source. */
export const MACHINE_PROBATION_WAIT_MS = 1_000;

/** The size of a part of the state, or of a result, for a caller without a copy. */
export const MACHINE_REPLY_BYTES_MAX: number = 1 << 20;
/** How often such a caller looks whether a process has loaded the machine, or has upgraded it. */
export const MACHINE_PROCESS_POLL_MS = 100;

// client/checkpointer.ts
/** Minimum time between two comparisons of digests. It grows with their cost, and with the number of processes. */
export const MACHINE_CHECK_INTERVAL_MS = 1_000;
/** Backoff of the background work after a failure, such as a full store or a migration that throws. */
export const MACHINE_BACKOFF_MS_MIN = 250;
export const MACHINE_BACKOFF_MS_MAX = 30_000;

// client/determinism-checker.ts
/** A command is run twice after this time on the machine's steady clock, so every call of a rare one is. Replicated. */
export const MACHINE_RERUN_INTERVAL_MS = 10_000;

// client/effect-queues.ts
/** A queue deletes failed jobs when space is short, so an effect does not give up. The timeout frees a hung handler's slot. */
export const EFFECT_POLICY_DEFAULT: Readonly<Record<"maxAttempts" | "attemptTimeoutMs", number>> = {
  maxAttempts: Number.MAX_SAFE_INTEGER,
  attemptTimeoutMs: 300_000,
};

// client/log-poller.ts
/** While others write, a process that waits for nothing fetches their entries this often. Its eventual queries lag by as much. */
export const MACHINE_PAGE_INTERVAL_MS = 10;

// client/machine-log.ts
/** A process that sends commands compares its clock with the cluster's this often. */
export const MACHINE_TIME_REFRESH_MS = 10_000;

// client/machine-waits.ts
/** The precision of timeouts. One timer serves all calls of a handle. */
export const MACHINE_SWEEP_INTERVAL_MS = 50;

// client/shared-handle.ts
/** The calls that share a subscription. Their replies, which escapes can double, must fit in CHANNEL_BACKLOG_BYTES_MAX. */
export const MACHINE_SHARED_CALLS_MAX = 8;

// client/process-turn.ts
/** How much later than the next older process one fires a timer, or queues an effect. It covers a commit under load. */
export const MACHINE_TURN_MS = 250;

// node/log-lookups.ts
/** Minimum interval between two scans for long polls whose time is up. */
export const MACHINE_POLL_SCAN_INTERVAL_MS = 250;
