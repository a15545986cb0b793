/** A task whose function runs on a schedule. See the Features and Schedule interfaces. */
import { dateOf } from "../../../host/time/clock.ts";
import { checkOptions, checkCallback } from "../../../client/validation.ts";
import type { Schedule, ScheduleContext, ScheduleOptions } from "../api.ts";
import type { FeatureHost, Scope } from "../../../client/scope/scope.ts";
import { ExclusiveTask, TASK_OPTIONS } from "./exclusive-task.ts";
import { ScheduleRunner, type SchedulePlan } from "./schedule-runner.ts";
import type { TaskTenure } from "./task-tenure.ts";
import { toMisfirePolicy, type NextOccurrence } from "../../../host/time/timetable.ts";
import { parseRecurrence, RECURRENCE_OPTIONS, warnIfAmbiguous } from "../../../client/supervision/recurrence-parser.ts";
import type { Recurrence } from "../../../client/recurrence.ts";

/** A schedule does not move if its next occurrence is sooner than this, or than half of its interval. */
const SCHEDULE_MOVE_LEAD_MS = 1_000;
/**
 * Maximum number of concurrent runs with ifOverlapping: "allow". Further occurrences are skipped, so hung
 * runs cannot pile up.
 */
const SCHEDULE_CONCURRENT_RUNS_MAX = 100;
const SCHEDULE_OPTIONS: ReadonlySet<string> = new Set([...TASK_OPTIONS, ...RECURRENCE_OPTIONS, "onSkipped"]);

type ScheduleFunction = (context: ScheduleContext) => unknown;

export function startSchedule(
  scope: Scope,
  name: string,
  when: Recurrence,
  options: ScheduleOptions,
  work: ScheduleFunction,
): Schedule {
  const plan = createPlan(when, options, work, scope.host);
  const task = new ScheduledTask(scope, name, options, plan).open();
  warnIfAmbiguous(scope.host, name, plan.timetable);
  return task;
}

class ScheduledTask extends ExclusiveTask implements Schedule {
  readonly #plan: SchedulePlan;

  constructor(scope: Scope, name: string, options: ScheduleOptions, plan: SchedulePlan) {
    super(scope, "schedule", name, options, true);
    this.#plan = plan;
  }

  protected canMove(tenure: TaskTenure): boolean {
    return tenure.runs.length === 0 && !isImminent(this.#plan.nextOccurrence, this.scope.host.clock.wallNow());
  }

  protected runWhileHeld(tenure: TaskTenure): Promise<void> {
    return new ScheduleRunner(tenure, this, this.#plan).run(this.hasStoodBy);
  }

  get nextAt(): Date | undefined {
    const { clock } = this.scope.host;
    const occurrence = this.#plan.nextOccurrence(clock.wallNow());
    return this.shutdown.stopping.isCancelled() || !Number.isFinite(occurrence) ? undefined : dateOf(occurrence);
  }
}

function isImminent(nextOccurrence: NextOccurrence, now: number): boolean {
  const next = nextOccurrence(now);
  return next - now < SCHEDULE_MOVE_LEAD_MS && next - now < (nextOccurrence(next) - next) / 2;
}

function createPlan(when: Recurrence, options: ScheduleOptions, work: ScheduleFunction, host: FeatureHost): SchedulePlan {
  checkOptions(options, SCHEDULE_OPTIONS, "options");
  const { onSkipped } = options;
  if (onSkipped !== undefined) checkCallback(onSkipped, "onSkipped");
  checkCallback(work, "fn");
  const { timetable, misfires, nextOccurrence, allowsOverlap } = parseRecurrence(when, options);
  const { runsAllMissed, misfireGraceMs } = toMisfirePolicy(misfires);
  return {
    nextOccurrence,
    timetable,
    since: Math.floor(host.clock.wallNow()),
    clusterId: host.clusterId(),
    lastConfirmed: undefined,
    runsAllMissed,
    misfireGraceMs,
    maxRuns: allowsOverlap ? SCHEDULE_CONCURRENT_RUNS_MAX : 1,
    onSkipped,
    work,
  };
}
