/** Evaluates the timetables of the stored schedules that are due, on the leader (state/policies/stored-schedules.ts). */
import { CommandBatch } from "../../../core/kv/commands/command.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import { decodeDefinition, type ScheduleStep } from "../commands/queue-command.ts";
import { SCHEDULES, SCHEDULE_TIMERS } from "../state/records/queue-records.ts";
import { decodeSchedule, type StoredSchedule } from "../state/policies/stored-schedules.ts";
import { dateOf, type Clock } from "../../../host/time/clock.ts";
import { decodeJson } from "../../../host/text.ts";
import { occurrenceToRun, parseTimetableOrEmpty, toMisfirePolicy, type StoredTimetable } from "../../../host/time/timetable.ts";
import type { StateBatch } from "../../../node/context/replicated-state.ts";
import { QUEUE_COMMAND_SET } from "../commands/queue-codecs.generated.ts";

/** Limits on the stored schedules that a leader advances with one entry. Parsing a cron expression takes up to a millisecond. */
const SCHEDULE_STEPS_MAX = 128;
const SCHEDULE_PLANNING_MS_MAX = 2;
/** When a leader tries again to parse a timetable that it does not understand, as a later leader may. */
const SCHEDULE_REPLAN_MS = 600_000;

/** Returns the lease clock reading at which a schedule is next due, or Infinity. */
export function schedulesDueAt({ unversioned, data }: KvMachine): number {
  return unversioned.firstRank(SCHEDULE_TIMERS) - (data.times.offsetMs ?? 0);
}

/** Returns the next steps of the queue whose schedules have been due the longest, if there is one. */
export function planSchedules(machine: KvMachine, clockMs: number, clock: Pick<Clock, "now">): StateBatch | undefined {
  const { unversioned } = machine;
  const { store } = machine.features.queues;
  const queue = schedulesDueAt(machine) <= clockMs ? store.queueOf(unversioned.seek(SCHEDULE_TIMERS)) : undefined;
  if (queue === undefined) return undefined;
  const wallMs = store.data.wallMsAt(clockMs);
  const batch = new CommandBatch(1_024);
  const deadline = clock.now() + SCHEDULE_PLANNING_MS_MAX;
  for (let ref = unversioned.seek(queue.id + SCHEDULES); ref !== 0 && batch.count < SCHEDULE_STEPS_MAX;) {
    const schedule = decodeSchedule(unversioned.read(ref))!;
    if (schedule.dueAt > wallMs) break;
    batch.record(QUEUE_COMMAND_SET, queue.prefix, {
      kind: "advanceSchedule",
      ...planStep(store.nameOf(queue, ref), schedule, wallMs),
    });
    ref = clock.now() < deadline ? unversioned.seek(queue.id + SCHEDULES, schedule.dueAt, schedule.version + 1) : 0;
  }
  const commands = batch.count;
  return commands === 0 ? undefined : { record: batch.finish(), commands, bytes: 0 };
}

function planStep(name: Uint8Array, { definition, version, handledUntil }: StoredSchedule, now: number): ScheduleStep {
  const timetable: StoredTimetable = decodeJson(decodeDefinition(definition)!.timetable) ?? {};
  const nextOccurrence = parseTimetableOrEmpty(timetable);
  const dueAfter = (time: number): number => {
    const next = nextOccurrence(time);
    return Number.isFinite(next) ? next : now + SCHEDULE_REPLAN_MS;
  };
  const first = dueAfter(handledUntil);
  const idle = { name, version, jobId: new Uint8Array(0), handledUntil, dueAt: first, hasMissed: false };
  // A timetable that this leader does not understand must not stop in silence.
  if (first > now) return { ...idle, hasMissed: !Number.isFinite(nextOccurrence(handledUntil)) };
  const policy = toMisfirePolicy(timetable);
  const occurrence = occurrenceToRun(nextOccurrence, handledUntil, now, policy);
  const isLate = now - occurrence > policy.misfireGraceMs;
  const jobId = isLate ? idle.jobId : Buffer.concat([name, Buffer.from(`@${dateOf(occurrence).toISOString()}`)]);
  return { name, version, jobId, handledUntil: occurrence, dueAt: dueAfter(occurrence), hasMissed: isLate || occurrence > first };
}
