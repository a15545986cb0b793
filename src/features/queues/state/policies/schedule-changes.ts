/** Applies the commands of schedules (stored-schedules.ts), two of which add jobs. */
import type { ScheduleCommand, ScheduleStep } from "../../commands/queue-command.ts";
import type { JobAdds } from "../jobs/job-adds.ts";
import type { QueueAdmission } from "./queue-admission.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";
import { type SkipReason, type StoredSchedules, definitionOf, toScheduledAdd } from "./stored-schedules.ts";

export class ScheduleChanges {
  readonly #store: QueueStore;
  readonly #schedules: StoredSchedules;
  readonly #adds: JobAdds;
  readonly #admission: QueueAdmission;

  constructor(store: QueueStore, schedules: StoredSchedules, adds: JobAdds, admission: QueueAdmission) {
    this.#store = store;
    this.#schedules = schedules;
    this.#adds = adds;
    this.#admission = admission;
  }

  /** Returns whether the command had an effect. */
  apply(queue: StoredQueue, command: ScheduleCommand): boolean {
    switch (command.kind) {
      case "upsertSchedule":
        return this.#schedules.upsert(queue, command.name, command.definition, this.#store.context.user);
      case "removeSchedule": {
        const ref = this.#schedules.refOf(queue.prefix, command.name);
        if (ref !== 0) this.#schedules.remove(queue, ref);
        return ref !== 0;
      }
      case "pauseSchedule":
        return this.#schedules.setPaused(queue, command.name, command.isPaused);
      case "runSchedule": {
        const add = this.#schedules.findJobToRun(queue.prefix, command);
        if (add !== undefined && this.#adds.add(queue, add).isAdded) this.#schedules.onRun(queue, command.name, add.id);
        return add !== undefined;
      }
      case "advanceSchedule":
        return this.#advanceSchedule(queue, command);
    }
  }

  #advanceSchedule(queue: StoredQueue, step: ScheduleStep): boolean {
    const store = this.#store;
    const admission = this.#admission;
    const schedule = this.#schedules.find(queue.prefix, step.name);
    if (schedule?.version !== step.version || step.handledUntil < schedule.handledUntil) return false;
    const definition = definitionOf(schedule);
    const add = toScheduledAdd(definition, step.jobId);
    let skipReason: SkipReason;
    if (step.jobId.length > 0) {
      // An occurrence that was already due when the last job was added has been missed. It does not overlap that job.
      const overlaps = step.handledUntil > schedule.lastFiredAt && store.isUnfinished(queue, schedule.lastJob);
      if (overlaps && !definition.allowsOverlap && !store.findCanceling(queue, schedule.lastJob)) skipReason = "overlap";
      else if (admission.checkAdd(queue.prefix, queue, add) ?? admission.checkUsageLimits(queue.prefix, add, schedule.user))
        skipReason = "full";
      else this.#adds.add(queue, add);
    }
    this.#schedules.advance(queue, schedule, step, skipReason);
    return true;
  }
}
