/** Client call options, and the interface between a call and its client. */
import type { MemoryBudget } from "../http2/memory-budget.ts";
import type { ClientCall } from "./client-call.ts";

export interface RpcCallOptions {
  /**
   * Timeout after which the call fails with DEADLINE_EXCEEDED. It is propagated to the server. If
   * zero or negative, the call fails immediately. Default: none.
   */
  readonly timeoutMs?: number;
  /** Aborting this signal fails the call with CANCELLED, with the signal's reason as the cause. */
  readonly signal?: AbortSignal;
  /** Extra request headers, as a flat list of alternating lowercase names and values. */
  readonly headers?: readonly string[];
}

/** A call's interface to its client. */
export interface CallOwner {
  readonly messageBytesMax: number;
  /** Budget for requests that are waiting for a connection. */
  readonly sendMemory: MemoryBudget;
  /** Assigns the call to a connection, now or later. */
  dispatch(call: AnyClientCall): void;
  /** Notifies the client that the call has settled. */
  onSettled(call: AnyClientCall): void;
}

/** A call of any method, for code that does not depend on message types. */
export type AnyClientCall = ClientCall<any, any>;
