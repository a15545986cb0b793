/** Applies the commands of an import. They restore a state rather than reach it, so they affect no parent. */
import * as records from "../records/queue-records.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import type { ImportCommand, ImportedChild, JobHistory } from "../../commands/import-commands.ts";
import { modeOf } from "../../commands/job-commands.ts";
import type { JobRecord } from "../records/queue-records.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";
import type { JobLogs } from "./job-logs.ts";
import type { JobTransitions } from "./job-transitions.ts";

export class JobImports {
  readonly #store: QueueStore;
  readonly #jobs: JobTransitions;
  readonly #logs: JobLogs;

  constructor(store: QueueStore, jobs: JobTransitions, logs: JobLogs) {
    this.#store = store;
    this.#jobs = jobs;
    this.#logs = logs;
  }

  /** Returns whether the command had an effect. */
  apply(queue: StoredQueue, command: ImportCommand): boolean {
    const ref = this.#store.findJob(queue.prefix, command.id);
    const job = ref === 0 ? undefined : this.#store.job(ref);
    if (job?.addedAt !== command.addedAt || job.group.length > 0) return false;
    if (command.kind === "importChild") return this.#addChild(queue, ref, job, command);
    const { id, state, at, history } = command;
    const isNew = records.listOf(job) === records.READY && job.attemptsStarted === 0 && !records.hasRelatives(job);
    if (!(history === undefined ? records.isWaitingForChildren(job) : isNew)) return false;
    // A deduplication key follows only the transitions of a job that can hold it.
    if (job.key.length > 0 && (state === "failed" || modeOf(job.key) !== "custom")) return false;
    // The rows go first, because each would rewrite a finished job.
    for (const { row } of history?.log ?? []) this.#logs.apply(queue, { id, row, maxRows: Number.POSITIVE_INFINITY });
    const loggedRef = this.#store.findJob(queue.prefix, id);
    const logged = this.#store.job(loggedRef);
    if (history !== undefined) this.#restore(queue, logged, history, state === "failed" ? at : history.startedAt);
    this.#jobs.restoreState(queue, loggedRef, logged, command);
    return true;
  }

  #restore(queue: StoredQueue, job: JobRecord, history: JobHistory, failedAt: number): void {
    const { error, log: _, ...fields } = history;
    Object.assign(job, fields);
    if (error.length > 0) job.errors = records.appendError(job.errors, { startedAt: job.startedAt, failedAt, cause: error });
    if (job.failedChild.length > 0) job.family = this.#jobs.flows.families.create(queue);
  }

  #addChild(queue: StoredQueue, ref: RecordRef, job: JobRecord, { child, state, value }: ImportedChild): boolean {
    const { families } = this.#jobs.flows;
    if (records.listOf(job) >= records.COMPLETED || families.stateOf(queue, job.family, child) !== undefined) return false;
    if (job.family === 0) {
      job.family = families.create(queue);
      this.#store.saveJob(queue, ref, job);
    }
    families.put(queue, job.family, child, state, value);
    return true;
  }
}
