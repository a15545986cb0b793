/** Implements Queue. docs/decisions/067-build-queues-from-moving-pointers.md explains the design. */
import { EngineError } from "../../errors.ts";
import type { Client } from "../../client/client.ts";
import type { Recurrence, Schedule, ScheduleOptions } from "../../client/task.ts";
import type { CallOptions } from "../../client/kv.ts";
import type {
  AddOptions,
  AddResult,
  JobInfo,
  JobPage,
  JobPolicy,
  ListJobsOptions,
  Queue,
  QueueCounts,
  QueueHandler,
  QueueOptions,
  QueueWorker,
  WorkOptions,
} from "../../client/queue.ts";
import type { TxnOp } from "../../client/transaction.ts";
import { OUTAGE_RETRY_DELAY_MS, QUEUE_NAME_LENGTH_MAX } from "../limits.ts";
import { Cancellation } from "../../host/cancellation.ts";
import { withOptions, type CallbackLast } from "../callback-last.ts";
import { isOutage } from "../recipe-errors.ts";
import type { Scope } from "../scope.ts";
import { isBacklogFull } from "./backlog-limits.ts";
import { JobStore } from "./job-store.ts";
import { Producer } from "./producer.ts";
import { readCounts } from "./queue-counts.ts";
import { checkName, createQueueContext, splitScheduleOptions, type QueueContext } from "./queue-options.ts";
import { Worker } from "./worker.ts";
import { inSpan } from "../../host/tracing.ts";
import { startSendSpan } from "./queue-spans.ts";

export class JobQueue implements Queue {
  readonly name: string;
  readonly prefix: string;
  readonly #queue: QueueContext;
  readonly #producer: Producer;
  readonly #store: JobStore;

  constructor(scope: Scope, name: string, options: QueueOptions = {}) {
    this.#queue = createQueueContext(scope, name, options);
    this.#producer = new Producer(this.#queue);
    this.#store = new JobStore(this.#queue);
    this.name = name;
    this.prefix = this.#queue.keys.prefix;
  }

  add(data: unknown, options: AddOptions & CallOptions = {}, thirdArgument?: unknown): Promise<AddResult> {
    return inSpan(startSendSpan(this.#queue), () => this.#producer.add(data, options, thirdArgument));
  }

  addBulk(jobs: readonly (AddOptions & { readonly data: unknown })[], options: CallOptions = {}): Promise<readonly AddResult[]> {
    return inSpan(startSendSpan(this.#queue), () => this.#producer.addBulk(jobs, options));
  }

  addOp(data: unknown, options: AddOptions = {}): TxnOp & { readonly id: string } {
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
    this.#checkSupported();
    return await this.#store.get(id, options);
  }

  async waitForResult(id: string, options: CallOptions = {}): Promise<unknown> {
    this.#checkSupported();
    return await this.#store.waitForResult(id, options);
  }

  async counts(options?: CallOptions): Promise<QueueCounts> {
    this.#checkSupported();
    return await readCounts(this.#queue.scope.client, this.#queue.keys, options);
  }

  async list(options: ListJobsOptions = {}): Promise<JobPage> {
    this.#checkSupported();
    return await this.#store.list(options);
  }

  async retry(id: string, options?: CallOptions): Promise<boolean> {
    this.#checkSupported();
    return await this.#store.retry(id, options);
  }

  async remove(id: string, options?: CallOptions): Promise<boolean> {
    this.#checkSupported();
    return await this.#store.remove(id, options);
  }

  async pause(options?: CallOptions): Promise<void> {
    this.#checkSupported();
    await this.#queue.scope.client.put(this.#queue.keys.paused, "", options);
  }

  async resume(options?: CallOptions): Promise<void> {
    this.#checkSupported();
    await this.#queue.scope.client.delete(this.#queue.keys.paused, options);
  }

  /** For the calls that use only operations that etcd has. Adding and claiming jobs fails there by itself. */
  #checkSupported(): void {
    if (this.#queue.scope.host.isEtcd !== true) return;
    const details = { feature: "queues", server: "etcd" };
    throw new EngineError("UNSUPPORTED", "etcd does not support queues: they require a d-engine server", details);
  }
}
