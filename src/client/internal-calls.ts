/** The calls behind recipes that the public primitives cannot express. Not part of the public API. */
import type { ListingQuery, ListingResult } from "../core/listings.ts";
import type { CallOptions, LeaseId, Revision, Value } from "./kv.ts";
import type { ChannelCalls } from "../features/channels/client/channel-calls.ts";
import type { LimiterCalls } from "../features/rate-limits/client/limiter-calls.ts";
import type { QueueCalls } from "../features/queues/client/queue-calls.ts";
import type { WebSessionCalls } from "../features/web-sessions/client/web-session-calls.ts";

/** An internal option of lease(): the lease ends with its process. The application's own leases may be meant to outlive it. */
export const IS_RECIPE_LEASE: unique symbol = Symbol.for("d-engine.isRecipeLease");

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

/** Where a lock's candidate has joined its queue. */
export interface Placement {
  readonly revision: Revision;
  /** The number of other keys in the queue, whether they are candidates or not. */
  readonly keysAhead: number;
}

export interface InternalCalls {
  readonly queues: QueueCalls;
  readonly limiters: LimiterCalls;
  readonly webSessions: WebSessionCalls;
  readonly channels: ChannelCalls;
  list<Query extends ListingQuery>(query: Query, options: ListingReadOptions): Promise<ListingResult<Query["kind"]>>;
  /** Puts a key, and counts the others that have the same prefix up to its last slash. */
  putCandidate(key: string, value: Value, lease: LeaseId, timeoutMs: number): Promise<Placement>;
  /** Deletes a key if it has this create revision and lease, and resolves with whether it did. */
  deleteCandidate(key: string, createRevision: Revision, lease: LeaseId, timeoutMs: number): Promise<boolean>;
  /** Stops all renewals of the key's lease. Resolves with false, and does nothing, if the key has been deleted since. */
  drainLease(key: LeasedKey, options: CallOptions): Promise<boolean>;
}
