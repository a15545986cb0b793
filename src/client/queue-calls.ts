/** The commands and lookups that the queue recipe is built on. Not part of the public API. */
import type { ExchangeResult } from "../core/kv/queues/exchange-result.ts";
import type { Exchange, QueueCommand } from "../core/kv/queues/queue-command.ts";
import type { FoundJob, FoundJobs, JobPosition, QueueLookup } from "../core/kv/queues/queue-lookups.ts";
import type { StoredSettings } from "../core/kv/queues/queue-settings.ts";
import type { CallOptions } from "./kv.ts";
import type { JobState, QueueCounts } from "./queue.ts";
import type { JobOp } from "./transaction.ts";

export { CLAIM_FIXED_BYTES, type Claim, type ExchangeResult, type SettlementResult } from "../core/kv/queues/exchange-result.ts";
export type { NewJob, QueueCommand, RunOutcome, Settlement } from "../core/kv/queues/queue-command.ts";
export type { FoundJob, JobPosition } from "../core/kv/queues/queue-lookups.ts";
export { decodeErrors, listOf } from "../core/kv/queues/queue-records.ts";
export { DEFAULT_SETTINGS, type StoredSettings } from "../core/kv/queues/queue-settings.ts";

/** The state of the jobs in each of a queue's lists (core/kv/queues/queue-records.ts). */
export const STATES_OF_LISTS: readonly JobState[] = ["waiting", "waiting", "delayed", "active", "completed", "failed"];

/** A queue, and its prefix in the whole store. */
export interface QueueAddress {
  readonly name: string;
  readonly key: Uint8Array;
}

/** A long poll. It times out `waitMs` later than other calls. */
export interface LongPollOptions {
  readonly waitMs: number;
  readonly signal: AbortSignal;
}

/** Lookups are linearizable. */
export interface QueueCalls {
  /** Resolves with whether the command had an effect. */
  run(queue: QueueAddress, command: QueueCommand, options?: CallOptions): Promise<boolean>;
  /** Rejects with `mayHaveApplied` if the result is lost. */
  exchange(queue: QueueAddress, exchange: Exchange): Promise<ExchangeResult>;
  /** Returns an operation for a transaction, whose result says whether the command had an effect. */
  toOp(queue: QueueAddress, id: string, command: QueueCommand): JobOp;
  counts(queue: QueueAddress, options?: CallOptions): Promise<QueueCounts>;
  settings(queue: QueueAddress, options?: CallOptions): Promise<StoredSettings>;
  getJob(queue: QueueAddress, id: Uint8Array, options?: CallOptions | LongPollOptions): Promise<FoundJob | undefined>;
  listJobs(
    queue: QueueAddress,
    query: { readonly lists: readonly number[]; readonly after: JobPosition | undefined; readonly limit: number },
    options: CallOptions,
  ): Promise<FoundJobs>;
  /** Resolves with whether the worker is alive, or whether it should claim. */
  poll(
    queue: QueueAddress,
    query: QueueLookup & { readonly kind: "worker" | "claimable" },
    options: LongPollOptions,
  ): Promise<boolean>;
}
