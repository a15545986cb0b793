/**
 * Does the work of the replica that holds a schedule's lock. It claims the ticks that are due, starts
 * or reports each, and confirms that. If it dies between claim and confirmation, nobody can know
 * whether it has started the tick. So the next replica does not start it, and reports it.
 */
import { EngineError } from "../../../errors.ts";
import { dateOf, type Clock } from "../../../host/clock.ts";
import type { ScheduleContext, ScheduleOptions, SkippedTick } from "../../job.ts";
import { callBack } from "../failures.ts";
import type { JobTurn } from "./job-turn.ts";
import { TickRecord } from "./tick-record.ts";
import type { NextTick } from "./ticks.ts";

/** Timers notice neither a wall clock that is set nor a suspension. So it is read this often. */
const WALL_LOOK_MS = 1_000;
/** With `missed: "skip"`, a tick may start this late. */
const LATE_MS_MAX = 1_000;
/** One claim covers at most this many ticks, so that a long outage does not block the thread. */
const CLAIMED_TICKS_MAX = 1_000;
/** If the last tick is further ahead of this machine's clock, the user is told. */
const AHEAD_MS_MAX = 60_000;

export interface SchedulePlan {
  readonly nextTick: NextTick;
  /** The instant of the call of schedule(). */
  readonly since: number;
  readonly missed: NonNullable<ScheduleOptions["missed"]>;
  readonly runsMax: number;
  readonly onSkipped: ScheduleOptions["onSkipped"];
  readonly work: (context: ScheduleContext) => unknown;
}

export class ScheduleTurn {
  readonly #turn: JobTurn;
  readonly #clock: Clock;
  readonly #plan: SchedulePlan;
  readonly #record: TickRecord;
  /** The wall time at which the latest run began. */
  #startedAt = 0;

  constructor(turn: JobTurn, clock: Clock, plan: SchedulePlan) {
    this.#turn = turn;
    this.#clock = clock;
    this.#plan = plan;
    this.#record = new TickRecord(turn, clock, plan.since);
  }

  /** Resolves when the turn is over. Its runs may still go on. */
  async run(): Promise<void> {
    try {
      await this.#record.open();
      while (!this.#turn.isOver()) {
        const { claimed, confirmed } = this.#record.marks;
        if (confirmed < claimed) await this.#reportUnconfirmed();
        else await this.#tickAfter(claimed);
      }
    } catch (error) {
      if (!this.#turn.isOver()) throw error;
    }
  }

  async #reportUnconfirmed(): Promise<void> {
    const { claimed, confirmed } = this.#record.marks;
    const ticks = this.#ticksIn({ after: confirmed, until: claimed });
    for (const tick of ticks) this.#skip(tick, "unconfirmed");
    await this.#record.write({ claimed, confirmed: ticks.at(-1) ?? claimed });
  }

  async #tickAfter(claimed: number): Promise<void> {
    const { nextTick, missed } = this.#plan;
    const first = nextTick(claimed);
    const now = await this.#sleepUntil(first);
    // A missed tick waits for the run before it. Only a tick that comes during a run overlaps it.
    if (missed === "all" && first <= this.#startedAt && this.#isFull())
      await this.#turn.ending.race(Promise.race(this.#turn.runs));
    if (this.#turn.isOver()) return;
    const ticks = missed === "all" ? [first] : this.#ticksIn({ after: claimed, until: now });
    const last = ticks.pop()!;
    if (!(await this.#record.write({ claimed: last, confirmed: claimed }))) return;
    for (const tick of ticks) this.#skip(tick, "missed");
    if (this.#isTooLate(last, now) || this.#turn.holder.isLost()) this.#skip(last, "missed");
    else if (this.#isFull()) this.#skip(last, "overlap");
    else if (this.#turn.isOver()) return await this.#giveBack(ticks.at(-1) ?? claimed);
    else await this.#start(last);
    await this.#record.write({ claimed: last, confirmed: last });
  }

  /** Leaves a tick to the next replica, because the job was closed while its claim was under way. */
  async #giveBack(before: number): Promise<void> {
    await this.#record.write({ claimed: before, confirmed: before });
  }

  #isTooLate(tick: number, now: number): boolean {
    const { nextTick, missed } = this.#plan;
    if (missed === "all") return false;
    return nextTick(tick) <= now || (missed === "skip" && this.#clock.wallNow() - tick > LATE_MS_MAX);
  }

  #isFull(): boolean {
    return this.#turn.runs.size >= this.#plan.runsMax;
  }

  /** Resolves when the function has been called. */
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

  #skip(tick: number, reason: SkippedTick["reason"]): void {
    const { onSkipped } = this.#plan;
    if (onSkipped !== undefined) callBack(() => onSkipped({ scheduledAt: dateOf(tick), reason }), this.#turn.report);
  }

  #ticksIn({ after, until }: { readonly after: number; readonly until: number }): number[] {
    const { nextTick } = this.#plan;
    const ticks: number[] = [];
    for (let tick = nextTick(after); tick <= until && ticks.length < CLAIMED_TICKS_MAX; tick = nextTick(tick)) ticks.push(tick);
    return ticks;
  }

  /** Resolves with the wall time, which is before the tick only if the turn is over. */
  async #sleepUntil(tick: number): Promise<number> {
    for (let hasTold = false; ;) {
      const now = this.#clock.wallNow();
      if (now >= tick || this.#turn.isOver()) return now;
      const aheadMs = this.#record.marks.claimed - now;
      if (aheadMs > AHEAD_MS_MAX && !hasTold) {
        hasTold = true;
        const reason = `the last tick is ${aheadMs} ms ahead of this machine's clock, so a clock is or was wrong`;
        this.#turn.report(new EngineError("REFUSED", `the schedule waits: ${reason}`, { reason }));
      }
      await this.#turn.ending.sleep(this.#clock, Math.min(WALL_LOOK_MS, tick - now));
    }
  }
}
