/** Public types for durable job queues. docs/queues.md is the guide. */
import type { BackgroundOptions, BackgroundWork } from "../../client/background-work.ts";
import type { StoredError } from "../../client/stored-error.ts";
import type { CallOptions } from "../../client/kv.ts";
import type { HoldOptions } from "../locks/api.ts";
import type { AddResult, Comparison, JobOp, Op } from "../../client/transaction.ts";
import type { Page, PageOptions } from "../../client/common-types.ts";
import type { Recurrence, RecurrenceOptions } from "../../client/recurrence.ts";
import type { DocumentSchema } from "../../client/schema.ts";

/** The delay before retry number n is `delayMs * factor ** (n - 1)`, at most `maxDelayMs`, minus jitter. */
export interface Backoff {
  /** Defaults to 1,000. */
  readonly delayMs?: number | undefined;
  /** Defaults to 2. Use 1 for a fixed delay. */
  readonly factor?: number | undefined;
  /** Defaults to one hour, or to `delayMs` if that is longer. */
  readonly maxDelayMs?: number | undefined;
  /** Each delay is shortened by a random fraction of at most this value, from 0 to 1. Defaults to 0.25. */
  readonly jitter?: number | undefined;
}

/** How a job is run. These options are stored with the job. */
export interface JobPolicy {
  /** Lower numbers run first. An integer from -8,000,000 to 8,000,000; defaults to 0. */
  readonly priority?: number | undefined;
  /** How many times the handler may throw or time out before the job fails. Defaults to 3. */
  readonly maxAttempts?: number | undefined;
  /** The delay before each retry of a failed attempt. By default it starts at about a second, and doubles up to an hour. */
  readonly backoff?: Backoff | undefined;
  /** After this long, the attempt's signal aborts with TIMEOUT and the attempt fails. Unlimited by default. */
  readonly attemptTimeoutMs?: number | undefined;
  /**
   * Maximum number of times that the job is requeued after its worker dies, beyond which it fails. Defaults to 3. After
   * the second time, and before the last, it runs alone, so that it cannot take other jobs with it.
   */
  readonly maxStalls?: number | undefined;
}

export interface AddOptions extends JobPolicy {
  /**
   * The kind of job, such as "welcome", by which handlers, operators and metrics tell a queue's jobs apart. It need not be
   * unique. At most 240 bytes as a JSON string.
   */
  readonly name?: string | undefined;
  /**
   * Up to 256 characters; defaults to a unique ID. Adding a job is a no-op while one with the same
   * ID exists, including a completed or failed job that is still retained. A canceled one is replaced.
   */
  readonly id?: string | undefined;
  /** The job does not start until this long after it is added, by the cluster's clock. Defaults to 0. */
  readonly delayMs?: number | undefined;
  /**
   * Up to 256 characters, such as a tenant's ID. A free slot goes to the group with the fewest running jobs, and no group can
   * fill the backlog. A group's jobs start in the order in which they became due, and the `priority` of its first job decides its
   * turn.
   */
  readonly group?: string | undefined;
  /**
   * Ignores the add while an unfinished job that is not canceled has this key. A job can have one of `unique`, `throttle` and
   * `debounce`. Their keys have up to 256 characters, and are separate from each other and from IDs. Each group has its own.
   */
  readonly unique?: { readonly key: string } | undefined;
  /** Ignores the add if a job with this key was added within the last `windowMs`. */
  readonly throttle?: { readonly key: string; readonly windowMs: number } | undefined;
  /**
   * Runs the newest payload once no job with this key has been added for `delayMs`, or `maxWaitMs` after the first one was.
   * `maxWaitMs` defaults to ten times `delayMs`, and may be Infinity. An add replaces a job that is backing off or snoozed.
   * During a run it leaves one successor, which starts afterward. If that run would be repeated, its job is canceled instead. It
   * cannot be combined with `id` or `delayMs`.
   */
  readonly debounce?: { readonly key: string; readonly delayMs: number; readonly maxWaitMs?: number | undefined } | undefined;
}

/** A job that starts only once its children have ended. Until then it counts as delayed, and its `delayMs` has not begun. */
export interface FlowJob<Data = unknown> extends Omit<AddOptions, "unique" | "throttle" | "debounce"> {
  readonly data: Data;
  readonly children?: readonly FlowChild[] | undefined;
}

/** Its `id` defaults to that of its parent, a dot and its position. */
export interface FlowChild extends FlowJob {
  /** Another queue of the same client. Defaults to the parent's. */
  readonly queue?: Pick<Queue, "name" | "prefix"> | undefined;
  /**
   * What happens if it fails for good or is canceled. By default its parent fails without running, as it does if an unfinished
   * child is removed. To recover, retry the child, and then the parent.
   */
  readonly ifFailed?: "failParent" | "ignore" | undefined;
}

export interface JobChild {
  /** The name of its queue. */
  readonly queue: string;
  readonly id: string;
  /** "ignored" is a failure that its parent tolerates. */
  readonly state: "pending" | "completed" | "ignored" | "failed";
  /** Copies that last as long as the parent, however the child is retained. */
  readonly result: unknown;
  readonly error: StoredError | undefined;
}

/** At most `max` jobs start in any `windowMs`. */
export interface JobRateLimit {
  readonly max: number;
  readonly windowMs: number;
}

/** The limits of one group, across all workers. One that is omitted is the queue's `groupConcurrency` or `groupRateLimit`. */
export interface GroupSettings {
  /** At 1, the group is strictly FIFO: a job that is waiting for a retry or is snoozed holds back the later ones. */
  readonly concurrency?: number | undefined;
  readonly rateLimit?: JobRateLimit | undefined;
}

/** A finished job is removed when it exceeds either limit. Both may be Infinity. */
export interface Retention {
  readonly maxCount?: number | undefined;
  readonly maxAgeMs?: number | undefined;
}

/** The limits that are stored with a queue, and hold across the cluster. Infinity removes a limit. */
export interface QueueSettings {
  /** Maximum number of active jobs across all workers. Unlimited by default. */
  readonly globalConcurrency?: number | undefined;
  /** At most `max` jobs are claimed in any `windowMs`, across all workers. Unlimited by default. */
  readonly rateLimit?: JobRateLimit | undefined;
  /** The limits of each group that has none of its own. See GroupSettings. Both are unlimited by default. */
  readonly groupConcurrency?: number | undefined;
  readonly groupRateLimit?: JobRateLimit | undefined;
  /** Maximum number of waiting and delayed jobs, of which one group gets three quarters. Defaults to 1,000,000. */
  readonly maxBacklog?: number | undefined;
  /** Defaults to 1,000 jobs and one day. */
  readonly keepCompleted?: Retention | undefined;
  /** Defaults to 10,000 jobs and seven days. Canceled jobs are retained in the same way, and counted separately. */
  readonly keepFailed?: Retention | undefined;
}

/**
 * The settings that are given here are stored when this object first adds a job or starts a worker. Those that are
 * omitted keep their stored values.
 */
export interface QueueOptions<In = unknown, Out = In> extends QueueSettings {
  /**
   * A Standard Schema that validates each payload when it is added and before it runs. A worker whose schema rejects a
   * job leaves it to the others, which may be newer. The job fails if none has accepted it after about an hour.
   */
  readonly schema?: DocumentSchema<In, Out> | undefined;
  /** Defaults for the jobs that this object adds. */
  readonly defaults?: JobPolicy | undefined;
}

export type JobState = "waiting" | "delayed" | "active" | "completed" | "failed" | "canceled";

export interface JobError extends StoredError {
  /** Kept only for the latest error. */
  readonly stack?: string | undefined;
  /** The `owner` of the worker that ran the attempt, which is a replica's host name and process ID. */
  readonly worker?: string | undefined;
  /** When the run started, and when it failed. */
  readonly startedAt: Date;
  readonly failedAt: Date;
}

/** What a handler receives. */
export interface QueueJob<Data = unknown> {
  readonly id: string;
  /** The `name` with which it was added, or that of its schedule. */
  readonly name?: string | undefined;
  readonly data: Data;
  readonly priority: number;
  readonly addedAt: Date;
  /** The number of this attempt, from 1 to `maxAttempts`. A run that was interrupted does not count. */
  readonly attempt: number;
  readonly maxAttempts: number;
  readonly group: string | undefined;
  /** The last progress that an earlier run has stored, which serves as a checkpoint. */
  readonly progress: unknown;
  /** The time of the occurrence, if a schedule has added the job. */
  readonly scheduledAt: Date | undefined;
}

/** What snooze() returns, so that a handler with a typed result can return it. */
export interface Snoozed {
  readonly snoozedForMs: number;
}

/** Safe to destructure. */
export interface QueueJobContext {
  /**
   * Aborts when this attempt no longer owns the job: with LOST if the worker lost it, with ABORTED if it is canceled, with
   * TIMEOUT after `attemptTimeoutMs`, and with CLOSED if a closing worker stops waiting. From then on,
   * the handler's result and writes are discarded.
   */
  readonly signal: AbortSignal;
  /** The fencing token: higher than that of every earlier claim of any job, also after a restore. It is not a revision. */
  readonly token: number;
  /** Throws the reason if the job is no longer owned. Call it after synchronous work, which delays `signal`. */
  throwIfLost(): void;
  /**
   * Adds writes to the transaction that completes the job, so that they are applied exactly once.
   * Nothing is sent until the handler returns. If a comparison does not hold at that point, or the
   * transaction is rejected, the attempt fails.
   *
   * @example
   * stage({ success: [{ increment: "stats/sent" }, receipts.addOp({ order })] });
   */
  stage(writes: { readonly compare?: readonly Comparison[]; readonly success?: readonly Op[] }): void;
  /** If this attempt fails, the job fails without using its remaining attempts. */
  disableRetries(): void;
  /**
   * Stores JSON of at most 64 KiB as the job's progress, or throws INVALID_VALUE. Calls are coalesced, and need not be awaited.
   * The promise resolves once this value or a later one is durable, and rejects if the attempt no longer owns the job.
   * It rejects with NO_SPACE once a full queue has also used up its reserve for progress.
   */
  setProgress(progress: unknown): Promise<void>;
  /**
   * When the handler returns, the job runs again after `delayMs` instead of completing. That uses no attempt. The
   * handler's result and staged writes are discarded.
   *
   * @example
   * receipts.work(async (job, { snooze }) => ((await fetch(String(job.data))).status === 429 ? snooze(60_000) : "sent"));
   */
  snooze(delayMs: number): Snoozed;
}

/**
 * The return value is stored as the job's result. If it exceeds 1 MiB, or JSON would change it (see Queue), the job fails with
 * INVALID_VALUE, and is not retried.
 */
export type QueueHandler<Data = unknown, Result = unknown> = (
  job: QueueJob<Data>,
  context: QueueJobContext,
) => Result | Snoozed | PromiseLike<Result | Snoozed>;

/** `leaseTtlMs` is how long the jobs of a dead worker wait before they are requeued. */
export interface WorkOptions<Data = unknown> extends Pick<HoldOptions, "leaseTtlMs" | "maxAppLagMs">, BackgroundOptions {
  /**
   * Tells apart the workers of one queue in one client. A worker replaces those with the same `id` that were started in an
   * earlier tick, as a hot reload requires.
   */
  readonly id?: string | undefined;
  /** Maximum number of jobs that this worker runs at once. Defaults to 1. */
  readonly concurrency?: number | undefined;
  /**
   * Called once a failed attempt of this worker is durable: the handler threw or timed out, or its staged writes failed. It is
   * also called, with LOST, when this worker fails a job that has exceeded `maxStalls`. `onError` receives these errors too, and
   * whatever this function throws. A job whose payload is invalid goes only to `onError`.
   *
   * It runs at most once, so a crash or an outage can skip it. close() waits for it, and the worker claims fewer jobs while
   * more than `concurrency` calls are pending.
   *
   * @example
   * receipts.work({ onFailed: (job, error, { willRetry }) => willRetry || console.error(job.data, error) }, () => {});
   */
  readonly onFailed?: ((job: QueueJob<Data>, error: unknown, outcome: { readonly willRetry: boolean }) => unknown) | undefined;
}

/** Totals since the worker started. */
export interface WorkerStats {
  readonly completed: number;
  /** Failed attempts that will be retried. */
  readonly retried: number;
  readonly failed: number;
  readonly canceled: number;
  /** Jobs of dead workers that this worker has taken over. */
  readonly stalled: number;
  /** The number of claim requests, and how many of them returned no job. */
  readonly claims: number;
  readonly wastedClaims: number;
}

/** A job that outlasts the grace period of close() is requeued without using an attempt. */
export interface QueueWorker extends BackgroundWork {
  /** The number of jobs that the worker is running. */
  readonly active: number;
  readonly stats: WorkerStats;
  readonly concurrency: number;
  /** Takes effect at once. Running jobs are not interrupted. Throws INVALID_ARGUMENT. */
  setConcurrency(concurrency: number): void;
}

/** A stored job. */
export interface JobInfo<Result = unknown> {
  readonly id: string;
  /** The `name` with which it was added, or that of its schedule. */
  readonly name?: string | undefined;
  readonly state: JobState;
  /** The stored payload, not validated. */
  readonly data: unknown;
  readonly priority: number;
  readonly addedAt: Date;
  /** Set while the job is delayed. */
  readonly dueAt: Date | undefined;
  /** When its latest run started. */
  readonly startedAt: Date | undefined;
  readonly finishedAt: Date | undefined;
  /** The duration of the run that finished it. */
  readonly durationMs: number | undefined;
  readonly group: string | undefined;
  /** Its `unique`, `throttle` or `debounce` key. */
  readonly key: string | undefined;
  /** Whether it has been canceled, and is still active until its handler ends. */
  readonly isCanceling: boolean;
  /** Set if it is part of a flow. A job that waits for its children is delayed, and has no `dueAt`. */
  readonly parent?: Pick<JobChild, "queue" | "id"> | undefined;
  readonly hasChildren?: true | undefined;
  /** Set if it is delayed by other jobs: by its children, or by the running job that has its deduplication key. */
  readonly waitsFor?: "children" | "predecessor" | undefined;
  readonly progress: unknown;
  readonly maxAttempts: number;
  /** The number of attempts that have ended. */
  readonly attemptsMade: number;
  /** How many times a worker died while running the job. */
  readonly stalls: number;
  /** The last five errors, oldest first. */
  readonly errors: readonly JobError[];
  readonly result: Result | undefined;
}

/** The number of jobs in each state, and of live workers. */
export interface QueueCounts extends Readonly<Record<JobState, number>> {
  readonly workers: number;
  readonly isPaused: boolean;
  /** When the oldest waiting job became due. Absent if none is waiting. */
  readonly oldestWaitingAt?: Date;
}

export interface GroupInfo {
  readonly name: string;
  /** Without its delayed jobs. */
  readonly waiting: number;
  /** The jobs that count toward `concurrency`. */
  readonly running: number;
  /** The limits in effect. */
  readonly concurrency: number;
  readonly rateLimit: JobRateLimit;
  readonly isPaused: boolean;
  /** Undefined unless a pause ends by itself. */
  readonly resumesAt: Date | undefined;
}

export interface WorkerInfo {
  /** The ID of its lease. */
  readonly id: string;
  /** By default, its host name and process ID. */
  readonly owner: string;
  readonly concurrency: number | undefined;
  readonly active: number;
  readonly startedAt: Date;
  /** A dead worker is listed until its jobs have been requeued. */
  readonly state: "running" | "closing" | "dead";
}

/** Its jobs have this policy and group, and are named after it. */
export interface JobScheduleOptions extends RecurrenceOptions, JobPolicy, Pick<AddOptions, "group">, CallOptions {}

/** The arguments of upsertSchedule(), for declareSchedules(). */
export interface DeclaredSchedule<Data = unknown> extends Omit<JobScheduleOptions, keyof CallOptions> {
  readonly name: string;
  readonly when: Recurrence;
  readonly data: Data;
}

export interface JobScheduleInfo {
  readonly name: string;
  readonly when: Recurrence;
  readonly timeZone: string | undefined;
  readonly ifMissed: "latest" | "skip" | "all";
  readonly ifOverlapping: "skip" | "allow";
  readonly data: unknown;
  readonly group: string | undefined;
  readonly isPaused: boolean;
  /** Undefined while it is paused. */
  readonly nextAt: Date | undefined;
  readonly lastJobId: string | undefined;
  /** How many times it has skipped one or more occurrences, and why it last did. "full" means that the queue was. */
  readonly skipped: number;
  readonly lastSkipReason: "missed" | "overlap" | "full" | undefined;
}

/** The runs and the backlog of about the last hour, as the member that responds has seen them since it started. */
export interface QueueActivity {
  readonly intervalMs: number;
  /** Oldest first. Intervals without a run are omitted. */
  readonly intervals: readonly {
    readonly startedAt: Date;
    /** The number of runs that started, and how long they had waited in total. */
    readonly started: number;
    readonly waitedMs: number;
    readonly completed: number;
    /** Includes the attempts that are retried. */
    readonly failed: number;
  }[];
  /** Samples of getCounts(), oldest first. Each holds until the next, and the last is the current one. */
  readonly backlog: readonly (QueueCounts & { readonly sampledAt: Date })[];
}

/** `timeoutMs` applies to each batch of jobs. */
export interface BulkOptions<Result = unknown> extends CallOptions {
  /** Selects jobs. By default, all are selected. */
  readonly where?: ((job: JobInfo<Result>) => boolean | PromiseLike<boolean>) | undefined;
}

export interface ListJobsOptions extends PageOptions {
  /** Defaults to all states, in the order waiting, delayed, active, completed, failed, canceled. */
  readonly state?: JobState | undefined;
  /** "newest" reverses the order within each state. Defaults to "oldest". */
  readonly order?: "oldest" | "newest" | undefined;
}

export interface JobPage<Result = unknown> extends Page {
  readonly jobs: readonly JobInfo<Result>[];
}

/**
 * A durable job queue. Payloads are stored as JSON, at most 1 MiB each. A Date becomes its ISO string, as any object becomes what
 * its toJSON() returns, and an instance of a class becomes its own properties. What JSON would lose is INVALID_VALUE: a Set, Map,
 * Error, Buffer, function or promise, NaN, Infinity, and undefined in an array.
 *
 * @example
 * const mail = client.queue("mail", { schema: z.object({ to: z.email() }) });
 * await mail.add({ to: "ann@example.com" }, { maxAttempts: 5 });
 * mail.work({ concurrency: 10 }, (job, { signal }) => send(job.data, signal));
 */
export interface Queue<In = unknown, Result = unknown, Out = In> {
  readonly name: string;
  /** The key prefix that stands for the queue in permissions and limits. A user needs to read and write nothing else. */
  readonly prefix: string;
  /**
   * Resolves once the job is durable. Rejects with INVALID_VALUE if the payload is invalid, and with
   * OVERLOADED if the backlog is full. After an error with `mayHaveApplied`, a retry is idempotent
   * only if the job has an `id`. `signal` and `timeoutMs` apply to this call, not to the job.
   */
  add(data: In, options?: AddOptions & CallOptions): Promise<AddResult>;
  /** Validates up to 100,000 jobs, then adds them in order. It is not atomic: after an error, some may have been added. */
  addBulk(jobs: readonly (AddOptions & { readonly data: In })[], options?: CallOptions): Promise<readonly AddResult[]>;
  /**
   * Returns an operation that adds the job as part of a transaction. Its result is an AddResult. If the backlog is full,
   * the whole transaction rejects with OVERLOADED. The schema must be synchronous.
   */
  addOp(data: In, options?: AddOptions): JobOp;
  /**
   * Adds a job and its descendants atomically, and resolves with its ID. A flow has at most 10,000 jobs, and must fit into one
   * request. With an `id`, a retry is idempotent for as long as its jobs are retained. Rejects like add(), and with REJECTED if a
   * child's ID belongs to another flow. It requires read and write permission on all of its queues.
   *
   * @experimental
   * @example
   * await receipts.addFlow({ data: { order }, children: [{ name: "render", data: { order } }] });
   */
  addFlow(flow: FlowJob<In>, options?: CallOptions): Promise<{ readonly id: string }>;
  /**
   * Returns all children of a job, by state. Rejects with NO_SPACE if the store was too full to keep a child's result.
   *
   * @experimental
   */
  listChildren(id: string, options?: CallOptions): Promise<readonly JobChild[]>;
  /** Starts a worker. Throws INVALID_ARGUMENT or CLOSED; later errors go to `onError`. */
  work(handler: QueueHandler<Out, Result>): QueueWorker;
  work(options: WorkOptions<Out> | undefined, handler: QueueHandler<Out, Result>): QueueWorker;

  get(id: string, options?: CallOptions): Promise<JobInfo<Result> | undefined>;
  /**
   * Resolves with the job's result. Rejects with REJECTED if the job fails or is canceled, and with NOT_FOUND if it
   * does not exist or is removed. Waits indefinitely unless `timeoutMs` is set.
   */
  waitForResult(id: string, options?: CallOptions): Promise<Result>;
  /**
   * Yields the job now and whenever it changes, such as with its progress, and ends after it has finished. A slow consumer
   * skips to the latest state. Throws NOT_FOUND if the job does not exist or is removed.
   *
   * @example
   * for await (const { state, progress } of receipts.watchJob(order)) console.log(state, progress);
   */
  watchJob(id: string, options?: Pick<CallOptions, "signal">): AsyncIterable<JobInfo<Result>>;
  getCounts(options?: CallOptions): Promise<QueueCounts>;
  /**
   * Returns one page. Within a state, unfinished jobs are in the order in which they run, and finished ones oldest first.
   * A job that changes state between pages may be missed or listed twice. `limit` is at most 1,000, and defaults to 100.
   * A page of large jobs may be shorter.
   */
  list(options?: ListJobsOptions): Promise<JobPage<Result>>;
  /**
   * Cancels an unfinished job, or resolves with false. If it is active, its handler's signal aborts, and it is canceled once
   * the handler ends, whatever that returns. Its staged writes are discarded.
   *
   * A new job can use its ID or key at once and, unless it is debounced, may run beside the canceled handler.
   */
  cancel(id: string, options?: CallOptions): Promise<boolean>;
  /** Makes a delayed job due now, or resolves with false. A debounced job still waits for its predecessor. */
  promote(id: string, options?: CallOptions): Promise<boolean>;
  /**
   * Requeues a failed or canceled job at the back, with all of its attempts, or resolves with false. Rejects with REJECTED if a
   * newer job has taken its `unique` or `debounce` key. `data` replaces its payload and discards its progress. It is
   * validated as by add().
   *
   * @example
   * await receipts.retry(order, { data: { order } });
   */
  retry(id: string, options?: CallOptions & { readonly data?: In | undefined }): Promise<boolean>;
  /** Retries the failed jobs, oldest first, and resolves with their number. It is not atomic. */
  retryAll(options?: BulkOptions<Result> & { readonly state?: "failed" | "canceled" | undefined }): Promise<number>;
  /** Removes the jobs in this state, and resolves with their number. It is not atomic, and skips a job that leaves the state. */
  removeAll(options: BulkOptions<Result> & { readonly state: Exclude<JobState, "active"> }): Promise<number>;
  /** Resolves with false if the job does not exist, or is not in the given `state`. Rejects with REJECTED if it is active. */
  remove(id: string, options?: CallOptions & { readonly state?: Exclude<JobState, "active"> | undefined }): Promise<boolean>;
  /** No job is claimed anywhere until resume(). Active jobs continue, and jobs can still be added. */
  pause(options?: CallOptions): Promise<void>;
  resume(options?: CallOptions): Promise<void>;
  /** Changes the given settings for all clients, and keeps the others. */
  configure(settings: QueueSettings, options?: CallOptions): Promise<void>;
  /** Returns the stored settings, or their defaults. */
  getSettings(options?: CallOptions): Promise<QueueSettings>;
  /**
   * Removes all jobs, groups, schedules and settings. Rejects with REJECTED while the queue has a worker. It is not atomic, and
   * `timeoutMs` applies to each batch of jobs.
   */
  destroy(options?: CallOptions): Promise<void>;
  /** Returns a page of workers. */
  listWorkers(options?: PageOptions): Promise<Page & { readonly workers: readonly WorkerInfo[] }>;
  /** @experimental */
  getActivity(options?: CallOptions): Promise<QueueActivity>;

  /** Replaces a group's own limits. `{}` removes them. */
  configureGroup(group: string, settings: GroupSettings, options?: CallOptions): Promise<void>;
  /** None of the group's jobs starts for `forMs`, or by default until resumeGroup(). It never shortens an earlier pause. */
  pauseGroup(group: string, options?: CallOptions & { readonly forMs?: number | undefined }): Promise<void>;
  resumeGroup(group: string, options?: CallOptions): Promise<void>;
  /**
   * Returns a page of groups, by name. A group is stored only while it has due jobs, limits of its own, a pause or a rate window.
   */
  listGroups(options?: PageOptions): Promise<Page & { readonly groups: readonly GroupInfo[] }>;

  /**
   * Stores a schedule, with which the cluster adds a job per occurrence, with the ID `name@time`. Resolves with false if an
   * identical one exists, so every replica may call it at startup. A change takes effect at once, and keeps the next occurrence
   * unless it changes the times. `data` is limited to 64 KiB. By default, an occurrence is skipped while the previous job is
   * unfinished, so jobs do not pile up without a worker. Skips are logged and counted. A `data` that consists of options, such as
   * `{ timeZone }`, is rejected as a mistake unless `options` is given.
   *
   * @example
   * await receipts.upsertSchedule(user, "0 9 * * 1", { user }, { timeZone: "Europe/Berlin" });
   */
  upsertSchedule(name: string, when: Recurrence, data: In, options?: JobScheduleOptions): Promise<boolean>;
  /**
   * Stores the schedules of this release, up to 256, and removes those that were declared earlier and that no running replica
   * declares any more. Call it once per queue at startup. The declaration lasts until it or its client closes, and the schedules
   * outlast it. Where replicas disagree about one, the newest wins. Other schedules, from upsertSchedule(), are left alone.
   * It requires read and write permission. Errors after it has resolved go to `onError`.
   *
   * It removes no paused schedule, and none at all while no replica is running.
   *
   * @experimental
   * @example
   * await receipts.declareSchedules([{ name: "nightly", when: "0 3 * * *", data: { user } }]);
   */
  declareSchedules(schedules: readonly DeclaredSchedule<In>[], options?: BackgroundOptions): Promise<BackgroundWork>;
  /** Drops the schedule's occurrences until resumeSchedule(), even if it is upserted meanwhile. Both reject with NOT_FOUND. */
  pauseSchedule(name: string, options?: CallOptions): Promise<void>;
  resumeSchedule(name: string, options?: CallOptions): Promise<void>;
  /** Adds the schedule's job now, even if it is paused or its last job is unfinished. Rejects with NOT_FOUND, or like add(). */
  runSchedule(name: string, options?: CallOptions): Promise<{ readonly id: string }>;
  /** Resolves with false if it does not exist. Its jobs remain. A replica that declares it stores it again. */
  removeSchedule(name: string, options?: CallOptions): Promise<boolean>;
  getSchedule(name: string, options?: CallOptions): Promise<JobScheduleInfo | undefined>;
  /** Returns a page of schedules, by name. */
  listSchedules(options?: PageOptions): Promise<Page & { readonly schedules: readonly JobScheduleInfo[] }>;
}

export interface QueueInfo extends QueueCounts {
  readonly name: string;
  /** The prefix of its keys, including the namespace. */
  readonly prefix: string;
  /** The namespace that it lives in, or "". */
  readonly namespace: string;
  /** How many times its schedules have skipped occurrences. Absent if it has no schedules. */
  readonly skips?: number;
  /** How many finished jobs it has deleted for lack of space, although it should have kept them. Absent if none. */
  readonly evictions?: { readonly completed: number; readonly failed: number };
}
