/** Implements Queue. docs/decisions/139-keep-jobs-and-rate-limits-outside-the-history.md explains the design. */
import { invalidArgument } from "../../errors.ts";
import type { Client } from "../../client/client.ts";
import type { Recurrence, Schedule, ScheduleOptions } from "../../client/task.ts";
import type { CallOptions } from "../../client/kv.ts";
import type {
  AddOptions,
  JobInfo,
  JobPage,
  JobPolicy,
  ListJobsOptions,
  Queue,
  QueueCounts,
  QueueHandler,
  QueueOptions,
  QueueSettings,
  QueueWorker,
  WorkOptions,
} from "../../client/queue.ts";
import type { QueueCommand } from "../../client/queue-calls.ts";
import type { AddResult, JobOp } from "../../client/transaction.ts";
import { CALL_OPTIONS, checkOptions } from "../../client/validation.ts";
import { OUTAGE_RETRY_DELAY_MS, QUEUE_NAME_LENGTH_MAX } from "../limits.ts";
import { Cancellation } from "../../host/cancellation.ts";
import { withOptions, type CallbackLast } from "../callback-last.ts";
import { isOutage } from "../recipe-errors.ts";
import type { Scope } from "../scope.ts";
import { isBacklogFull, toJobInfo } from "./job-records.ts";
import { listJobPage, toJobId, waitForResult } from "./job-store.ts";
import { Producer } from "./producer.ts";
import {
  checkName,
  createQueueContext,
  fromStoredSettings,
  splitScheduleOptions,
  toStoredSettings,
  type QueueContext,
} from "./queue-options.ts";
import { Worker } from "./worker.ts";
import { inSpan } from "../../host/tracing.ts";
import { startSendSpan } from "./queue-spans.ts";

export class JobQueue implements Queue {
  readonly name: string;
  readonly prefix: string;
  readonly #queue: QueueContext;
  readonly #producer: Producer;
  readonly #declaredSettings: QueueContext["unsavedSettings"];

  constructor(scope: Scope, name: string, options: QueueOptions = {}) {
    this.#queue = createQueueContext(scope, name, options);
    this.#producer = new Producer(this.#queue);
    this.#declaredSettings = this.#queue.unsavedSettings;
    this.name = name;
    this.prefix = this.#queue.prefix;
  }

  add(data: unknown, options: AddOptions & CallOptions = {}, thirdArgument?: unknown): Promise<AddResult> {
    return inSpan(startSendSpan(this.#queue), () => this.#producer.add(data, options, thirdArgument));
  }

  addBulk(jobs: readonly (AddOptions & { readonly data: unknown })[], options: CallOptions = {}): Promise<readonly AddResult[]> {
    return inSpan(startSendSpan(this.#queue), () => this.#producer.addBulk(jobs, options));
  }

  addOp(data: unknown, options: AddOptions = {}): JobOp {
    return this.#producer.addOp(data, options);
  }

  schedule(name: string, when: Recurrence, data: unknown, options: ScheduleOptions & JobPolicy = {}): Schedule {
    const { scope } = this.#queue;
    checkName(name, "name", QUEUE_NAME_LENGTH_MAX - "@YYYY-MM-DDThh:mm:ss.sssZ".length);
    const { schedule, policy } = splitScheduleOptions(options);
    this.#producer.checkPayload(data, name);
    return (scope.client as Client).schedule(
      `${this.prefix}schedules/${name}`,
      when,
      schedule,
      async ({ scheduledAt, signal }) => {
        // The ID makes the retries idempotent.
        const id = `${name}@${scheduledAt.toISOString()}`;
        for (;;) {
          try {
            return await this.add(data, { ...policy, id });
          } catch (error) {
            if (!isOutage(error) || isBacklogFull(error) || signal.aborted) throw error;
          }
          await new Cancellation().sleep(scope.host.clock, OUTAGE_RETRY_DELAY_MS);
        }
      },
    );
  }

  work(...rest: CallbackLast<WorkOptions, QueueHandler>): QueueWorker {
    return new Worker(this.#queue, ...withOptions(rest));
  }

  async get(id: string, options?: CallOptions): Promise<JobInfo | undefined> {
    const found = await this.#queue.calls.getJob(this.#queue, toJobId(id), checkCall(options));
    return found && toJobInfo(found);
  }

  waitForResult(id: string, options: CallOptions = {}): Promise<unknown> {
    return waitForResult(this.#queue, id, options);
  }

  async counts(options?: CallOptions): Promise<QueueCounts> {
    return await this.#queue.calls.counts(this.#queue, checkCall(options));
  }

  list(options: ListJobsOptions = {}): Promise<JobPage> {
    return listJobPage(this.#queue, options);
  }

  async retry(id: string, options?: CallOptions): Promise<boolean> {
    return await this.#run({ kind: "retry", id: toJobId(id) }, options);
  }

  async remove(id: string, options?: CallOptions): Promise<boolean> {
    return await this.#run({ kind: "remove", id: toJobId(id) }, options);
  }

  async pause(options?: CallOptions): Promise<void> {
    await this.#run({ kind: "configure", settings: { paused: 1 } }, options);
  }

  async resume(options?: CallOptions): Promise<void> {
    await this.#run({ kind: "configure", settings: { paused: 0 } }, options);
  }

  async configure(settings: QueueSettings, options?: CallOptions): Promise<void> {
    if (settings === undefined) throw invalidArgument("settings", "is required");
    // Sending the unsaved settings later would undo this change.
    await this.#run({ kind: "configure", settings: { ...this.#queue.unsavedSettings, ...toStoredSettings(settings) } }, options);
    this.#queue.unsavedSettings = undefined;
  }

  async getSettings(options?: CallOptions): Promise<QueueSettings> {
    return fromStoredSettings(await this.#queue.calls.settings(this.#queue, checkCall(options)));
  }

  async delete(options?: CallOptions): Promise<void> {
    while (!(await this.#run({ kind: "delete" }, options)));
    this.#queue.unsavedSettings = this.#declaredSettings;
  }

  #run(command: QueueCommand, options: CallOptions | undefined): Promise<boolean> {
    return this.#queue.calls.run(this.#queue, command, checkCall(options));
  }
}

function checkCall(options: CallOptions | undefined): CallOptions | undefined {
  checkOptions(options, CALL_OPTIONS, "options");
  return options;
}
