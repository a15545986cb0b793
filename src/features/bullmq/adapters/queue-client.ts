/** Sends the commands and lookups of one of BullMQ's queues. */
import { warnApplication } from "../../../client/settings.ts";
import { EngineError } from "../../../errors.ts";
import type { Client } from "../../../client/client.ts";
import type { CallOptions } from "../../../client/common-types.ts";
import type { LookupOptions } from "../../../client/internal-calls.ts";
import { scopeOf, type Scope } from "../../../client/scope/scope.ts";
import type { Cancellation } from "../../../host/async/cancellation.ts";
import type { Clock } from "../../../host/time/clock.ts";
import { LogRateLimiter } from "../../../host/telemetry/log-rate-limiter.ts";
import { createNodeClock } from "../../../host/time/node-clock.ts";
import { QueueCalls } from "../../queues/client/queue-calls.ts";
import { BULLMQ_KEYS, createQueueContext, type QueueContext } from "../../queues/client/queue-context.ts";
import { JOB_TEXT_BYTES_MAX, QUEUE_WAIT_MS } from "../../queues/limits.ts";
import type { FoundJob } from "../../queues/state/reads/queue-lookups.ts";
import { BLOCKED, isWaitingForChildren, listOf } from "../../queues/state/records/queue-records.ts";
import { toJobJson, toText } from "./job-json.ts";
import { toIdBytes, toQueueName } from "./job-keys.ts";
import { expand, isAbbreviation } from "./long-names.ts";
import type { DetailLookup, DetailLookupResults } from "../../queues/state/reads/detail-lookups.ts";
import { modeOf, type JobChange, type JobStatus } from "../../queues/commands/job-commands.ts";
import type { QueueCommand, QueueResults } from "../../queues/commands/queue-command.ts";
import { TEST_CLUSTER_POLL_MS } from "../limits.ts";

/** The number of commands that a call on many jobs has in flight. */
export const BULK_COMMANDS_MAX = 1_000;

/** The process's own clock, by which BullMQ measures delays even beside a test cluster. */
export const processClock: Clock = {
  ...createNodeClock(),
  // oxlint-disable-next-line no-restricted-globals -- BullMQ's own timestamps follow a Date that a test has faked
  wallNow: () => Date.now(),
};
const warnings = new LogRateLimiter();

/** Calls `change` for a page at a time, and returns the items for which it resolves with true. */
export async function changeEach<T>(items: readonly T[], change: (item: T) => Promise<boolean>): Promise<T[]> {
  const changed: T[] = [];
  for (let start = 0; start < items.length; start += BULK_COMMANDS_MAX) {
    const page = items.slice(start, start + BULK_COMMANDS_MAX);
    const results = await Promise.all(page.map(change));
    changed.push(...page.filter((_, at) => results[at]));
  }
  return changed;
}

export class QueueClient {
  /** As the caller sees it. A test cluster wraps that one, and advances its time while one of its calls is pending. */
  readonly client: Client;
  readonly qualifiedName: string;
  readonly context: QueueContext;
  readonly calls: QueueCalls;
  /** The prefix of the keys that hold the queue's schedulers, metrics and metadata. */
  readonly keys: string;
  readonly options: CallOptions;
  readonly #callerScope: Scope;
  readonly #waitingReads: (() => void)[] = [];
  #readsInFlight = 0;

  /** Throws INVALID_ARGUMENT. */
  constructor(client: Client, qualifiedName: string, options: CallOptions = {}) {
    this.client = client;
    this.qualifiedName = qualifiedName;
    this.options = options;
    this.#callerScope = scopeOf(client);
    this.context = createQueueContext(scopeOf(this.#callerScope.client), toQueueName(qualifiedName), {});
    this.calls = new QueueCalls(this.#callerScope.internalCalls, this.context.key);
    this.keys = this.context.prefix + BULLMQ_KEYS;
  }

  get namespace(): string {
    return this.context.scope.namespace;
  }

  sibling(qualifiedName: string): QueueClient {
    return qualifiedName === this.qualifiedName ? this : new QueueClient(this.client, qualifiedName, this.options);
  }

  send<Kind extends QueueCommand["kind"]>(command: QueueCommand & { readonly kind: Kind }): Promise<QueueResults[Kind]> {
    return this.calls.send<Kind>(command, this.options);
  }

  /** Like send(), but a rejection that concerns the job's state is a status too. */
  async change(command: JobChange): Promise<JobStatus> {
    try {
      return await this.send<JobChange["kind"]>(command);
    } catch (error) {
      if (EngineError.is(error, "REJECTED") && ["active", "superseded"].includes(error.details.reason)) return "wrongState";
      throw error;
    }
  }

  async publish(fields: Readonly<Record<string, unknown>>): Promise<void> {
    const flat = Object.entries(fields).flatMap(([name, value]) => [name, String(value ?? "")]);
    await this.send({ kind: "publish", value: toText(JSON.stringify(flat), "event", JOB_TEXT_BYTES_MAX) });
  }

  lookUp<Kind extends keyof DetailLookupResults>(
    query: DetailLookup & { readonly kind: Kind },
  ): Promise<DetailLookupResults[Kind]> {
    return this.calls.lookUp<Kind>(query, this.options);
  }

  /** Undoes the abbreviation of a long ID, unless its job is gone and this process has not seen it. */
  async expandId(storedId: string): Promise<string> {
    const id = expand(storedId);
    const found = isAbbreviation(id) ? await this.getJob(id) : undefined;
    return found === undefined ? id : toJobJson(found).id;
  }

  /** Like expandId(), in place. */
  async expandIds(jobs: readonly { id: string }[]): Promise<void> {
    const abbreviated = jobs.filter(({ id }) => isAbbreviation(id));
    await Promise.all(abbreviated.map(async (job) => (job.id = await this.expandId(job.id))));
  }

  /** A job that waits for the one that holds its deduplication key is not found. */
  async getJob(id: string): Promise<FoundJob | undefined> {
    const bytes = toIdBytes(id);
    // BullMQ's getters ask for all of their jobs at once.
    if (this.#readsInFlight < BULK_COMMANDS_MAX) this.#readsInFlight++;
    else await new Promise<void>((resolve) => this.#waitingReads.push(resolve));
    const found = await this.calls.getJob(bytes, this.options).finally(() => {
      const next = this.#waitingReads.pop();
      if (next === undefined) this.#readsInFlight--;
      else next();
    });
    const isBlocked = found !== undefined && listOf(found.record) === BLOCKED && !isWaitingForChildren(found.record);
    return isBlocked && modeOf(found.record.key) === "custom" ? undefined : found;
  }

  /** Makes a lookup that may wait for up to `waitMs`. Rejects with the reason of `stop`. */
  async poll<T>(lookUp: (options: LookupOptions) => Promise<T>, waitMs: number, stop: Cancellation): Promise<T> {
    if (this.#callerScope === this.context.scope)
      return await stop.race(lookUp({ waitMs: Math.ceil(Math.min(waitMs, QUEUE_WAIT_MS)), signal: stop.signal }));
    await stop.sleep(processClock, TEST_CLUSTER_POLL_MS);
    return await stop.race(lookUp({}));
  }

  /** Waits for background work, for which a test cluster must advance its time. */
  awaitWork(work: Promise<void>): Promise<void> {
    return this.#callerScope.awaitClose(work);
  }

  /** Reports what must not fail a job, but must not go unnoticed either. */
  warn(event: string): void {
    warn(this.client, `queue ${this.context.name} ${event}`);
  }
}

export function warn(client: Client, message: string): void {
  const { log } = scopeOf(client).host;
  const count = warnings.record(message, processClock.now());
  if (count === 0) return;
  warnApplication(log, message, { count });
}
