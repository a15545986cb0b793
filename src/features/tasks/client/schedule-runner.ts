/**
 * Runs a schedule on the replica that holds its lock: claims due occurrences, starts or reports
 * each, then confirms them. If the replica dies between claim and confirmation, it is unknown
 * whether the run started, so the next replica reports the occurrence instead of running it.
 */
import { EngineError } from "../../../errors.ts";
import { dateOf, type Clock } from "../../../host/time/clock.ts";
import type { ScheduleContext, ScheduleOptions, SkippedRun } from "../api.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { closedError, invokeCallback } from "../../../client/scope/feature-errors.ts";
import type { Supervisor } from "../../../client/supervision/supervisor.ts";
import { traceRun } from "./exclusive-task.ts";
import type { TaskTenure } from "./task-tenure.ts";
import { ScheduleRecord, type ScheduleOrigin } from "./schedule-record.ts";
import {
  lastOccurrenceIn,
  occurrenceToRun,
  type MisfirePolicy,
  parseTimetableOrEmpty,
  type NextOccurrence,
  type Timetable,
} from "../../../host/time/timetable.ts";
import { pollWallClock } from "./wall-clock-poller.ts";
import { RESTART_DELAY_MS } from "../../../client/limits.ts";
import { runRequestKey } from "./task-keys.ts";
import { SCHEDULE_CLOCK_POLL_MS } from "../limits.ts";

/**
 * Skipped occurrences beyond this count are reported as one span, so that a long outage does not
 * block the thread.
 */
const SCHEDULE_SKIP_REPORTS_MAX = 3_000;
/**
 * A schedule reports an error if its last occurrence is further than this ahead of the local clock,
 * which means that a clock is or was wrong.
 */
const SCHEDULE_CLOCK_SKEW_MS_MAX = 60_000;

export interface SchedulePlan extends ScheduleOrigin, MisfirePolicy {
  readonly nextOccurrence: NextOccurrence;
  readonly maxRuns: number;
  readonly onSkipped: ScheduleOptions["onSkipped"];
  readonly work: (context: ScheduleContext) => unknown;
}

export class ScheduleRunner {
  readonly #tenure: TaskTenure;
  readonly #task: Supervisor;
  readonly #clock: Clock;
  readonly #plan: SchedulePlan;
  readonly #record: ScheduleRecord;
  /** Wall-clock time at which the latest run started. */
  #lastRunStartedAt = 0;
  #hasReportedStall = false;

  constructor(tenure: TaskTenure, task: Supervisor, plan: SchedulePlan) {
    const { scope } = task;
    this.#task = task;
    this.#tenure = tenure;
    this.#clock = scope.host.clock;
    this.#plan = plan;
    this.#record = new ScheduleRecord(tenure, scope.host, plan);
  }

  /** Resolves when this replica loses or yields the lock. Its runs may still be in progress. */
  async run(hasStoodBy: boolean): Promise<void> {
    const serving = new Cancellation();
    serving.cancelWith(this.#tenure.cancellation);
    try {
      await this.#record.open(hasStoodBy);
      if (this.#task.scope.host.isEtcd !== true) this.#awaitRunRequest(serving);
      while (!this.#tenure.hasEnded()) {
        const { marks, otherTimetable, isRestored } = this.#record;
        if (otherTimetable !== undefined) await this.#replaceTimetable(otherTimetable);
        else if (marks.confirmed < marks.claimed || isRestored) await this.#reportUnconfirmed();
        else {
          const first = this.#plan.nextOccurrence(marks.claimed);
          let now = this.#clock.wallNow();
          for (; now < first && !this.#tenure.hasEnded(); now = this.#clock.wallNow()) await this.#sleepToward(first, now);
          await this.#runNextOccurrence(marks.claimed, first, now);
        }
      }
    } catch (error) {
      if (!this.#tenure.hasEnded()) throw error;
    } finally {
      serving.cancel(() => closedError("schedule"));
    }
  }

  /** Serves the next run that an operator requests, and then waits for another one. */
  #awaitRunRequest(serving: Cancellation): void {
    const { internalCalls, namespace } = this.#task.scope;
    const until = new Cancellation();
    until.cancelWith(serving);
    internalCalls.observeKey(namespace + runRequestKey(this.#task.name), {
      until,
      onState: ({ kv }) => void (kv !== undefined && this.#onObserved(serving, until, true)),
      onError: () => void this.#onObserved(serving, until, false),
    });
  }

  /** Never rejects. Whatever also keeps the schedule from running is reported by its own loop. */
  async #onObserved(serving: Cancellation, observing: Cancellation, isRequested: boolean): Promise<void> {
    observing.cancel(() => closedError("observer"));
    const pause = (): Promise<void> => serving.sleep(this.#clock, RESTART_DELAY_MS);
    await (isRequested ? this.#serveRunRequest(serving).catch(pause) : pause());
    if (!serving.isCancelled()) this.#awaitRunRequest(serving);
  }

  /** Deleting a request claims it, so it runs at most once. */
  async #serveRunRequest(serving: Cancellation): Promise<void> {
    const key = runRequestKey(this.#task.name);
    if (this.#tenure.hasEnded()) return;
    const { succeeded } = await this.#tenure.holder.txn({ compare: [{ key, exists: true }], success: [{ delete: key }] });
    if (!succeeded || this.#tenure.hasEnded() || serving.isCancelled()) return;
    const now = Math.floor(this.#clock.wallNow());
    if (this.#isAtRunLimit()) this.#record.runLog.skip(now, "overlap", true);
    else await this.#start(now, true);
    this.#record.runLog.flush();
  }

  /**
   * This replica's timetable takes effect now. Running one of its past occurrences would repeat
   * work that the old timetable did at a different time, unless both timetables share that
   * occurrence.
   */
  async #replaceTimetable(old: Timetable): Promise<void> {
    const { nextOccurrence, since } = this.#plan;
    const { claimed, confirmed } = this.#record.marks;
    const nextOldOccurrence = parseTimetableOrEmpty(old);
    const now = Math.max(claimed, Math.floor(this.#clock.wallNow()));
    const latest = nextOccurrence(claimed) <= now ? lastOccurrenceIn(nextOccurrence, claimed, now) : undefined;
    const start = latest !== undefined && nextOldOccurrence(latest - 1) === latest ? latest - 1 : now;
    this.#skipAll({ after: confirmed, until: claimed }, "unconfirmed", nextOldOccurrence);
    this.#skipAll({ after: claimed, until: start }, "missed", (after) =>
      Math.min(nextOldOccurrence(after), nextOccurrence(Math.max(after, since))),
    );
    await this.#record.write({ claimed: start, confirmed: start });
  }

  async #reportUnconfirmed(): Promise<void> {
    const { claimed, confirmed } = this.#record.marks;
    this.#skipAll({ after: confirmed, until: claimed }, "unconfirmed");
    await this.#record.write({ claimed, confirmed: claimed });
  }

  /** `first` is the occurrence after `claimed`. It is due at `now`, unless the tenure has ended. */
  async #runNextOccurrence(claimed: number, first: number, now: number): Promise<void> {
    const { nextOccurrence, runsAllMissed, misfireGraceMs } = this.#plan;
    this.#hasReportedStall = false;
    // A missed occurrence waits for the preceding run. Only one that falls due during a run is an
    // overlap.
    if (runsAllMissed && first <= this.#lastRunStartedAt && this.#isAtRunLimit())
      await this.#tenure.cancellation.race(Promise.race(this.#tenure.runs));
    if (this.#tenure.hasEnded()) return;
    // A single claim skips all occurrences that can no longer run.
    const last = occurrenceToRun(nextOccurrence, claimed, now, this.#plan);
    if (!(await this.#record.write({ claimed: last, confirmed: claimed }))) return;
    if (this.#record.isPaused) return void (await this.#record.write({ claimed: last, confirmed: last }));
    this.#skipAll({ after: claimed, until: last - 1 }, "missed");
    if (this.#clock.wallNow() - last > misfireGraceMs || this.#tenure.holder.isLost()) this.#skip(last, "missed");
    else if (this.#isAtRunLimit()) this.#skip(last, "overlap");
    else if (this.#tenure.hasEnded()) return await this.#releaseClaim(last - 1);
    else await this.#start(last);
    await this.#record.write({ claimed: last, confirmed: last });
  }

  /** Leaves an occurrence to the next replica, because the task was closed while the claim was in flight. */
  async #releaseClaim(before: number): Promise<void> {
    await this.#record.write({ claimed: before, confirmed: before });
  }

  #isAtRunLimit(): boolean {
    return this.#tenure.runs.length >= this.#plan.maxRuns;
  }

  /** Resolves once the function has been invoked. */
  #start(occurrence: number, isManual = false): Promise<void> {
    const { work } = this.#plan;
    this.#lastRunStartedAt = this.#clock.wallNow();
    const onEnd = this.#record.runLog.start(occurrence, isManual);
    return new Promise((resolve, reject) => {
      const run = this.#tenure.run((context) => {
        resolve();
        return traceRun(this.#task, context, () => work({ ...context, scheduledAt: dateOf(occurrence) }));
      }, onEnd);
      run.catch(reject);
    });
  }

  #skip(occurrence: number, reason: SkippedRun["reason"], extra: Pick<SkippedRun, "lastScheduledAt"> = {}): void {
    const { onSkipped } = this.#plan;
    this.#record.runLog.skip(occurrence, reason);
    if (onSkipped === undefined) this.#task.warn(`skipped an occurrence (${reason}); if that is expected, pass onSkipped`, {});
    else invokeCallback(() => onSkipped({ scheduledAt: dateOf(occurrence), reason, ...extra }), this.#tenure.report);
  }

  #skipAll(
    { after, until }: { readonly after: number; readonly until: number },
    reason: SkippedRun["reason"],
    nextOccurrence = this.#plan.nextOccurrence,
  ): void {
    let occurrence = nextOccurrence(after);
    // Without a callback, the log gets one entry for all of them.
    if (this.#plan.onSkipped === undefined) return occurrence <= until ? this.#skip(occurrence, reason) : undefined;
    for (let count = 0; occurrence <= until && count < SCHEDULE_SKIP_REPORTS_MAX; count++) {
      this.#skip(occurrence, reason);
      occurrence = nextOccurrence(occurrence);
    }
    if (occurrence <= until)
      this.#skip(occurrence, reason, { lastScheduledAt: dateOf(lastOccurrenceIn(nextOccurrence, after, until)) });
  }

  /** Resolves once it is time to read the wall clock again. */
  #sleepToward(occurrence: number, now: number): Promise<void> {
    const { claimed } = this.#record.marks;
    if (claimed - now > SCHEDULE_CLOCK_SKEW_MS_MAX && !this.#hasReportedStall) {
      this.#hasReportedStall = true;
      const reason = `the last occurrence is ${claimed - now} ms ahead of the local clock, so a clock is or was wrong`;
      this.#tenure.report(new EngineError("REJECTED", `schedule is stalled: ${reason}`, { reason }));
    }
    const { cancellation } = this.#tenure;
    const stalledBefore = this.#hasReportedStall ? Number.NEGATIVE_INFINITY : claimed - SCHEDULE_CLOCK_SKEW_MS_MAX;
    const dueFrom = occurrence - SCHEDULE_CLOCK_POLL_MS;
    return now >= dueFrom
      ? cancellation.sleep(this.#clock, occurrence - now)
      : pollWallClock(this.#clock, cancellation, { from: stalledBefore, until: dueFrom });
  }
}
