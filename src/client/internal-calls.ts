/** The calls behind recipes that the public primitives cannot express. Not part of the public API. */
import type { ListingQuery, ListingResult } from "../core/listings.ts";
import type { CallOptions, LeaseId } from "./kv.ts";
import type { LimiterCalls } from "./limiter-calls.ts";
import type { QueueCalls } from "./queue-calls.ts";

export interface ListingReadOptions extends CallOptions {
  /** "eventual" accepts any local state. Defaults to a linearizable read. */
  readonly consistency?: "eventual" | undefined;
}

/** A leased key as it was read. */
export interface LeasedKey {
  readonly key: Uint8Array;
  readonly createRevision: number;
  readonly lease: LeaseId;
}

export interface InternalCalls {
  readonly queues: QueueCalls;
  readonly limiters: LimiterCalls;
  list<Query extends ListingQuery>(query: Query, options: ListingReadOptions): Promise<ListingResult<Query["kind"]>>;
  /** Stops all renewals of the key's lease. Resolves with false, and does nothing, if the key has been deleted since. */
  drainLease(key: LeasedKey, options: CallOptions): Promise<boolean>;
}
