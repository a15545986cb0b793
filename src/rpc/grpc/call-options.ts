/** The options of a client's call, and what a call needs from its client. */
import type { MemoryBudget } from "../http2/memory-budget.ts";
import type { ClientCall } from "./client-call.ts";

/** The options of a call. */
export interface RpcCallOptions {
  /**
   * The time after which the call fails with DEADLINE_EXCEEDED. The server is told of it. If it is
   * 0 or less, the call fails at once. Default: no limit.
   */
  readonly timeoutMs?: number;
  /**
   * Aborting this signal cancels the call. It fails with CANCELLED, and the signal's reason is the
   * cause.
   */
  readonly signal?: AbortSignal;
  /** Further headers of the request: a name in lower case, its value, the next name, and so on. */
  readonly headers?: readonly string[];
}

/** A call reaches its client through this interface. */
export interface CallOwner {
  readonly messageBytesMax: number;
  /** Counts the requests that wait for a connection. */
  readonly sendMemory: MemoryBudget;
  /** Finds a connection for the call, now or later. */
  dispatch(call: AnyClientCall): void;
  /** Tells the client that the call has a result. */
  onSettled(call: AnyClientCall): void;
}

/** A call of any method, for code that does not depend on the types of messages. */
export type AnyClientCall = ClientCall<any, any>;
