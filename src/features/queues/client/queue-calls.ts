/** The commands and lookups that the queue recipe is built on. Not part of the public API. */
import type { ExchangeResult } from "../commands/exchange-result.ts";
import type { Exchange, QueueCommand } from "../commands/queue-command.ts";
import type { FoundJob, FoundJobs, QueueLookup, WorkerState } from "../state/queue-lookups.ts";
import type { QueueListing, QueueListingItems } from "../state/queue-listings.ts";
import type { JobCounts } from "../../../core/listings.ts";
import type { StoredSettings } from "../commands/queue-settings.ts";
import { dateOf } from "../../../host/clock.ts";
import type { CallOptions } from "../../../client/kv.ts";
import type { JobState, QueueActivity, QueueCounts } from "../api.ts";
import type { AddResult, JobOp } from "../../../client/transaction.ts";

export { CLAIM_FIXED_BYTES, type Claim, type ExchangeResult, type SettlementResult } from "../commands/exchange-result.ts";
export {
  KEY_MODES,
  packScheduleDefinition,
  type JobTemplate,
  type NewJob,
  type QueueCommand,
  type RunOutcome,
  type Settlement,
} from "../commands/queue-command.ts";
export type { FoundJob, JobPosition } from "../state/queue-lookups.ts";
export type { QueueListingItems } from "../state/queue-listings.ts";
export { CANCELING, decodeErrors, listOf } from "../state/queue-records.ts";
export { DEFAULT_SETTINGS, type StoredSettings } from "../commands/queue-settings.ts";

/** The state of the jobs in each of a queue's lists (features/queues/state/queue-records.ts). */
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
  add(queue: QueueAddress, id: string, command: QueueCommand, options?: CallOptions): Promise<AddResult>;
  /** Rejects with `mayHaveApplied` if the result is lost. */
  exchange(queue: QueueAddress, exchange: Exchange): Promise<ExchangeResult>;
  /** Returns an operation for a transaction, whose result says whether the command had an effect. */
  toOp(queue: QueueAddress, id: string, command: QueueCommand): JobOp;
  counts(queue: QueueAddress, options?: CallOptions): Promise<QueueCounts>;
  settings(queue: QueueAddress, options?: CallOptions): Promise<StoredSettings>;
  getJob(
    queue: QueueAddress,
    id: Uint8Array,
    options?: CallOptions | LongPollOptions,
    version?: number,
  ): Promise<FoundJob | undefined>;
  listJobs(
    queue: QueueAddress,
    query: Omit<QueueLookup & { readonly kind: "jobs" }, "kind">,
    options: CallOptions,
  ): Promise<FoundJobs>;
  list<Kind extends keyof QueueListingItems>(
    queue: QueueAddress,
    query: { readonly kind: Kind; readonly from: string; readonly limit: number },
    options: CallOptions,
  ): Promise<QueueListing<Kind>>;
  activity(queue: QueueAddress, options?: CallOptions): Promise<QueueActivity>;
  /** Resolves with whether the worker should claim. */
  waitForJobs(
    queue: QueueAddress,
    query: QueueLookup & { readonly kind: "claimable" },
    options: LongPollOptions,
  ): Promise<boolean>;
  waitForWorker(
    queue: QueueAddress,
    query: QueueLookup & { readonly kind: "worker" },
    options: CallOptions | LongPollOptions,
  ): Promise<WorkerState>;
}
