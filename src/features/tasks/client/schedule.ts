/** A task whose function runs on a schedule. See the Features and Schedule interfaces. */
import { FailureLog } from "../../../client/supervision/failure-log.ts";
import { dateOf } from "../../../host/time/clock.ts";
import { checkOptions, checkCallback } from "../../../client/validation.ts";
import type { Schedule, ScheduleOptions } from "../api.ts";
import type { FeatureHost, Scope } from "../../../client/scope/scope.ts";
import { ExclusiveTask, TASK_OPTIONS, traceRuns } from "./exclusive-task.ts";
import { ScheduleRunner, type SchedulePlan } from "./schedule-runner.ts";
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

export class ScheduledTask extends ExclusiveTask implements Schedule {
  readonly #nextOccurrence: NextOccurrence;

  constructor(scope: Scope, name: string, when: Recurrence, options: ScheduleOptions, work: SchedulePlan["work"]) {
    const { clock } = scope.host;
    const plan = { ...createPlan(name, when, options, work, scope.host), work: traceRuns(scope.host, "schedule", name, work) };
    super(scope, name, options, {
      kind: "schedule",
      rebalancesByDefault: true,
      isMovable: (tenure) => tenure.runs.size === 0 && !isImminent(plan.nextOccurrence, clock.wallNow()),
      runWhileHeld: (tenure, hasStoodBy) => new ScheduleRunner(tenure, scope, plan).run(hasStoodBy),
    });
    this.#nextOccurrence = plan.nextOccurrence;
    warnIfAmbiguous(scope.host, name, plan.timetable);
  }

  get nextAt(): Date | undefined {
    const { clock } = this.scope.host;
    const occurrence = this.#nextOccurrence(clock.wallNow());
    return this.shutdown.stopping.isCancelled() || !Number.isFinite(occurrence) ? undefined : dateOf(occurrence);
  }
}

function isImminent(nextOccurrence: NextOccurrence, now: number): boolean {
  const next = nextOccurrence(now);
  return next - now < SCHEDULE_MOVE_LEAD_MS && next - now < (nextOccurrence(next) - next) / 2;
}

function createPlan(
  name: string,
  when: Recurrence,
  options: ScheduleOptions,
  work: SchedulePlan["work"],
  host: FeatureHost,
): SchedulePlan {
  checkOptions(options, SCHEDULE_OPTIONS, "options");
  const { onSkipped } = options;
  if (onSkipped !== undefined) checkCallback(onSkipped, "onSkipped");
  checkCallback(work, "fn");
  const { timetable, misfires, nextOccurrence, allowsOverlap } = parseRecurrence(when, options);
  const log = new FailureLog(host.clock, host.log);
  return {
    nextOccurrence,
    timetable,
    since: Math.floor(host.clock.wallNow()),
    clusterId: host.clusterId(),
    ...toMisfirePolicy(misfires),
    maxRuns: allowsOverlap ? SCHEDULE_CONCURRENT_RUNS_MAX : 1,
    onSkipped,
    warn: (event) => log.warn(event, { kind: "schedule", name }),
    work,
  };
}
