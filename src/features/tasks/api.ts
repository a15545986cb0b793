/**
 * Types for tasks that run on one replica at a time, and for presence keys that signal a replica's
 * liveness.
 */
import type { BackgroundOptions, BackgroundWork } from "../../client/background-work.ts";
import type { CallOptions, Value } from "../../client/kv.ts";
import type { LockContext, HoldOptions, TaskRun } from "../locks/api.ts";
import type { RecurrenceOptions } from "../../client/recurrence.ts";

/**
 * `maxHoldMs` limits each run of the function. A run that exceeds it loses the lock, and its replica requeues
 * without waiting for it.
 */
export interface TaskOptions extends HoldOptions, BackgroundOptions {
  /**
   * Whether the task may move to another replica to even out the load. Moving a singleton restarts it, and
   * happens only on a replica that runs more than its share of singletons. A schedule moves between runs.
   * Defaults to true, or to false with `ifReturned: "stop"`.
   *
   * Each replica runs at most its share, rounded up, so four tasks on three replicas can end as two, two and none. A
   * lone singleton never moves, and the runs of one schedule do not take turns.
   */
  readonly rebalance?: boolean | undefined;
}

export interface SingletonOptions extends TaskOptions {
  /**
   * What happens when the function returns. With "restart" (the default), it runs again on some
   * replica. With "stop", this replica closes its task and the others continue.
   */
  readonly ifReturned?: "restart" | "stop" | undefined;
  /**
   * Delay between runs; defaults to 1,000. A replica whose runs keep failing backs off, doubling
   * its delay up to one minute.
   */
  readonly restartDelayMs?: number | undefined;
}

/** `restartDelayMs` applies after the function has thrown. `maxAppLagMs` defaults to 10,000. */
export type WhileLeaderOptions = Omit<SingletonOptions, "rebalance" | "ifReturned" | "maxHoldMs">;

/** "running" while the function runs on this replica. The lock passes on only once it has settled, even after close(). */
export type Singleton = BackgroundWork;

/** An occurrence that the schedule will not run. */
export interface SkippedRun {
  readonly scheduledAt: Date;
  /**
   * After 3,000 consecutive skips, one final report covers all occurrences from `scheduledAt`
   * through this one.
   */
  readonly lastScheduledAt?: Date;
  /**
   * Why the occurrence was skipped:
   *
   *   - "missed": no replica could start it in time.
   *   - "overlap": an earlier run was still in progress.
   *   - "unconfirmed": a replica failed right after claiming it, the schedule's keys were deleted, or the
   *     cluster was restored from a backup that was not sealed. It may already have been started or reported.
   */
  readonly reason: "missed" | "overlap" | "unconfirmed";
}

export interface ScheduleOptions extends TaskOptions, RecurrenceOptions {
  /** Called for each skipped occurrence, on the replica that owns the schedule at the time. */
  readonly onSkipped?: ((skipped: SkippedRun) => unknown) | undefined;
}

export interface ScheduleContext extends LockContext {
  /** The scheduled time of this run, which is in the past if the occurrence was missed. */
  readonly scheduledAt: Date;
}

export interface Schedule extends BackgroundWork {
  /** The next occurrence by the local clock, whichever replica will run it. Undefined after close(). */
  readonly nextAt: Date | undefined;
}

/** `signal` and `timeoutMs` apply only to the initial put. */
export interface RegisterOptions extends CallOptions, Pick<HoldOptions, "maxAppLagMs">, Pick<BackgroundOptions, "onError"> {
  /** Maximum time that the key outlives the process. Defaults to the client's `leaseTtlMs`, or 10,000. */
  readonly leaseTtlMs?: number | undefined;
}

/**
 * An ephemeral key that this process keeps alive. It is "waiting" while the lease is lost or another process owns the key.
 * close() deletes the key unless another process owns it.
 */
export interface Presence extends BackgroundWork {
  /** The key as a string. Throws INVALID_ARGUMENT if it is not valid UTF-8. */
  readonly key: string;
  /** Changes the value. While the key is absent, the value is saved for when it is restored. */
  update(value: Value, options?: CallOptions): Promise<void>;
}

export interface ScheduleInfo {
  readonly name: string;
  readonly cron?: string | undefined;
  readonly everyMs?: number | undefined;
  readonly timeZone?: string | undefined;
  /** Undefined if it is paused, has no replicas, or has no further occurrence. */
  readonly nextAt: Date | undefined;
  readonly isPaused: boolean;
  /** The replica that will run the next occurrence. */
  readonly owner: string | undefined;
  readonly replicas: number;
  readonly isRunning: boolean;
  /** The last ten, newest first, followed by `lastFailure` if it is older. */
  readonly runs: readonly TaskRun[];
  /** The last run that failed or was lost, however long ago. */
  readonly lastFailure: TaskRun | undefined;
  /** When the last successful run finished. */
  readonly lastSuccessAt: Date | undefined;
  /** The number of runs that have failed or were lost since then. */
  readonly consecutiveFailures: number;
  /** The number of runs by outcome since the schedule was created. */
  readonly totals: Readonly<Record<Exclude<TaskRun["outcome"], "running">, number>>;
}
