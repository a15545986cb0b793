/**
 * Runs a schedule on the replica that holds its lock: claims due occurrences, starts or reports
 * each, then confirms them. If the replica dies between claim and confirmation, it is unknown
 * whether the run started, so the next replica reports the occurrence instead of running it.
 */
import { EngineError } from "../../../errors.ts";
import { dateOf, type Clock } from "../../../host/clock.ts";
import type { ScheduleContext, ScheduleOptions, SkippedTick } from "../../job.ts";
import { callBack } from "../failures.ts";
import type { RecipeHost } from "../scope.ts";
import type { JobTurn } from "./job-turn.ts";
import { TickRecord, type ScheduleOrigin } from "./tick-record.ts";
import { lastTickIn, ticksOf, type NextTick, type Timetable } from "./ticks.ts";

/** Wall clock polling interval. Timers notice neither clock adjustments nor a suspend. */
const WALL_LOOK_MS = 1_000;
/**
 * Skipped occurrences beyond this count are reported as one span, so that a long outage does not
 * block the thread.
 */
const REPORTED_TICKS_MAX = 3_000;
/** Report an error if the last occurrence is further than this ahead of the local clock. */
const AHEAD_MS_MAX = 60_000;

export interface SchedulePlan extends ScheduleOrigin {
  readonly nextTick: NextTick;
  /** Whether to run every occurrence within the grace period, rather than only the latest. */
  readonly runsAllMissed: boolean;
  readonly misfireGraceMs: number;
  readonly runsMax: number;
  readonly onSkipped: ScheduleOptions["onSkipped"];
  readonly work: (context: ScheduleContext) => unknown;
}

export class ScheduleTurn {
  readonly #turn: JobTurn;
  readonly #clock: Clock;
  readonly #plan: SchedulePlan;
  readonly #record: TickRecord;
  /** Wall-clock time at which the latest run started. */
  #startedAt = 0;

  constructor(turn: JobTurn, host: RecipeHost, plan: SchedulePlan) {
    this.#turn = turn;
    this.#clock = host.clock;
    this.#plan = plan;
    this.#record = new TickRecord(turn, host, plan);
  }

  /** Resolves when this replica's tenure ends. Its runs may still be in progress. */
  async run(): Promise<void> {
    try {
      await this.#record.open();
      while (!this.#turn.isOver()) {
        const {
          marks: { claimed, confirmed },
          otherTimetable,
          isRestored,
        } = this.#record;
        if (otherTimetable !== undefined) await this.#replaceTimetable(otherTimetable);
        else if (confirmed < claimed || isRestored) await this.#reportUnconfirmed();
        else await this.#tickAfter(claimed);
      }
    } catch (error) {
      if (!this.#turn.isOver()) throw error;
    }
  }

  /**
   * This replica's timetable takes effect now. Running one of its past occurrences would repeat
   * work that the old timetable did at a different time, unless both timetables share that
   * occurrence.
   */
  async #replaceTimetable(old: Timetable): Promise<void> {
    const { nextTick, since } = this.#plan;
    const { claimed, confirmed } = this.#record.marks;
    const nextOld = ticksOrNone(old);
    const now = Math.max(claimed, Math.floor(this.#clock.wallNow()));
    const latest = nextTick(claimed) <= now ? lastTickIn(nextTick, claimed, now) : undefined;
    const start = latest !== undefined && nextOld(latest - 1) === latest ? latest - 1 : now;
    this.#skipAll({ after: confirmed, until: claimed }, "unconfirmed", nextOld);
    this.#skipAll({ after: claimed, until: start }, "missed", (after) =>
      Math.min(nextOld(after), nextTick(Math.max(after, since))),
    );
    await this.#record.write({ claimed: start, confirmed: start });
  }

  async #reportUnconfirmed(): Promise<void> {
    const { claimed, confirmed } = this.#record.marks;
    this.#skipAll({ after: confirmed, until: claimed }, "unconfirmed");
    await this.#record.write({ claimed, confirmed: claimed });
  }

  async #tickAfter(claimed: number): Promise<void> {
    const { nextTick, runsAllMissed, misfireGraceMs } = this.#plan;
    const first = nextTick(claimed);
    const now = await this.#sleepUntil(first);
    // A missed occurrence waits for the preceding run. Only one that falls due during a run is an
    // overlap.
    if (runsAllMissed && first <= this.#startedAt && this.#isFull()) await this.#turn.ending.race(Promise.race(this.#turn.runs));
    if (this.#turn.isOver()) return;
    // A single claim skips all occurrences that can no longer run.
    const until = runsAllMissed ? Math.max(first, now - misfireGraceMs) : now;
    const last = lastTickIn(nextTick, claimed, until);
    if (!(await this.#record.write({ claimed: last, confirmed: claimed }))) return;
    this.#skipAll({ after: claimed, until: last - 1 }, "missed");
    if (this.#clock.wallNow() - last > misfireGraceMs || this.#turn.holder.isLost()) this.#skip(last, "missed");
    else if (this.#isFull()) this.#skip(last, "overlap");
    else if (this.#turn.isOver()) return await this.#giveBack(last - 1);
    else await this.#start(last);
    await this.#record.write({ claimed: last, confirmed: last });
  }

  /** Leaves an occurrence to the next replica, because the job was closed while the claim was in flight. */
  async #giveBack(before: number): Promise<void> {
    await this.#record.write({ claimed: before, confirmed: before });
  }

  #isFull(): boolean {
    return this.#turn.runs.size >= this.#plan.runsMax;
  }

  /** Resolves once the function has been invoked. */
  #start(tick: number): Promise<void> {
    const { work } = this.#plan;
    this.#startedAt = this.#clock.wallNow();
    return new Promise((resolve, reject) => {
      const run = this.#turn.run((context) => {
        resolve();
        return work({ ...context, scheduledAt: dateOf(tick) });
      });
      run.catch(reject);
    });
  }

  #skip(tick: number, reason: SkippedTick["reason"], more: Pick<SkippedTick, "through"> = {}): void {
    const { onSkipped } = this.#plan;
    if (onSkipped !== undefined) callBack(() => onSkipped({ scheduledAt: dateOf(tick), reason, ...more }), this.#turn.report);
  }

  #skipAll(
    { after, until }: { readonly after: number; readonly until: number },
    reason: SkippedTick["reason"],
    nextTick = this.#plan.nextTick,
  ): void {
    if (this.#plan.onSkipped === undefined) return;
    let tick = nextTick(after);
    for (let count = 0; tick <= until && count < REPORTED_TICKS_MAX; count++, tick = nextTick(tick)) this.#skip(tick, reason);
    if (tick <= until) this.#skip(tick, reason, { through: dateOf(lastTickIn(nextTick, after, until)) });
  }

  /** Resolves with the wall-clock time, which precedes `tick` only if the tenure has ended. */
  async #sleepUntil(tick: number): Promise<number> {
    for (let hasTold = false; ;) {
      const now = this.#clock.wallNow();
      if (now >= tick || this.#turn.isOver()) return now;
      const aheadMs = this.#record.marks.claimed - now;
      if (aheadMs > AHEAD_MS_MAX && !hasTold) {
        hasTold = true;
        const reason = `the last occurrence is ${aheadMs} ms ahead of the local clock, so a clock is or was wrong`;
        this.#turn.report(new EngineError("REFUSED", `schedule is stalled: ${reason}`, { reason }));
      }
      await this.#turn.ending.sleep(this.#clock, Math.min(WALL_LOOK_MS, tick - now));
    }
  }
}

/** The record may contain a timetable that this version cannot parse. */
function ticksOrNone(timetable: Timetable): NextTick {
  try {
    return ticksOf(timetable);
  } catch {
    return () => Number.POSITIVE_INFINITY;
  }
}
