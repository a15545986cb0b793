/** Sends the commands and lookups of one queue. Lookups are linearizable. */
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import type { CallOptions } from "../../../client/common-types.ts";
import { malformedLookupError, type InternalCalls, type LookupOptions } from "../../../client/internal-calls.ts";
import type { AddResult, JobOp } from "../../../client/transaction.ts";
import { EngineError } from "../../../errors.ts";
import type { JobState, QueueCounts, QueueActivity } from "../api.ts";
import type { AckAndClaimResult, AckResult } from "../commands/ack-and-claim-result.ts";
import type { QueueCommand, QueueResults } from "../commands/queue-command.ts";
import type { DetailLookup, DetailLookupResults } from "../state/reads/detail-lookups.ts";
import { decodeEventPage, type EventPage, type EventPosition } from "../state/reads/queue-events.ts";
import { QUEUE_COMMAND_SET } from "../commands/queue-codecs.generated.ts";
import type { StoredSettings } from "../commands/queue-settings.ts";
import type { QueueListingItems, QueueListing } from "../state/reads/queue-listings.ts";
import {
  decodeFoundJobs,
  type JobCounts,
  type FoundJob,
  type QueueLookup,
  type FoundJobs,
  type WorkerState,
  type LoggedActivity,
} from "../state/reads/queue-lookups.ts";
import { dateOf } from "../../../host/time/clock.ts";
import { decodeText, decodeJson } from "../../../host/text.ts";
import type { AddCommand, AddedJob } from "../commands/job-commands.ts";
import type { AckAndClaim, Ack } from "../commands/run-commands.ts";

/** The state of the jobs in each of a queue's lists (features/queues/state/records/queue-records.ts). */
export const STATES_OF_LISTS: readonly JobState[] = [
  "waiting",
  "waiting",
  "waiting",
  "delayed",
  "delayed",
  "active",
  "active",
  "completed",
  "failed",
  "canceled",
];

export function toQueueCounts({ waitingSince, ...counts }: JobCounts): QueueCounts {
  return waitingSince === undefined ? counts : { ...counts, oldestWaitingAt: dateOf(waitingSince) };
}

export interface ClaimWakeup {
  readonly isClaimable: boolean;
  /** When the first delayed job is due, if only a claim promotes it. */
  readonly dueAt: number | undefined;
  /** The job that the worker's standing claim has started. */
  readonly job: FoundJob | undefined;
}

/** By caller and queue prefix. Each function claims for its worker, and returns false if the worker cannot do so right now. */
const idleWorkers = new WeakMap<InternalCalls, Map<string, Set<() => boolean>>>();

/** Repeats a call that was rejected because its entry had rewritten too much. Each entry admits its first commands. */
export async function retryIfEntryIsFull<T>(call: () => Promise<T>): Promise<T> {
  for (;;) {
    try {
      return await call();
    } catch (error) {
      if (!EngineError.is(error, "OVERLOADED") || error.details.limit !== "entryBytes") throw error;
    }
  }
}

export class QueueCalls {
  /** The queue's prefix in the whole store. */
  readonly key: Uint8Array;
  readonly #calls: InternalCalls;
  readonly #keyText: string;
  readonly #idleWorkers: Map<string, Set<() => boolean>>;

  constructor(calls: InternalCalls, key: Uint8Array) {
    this.#calls = calls;
    this.key = key;
    this.#keyText = mapKey(key);
    if (!idleWorkers.has(calls)) idleWorkers.set(calls, new Map());
    this.#idleWorkers = idleWorkers.get(calls)!;
  }

  /** Resolves with whether the command had an effect. */
  run(command: QueueCommand, options?: CallOptions): Promise<boolean> {
    return this.#sendWithRetries(command, options, (result) => result === true || result === "done");
  }

  /** Resolves with the command's own result. */
  send<Kind extends QueueCommand["kind"]>(
    command: QueueCommand & { readonly kind: Kind },
    options?: CallOptions,
  ): Promise<QueueResults[Kind]> {
    return this.#sendWithRetries<Kind, QueueResults[Kind]>(command, options, (result) => result);
  }

  add(id: string, command: AddCommand, options?: CallOptions): Promise<AddResult> {
    const read = ({ isAdded, id: other }: AddedJob): AddResult => ({
      id: isAdded ? id : decodeText(other) || id,
      added: isAdded,
    });
    // No closure here may refer to the command. `read` would share its scope, and keep the payload alive until the response.
    const added = command.key.length === 0 ? this.#send(command, options, read) : this.#sendWithRetries(command, options, read);
    if (command.delayMs === 0) this.claimIfIdle();
    return added;
  }

  /**
   * After an add, an idle worker of this client claims in the same batch. The job then starts a write sooner, and no other member
   * wakes a worker in vain.
   */
  claimIfIdle(): void {
    const workers = this.#idleWorkers.get(this.#keyText);
    for (const claim of workers ?? []) {
      if (!claim()) continue;
      // Workers take turns.
      workers!.delete(claim);
      workers!.add(claim);
      break;
    }
  }

  /** Rejects with `mayHaveApplied` if the result is lost. */
  ackAndClaim(command: AckAndClaim & { readonly kind: "ackAndClaim" }, options?: CallOptions): Promise<AckAndClaimResult> {
    const { acks, maxBytes } = command;
    return this.#send(command, options, (result) => {
      if (result?.ackResults.length === acks.length) return result;
      const details = { limit: "responseBytes", max: maxBytes, retryAfterMs: 0 };
      throw new EngineError("OVERLOADED", "the claimed jobs could not be returned", details, { mayHaveApplied: true });
    });
  }

  report(lease: string, ack: Ack): Promise<AckResult> {
    return this.send({ kind: "report", lease, ...ack });
  }

  /** Returns an operation for a transaction, whose result says whether the command had an effect. */
  toOp(id: string, command: QueueCommand): JobOp {
    return { id, job: { key: this.key, command: QUEUE_COMMAND_SET.pack(command).slice() } };
  }

  async counts(options?: CallOptions): Promise<QueueCounts> {
    return toQueueCounts(await this.#lookUpJson({ kind: "counts" }, options));
  }

  async settings(options?: CallOptions): Promise<StoredSettings> {
    const stored = await this.#lookUpJson<object>({ kind: "settings" }, options);
    const settings = Object.entries(stored).map(([name, value]: [string, unknown]) => [name, value ?? Number.POSITIVE_INFINITY]);
    return Object.fromEntries(settings) as StoredSettings;
  }

  async getJob(id: Uint8Array, options?: LookupOptions, version?: number): Promise<FoundJob | undefined> {
    const result = await this.#calls.lookUp(this.key, { kind: "job", id: mapKey(id), version }, options);
    return (decodeFoundJobs(result) ?? malformedLookupError()).jobs[0];
  }

  async listJobs(query: Omit<QueueLookup & { readonly kind: "jobs" }, "kind">, options: CallOptions): Promise<FoundJobs> {
    return decodeFoundJobs(await this.#calls.lookUp(this.key, { kind: "jobs", ...query }, options)) ?? malformedLookupError();
  }

  list<Kind extends keyof QueueListingItems>(
    query: { readonly kind: Kind; readonly from: string; readonly limit: number },
    options: CallOptions,
  ): Promise<QueueListing<Kind>> {
    return this.#lookUpJson(query, options);
  }

  async activity(options?: CallOptions): Promise<QueueActivity> {
    const { intervalMs, intervals, backlog } = await this.#lookUpJson<LoggedActivity>({ kind: "activity" }, options);
    return {
      intervalMs,
      intervals: intervals.map((each) => ({ ...each, startedAt: dateOf(each.startedAt) })),
      backlog: backlog.map(({ sampledAt, ...counts }) => ({ ...toQueueCounts(counts), sampledAt: dateOf(sampledAt) })),
    };
  }

  /** Resolves with whether the worker should claim. Until then, add() may call `claim`. */
  async waitForJobs(
    query: QueueLookup & { readonly kind: "claimable" },
    options: LookupOptions,
    claim = () => false,
  ): Promise<boolean> {
    const workers = this.#idleWorkers.getOrInsertComputed(this.#keyText, () => new Set()).add(claim);
    try {
      return (await this.pollClaimable(query, options)).isClaimable;
    } finally {
      workers.delete(claim);
      if (workers.size === 0) this.#idleWorkers.delete(this.#keyText);
    }
  }

  async pollClaimable(query: QueueLookup & { readonly kind: "claimable" }, options: LookupOptions): Promise<ClaimWakeup> {
    const [isClaimable, dueAt, run] = await this.#lookUpJson<[boolean, (number | null)?, string?]>(query, options);
    const job = run === undefined ? undefined : (decodeFoundJobs(mapKeyToBytes(run)) ?? malformedLookupError()).jobs[0];
    return { isClaimable, dueAt: dueAt ?? undefined, job };
  }

  lookUp<Kind extends keyof DetailLookupResults>(
    query: DetailLookup & { readonly kind: Kind },
    options?: CallOptions,
  ): Promise<DetailLookupResults[Kind]> {
    return this.#lookUpJson(query, options);
  }

  async readEvents(after: EventPosition | undefined, options: LookupOptions): Promise<EventPage> {
    return decodeEventPage(await this.#calls.lookUp(this.key, { kind: "events", after }, options)) ?? malformedLookupError();
  }

  waitForWorker(query: QueueLookup & { readonly kind: "worker" }, options: LookupOptions): Promise<WorkerState> {
    return this.#lookUpJson(query, options);
  }

  async #lookUpJson<T>(query: QueueLookup, options: LookupOptions | undefined): Promise<T> {
    return (decodeJson(await this.#calls.lookUp(this.key, query, options)) as T | undefined) ?? malformedLookupError();
  }

  #send<Kind extends QueueCommand["kind"], T>(
    command: QueueCommand & { readonly kind: Kind },
    options: CallOptions | undefined,
    read: (result: QueueResults[Kind]) => T,
  ): Promise<T> {
    try {
      const result = this.#calls.run(QUEUE_COMMAND_SET, this.key, command, options, read);
      const { calls } = this.#calls.context;
      if ("acks" in command) calls.onCostlyWork(command.acks.length);
      else if (command.kind === "add") calls.onCostlyWork(1);
      return result;
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  #sendWithRetries<Kind extends QueueCommand["kind"], T>(
    command: QueueCommand & { readonly kind: Kind },
    options: CallOptions | undefined,
    read: (result: QueueResults[Kind]) => T,
  ): Promise<T> {
    return retryIfEntryIsFull(() => this.#send(command, options, read));
  }
}
