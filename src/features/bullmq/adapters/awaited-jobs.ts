/**
 * Settles waitUntilFinished() after a gap in the events. That call listens on its QueueEvents for `completed:ID` and
 * `failed:ID`, so the listeners say which jobs are awaited, and the stored jobs say how they have ended.
 */
import { decodeId, decodeValue } from "../../queues/client/job-codec.ts";
import { isAfter, type EventPosition } from "../../queues/state/reads/queue-events.ts";
import { failedReasonOf } from "./job-json.ts";
import { toIdBytes } from "./job-keys.ts";
import { stateOf } from "./job-ranges.ts";
import { isAbbreviation } from "./long-names.ts";
import { changeEach, type QueueClient } from "./queue-client.ts";

const COMPLETED = "completed:";

export interface JobListeners {
  eventNames(): (string | symbol)[];
  emit(event: string, ...args: unknown[]): boolean;
}

export class AwaitedJobs {
  readonly #listeners: Partial<JobListeners>;
  #hasGap = false;
  /** The awaited jobs that were gone at this position. Their events may still be among those up to it. */
  #removed: { readonly ids: readonly string[]; readonly position: EventPosition } | undefined;

  constructor(listeners: Partial<JobListeners>) {
    this.#listeners = listeners;
  }

  onGap(): void {
    this.#hasGap = true;
  }

  /** All events up to `emitted` have reached their listeners. Resolves with false if it needs later ones first. */
  async recover(queue: QueueClient, emitted: EventPosition): Promise<boolean> {
    if (this.#hasGap) {
      const ids = await changeEach(this.#ids(), async (id) => !(await this.#settleIfFinished(queue, id)));
      this.#removed = ids.length === 0 ? undefined : { ids, position: (await queue.calls.readEvents(undefined, {})).position };
      this.#hasGap = false;
    }
    if (this.#removed === undefined) return true;
    if (isAfter(this.#removed.position, emitted)) return false;
    for (const jobId of this.#removed.ids) {
      const failedReason = `The outcome of job ${jobId} is unknown: its event was lost, and the job has been removed`;
      this.#listeners.emit?.(`failed:${jobId}`, { jobId, failedReason });
    }
    this.#removed = undefined;
    return true;
  }

  /** Expands, in place, the abbreviated IDs of the jobs that are awaited. */
  expandIds(jobs: readonly { id: string }[]): void {
    if (!jobs.some(({ id }) => isAbbreviation(id))) return;
    const fullIds = new Map(this.#ids().map((id) => [decodeId(toIdBytes(id)), id]));
    for (const job of jobs) job.id = fullIds.get(job.id) ?? job.id;
  }

  #ids(): string[] {
    const names = (this.#listeners.eventNames?.() ?? []).map(String);
    return names.filter((name) => name.startsWith(COMPLETED)).map((name) => name.slice(COMPLETED.length));
  }

  /** Resolves with whether the job exists. */
  async #settleIfFinished(queue: QueueClient, jobId: string): Promise<boolean> {
    const record = (await queue.getJob(jobId))?.record;
    if (record === undefined) return false;
    const state = stateOf(record);
    if (state === "completed")
      this.#listeners.emit?.(COMPLETED + jobId, { jobId, returnvalue: decodeValue(record.result)?.value ?? null });
    if (state === "failed") this.#listeners.emit?.(`failed:${jobId}`, { jobId, failedReason: failedReasonOf(record) });
    return true;
  }
}
