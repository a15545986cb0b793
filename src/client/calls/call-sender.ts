/**
 * The interface through which a client's calls reach the node. Calls sends them as the application,
 * and UserCalls (engine/auth/user-calls.ts) authorizes them as a user.
 */
import type { CommandBatch } from "../../core/kv/commands/command.ts";
import type { ResultReader } from "../../core/kv/results/result.ts";
import type { ClusterChange } from "../../core/raft/membership.ts";
import type { EngineError } from "../../errors.ts";
import type { CallId, FromNode, ToNode, ReadCall, TimedCall } from "../../protocol/messages.ts";
import type { UnpackedKv } from "../../core/kv/table/packed-kv.ts";

export type RangeReply = FromNode & { readonly kind: "range" };

export interface InFlightCall<K extends FromNode["kind"]> {
  readonly call: CallId;
  readonly reply: Promise<FromNode & { readonly kind: K }>;
}

/**
 * Settles one write. `onResult` receives the reader positioned at the write's result; if it throws an
 * EngineError, the write rejects with it.
 */
export interface WriteWaiter {
  /** The response's destination. While it is congested, the result's omitted values are not fetched. */
  readonly outlet?: { readonly isCongested?: boolean } | undefined;
  onResult(reader: ResultReader): void;
  reject(error: EngineError): void;
}

export interface ReadWaiter {
  onResult(kv: UnpackedKv | undefined, revision: number): void;
  reject(error: EngineError): void;
}

/** In milliseconds. Undefined stands for an attached engine's default, which a takeover suspends. */
export type Timeout = number | undefined;

/** A message whose timeout Calls has yet to fill in. */
export type Unsent<Message = ToNode> = Message extends TimedCall
  ? Omit<Message, "timeoutMs"> & { readonly timeoutMs: Timeout }
  : Message;

/** A read's freshness requirements and timeout. */
export type Freshness = Omit<Unsent<ReadCall>, "call" | "issuedAt">;

/**
 * Decides how a write is batched, and which reserved capacity it may use.
 *
 *   normal    the default
 *   renewal   renews a lease, and so must not queue behind other writes
 *   admin     changes the auth store, for which administrators have reserved capacity
 *   leased    its response waits for the holders of read leases, so it shares a batch only with its like
 */
export type WriteClass = "normal" | "renewal" | "admin" | "leased";

export abstract class CallSender {
  /** The cluster's feature level. Commands that require a higher one are rejected locally. */
  abstract featureLevel: number;
  /** The limit on the result of one write, with its values. */
  abstract readonly maxResultBytes: number;

  /** The number of calls whose response is due soon, unlike that of a long poll, if this sender counts them. */
  get backlog(): number {
    return 0;
  }

  /**
   * Returns the current tick's batch. The caller packs one command into it, then calls finishWrite().
   * Throws if the call must be rejected.
   */
  abstract beginWrite(timeoutMs: Timeout, writeClass?: WriteClass): CommandBatch;
  /** Registers the waiter for the command just packed into the batch from beginWrite(). */
  abstract finishWrite(waiter: WriteWaiter): void;
  /** Reports how many jobs or locks the last write acquires or releases. This may send the batch before the tick ends. */
  onCostlyWork(_count: number): void {}
  /** Sends at the end of this tick, also the calls of callbacks that are already deferred. Those would wait for the next. */
  flushSoon(): void {}
  /** Reads one key, batched with the other reads of this tick. */
  abstract read(key: Uint8Array, options: Freshness, waiter: ReadWaiter): void;
  /** Sends an unbatched request, whose response has its own kind. */
  abstract request<K extends FromNode["kind"]>(
    timeoutMs: Timeout,
    createRequest: (call: CallId) => Unsent,
    isWrite?: boolean,
  ): InFlightCall<K>;
  /** Sends a one-way message, in order, at the end of the tick. */
  abstract send(message: ToNode): void;
  /** Abandons a request. Its promise never settles. */
  abstract cancel(call: CallId): void;

  range(request: Omit<Unsent<ToNode & { readonly kind: "range" }>, "kind" | "call">): InFlightCall<"range"> {
    return this.request(request.timeoutMs, (call) => ({ kind: "range", call, ...request }));
  }

  /**
   * Sends a read-only transaction, transferring ownership of the packed bytes to the node.
   * `maxBytes` limits the response size; 0 means the node's own limit.
   */
  readTxn(txn: Uint8Array, options: Freshness, maxBytes = 0): InFlightCall<"written"> {
    return this.request(options.timeoutMs, (call) => ({ kind: "readTxn", call, txn, maxBytes, ...options }));
  }

  members(timeoutMs: Timeout): InFlightCall<"members"> {
    return this.request(timeoutMs, (call) => ({ kind: "members", call, timeoutMs }));
  }

  /** If `to` is undefined, the most up-to-date voter takes over. */
  moveLeader(to: string | undefined, timeoutMs: Timeout): InFlightCall<"leaderMoved"> {
    return this.request(timeoutMs, (call) => ({ kind: "moveLeader", call, to, timeoutMs, isAutomatic: true }), true);
  }

  changeMember(change: ClusterChange, timeoutMs: Timeout): InFlightCall<"memberChanged"> {
    return this.request(timeoutMs, (call) => ({ kind: "changeMember", call, change, timeoutMs }), true);
  }

  inspect(timeoutMs: Timeout): InFlightCall<"inspect"> {
    return this.request(timeoutMs, (call) => ({ kind: "inspect", call, timeoutMs }));
  }

  /**
   * Requests the next chunk of a snapshot. A `snapshot` of 0 starts a new one, which that call's ID
   * then identifies.
   */
  snapshot(snapshot: CallId, timeoutMs: Timeout, etcdClusterId?: string): InFlightCall<"snapshot"> {
    return this.request(timeoutMs, (call) => ({ kind: "snapshot", call, snapshot, timeoutMs, etcdClusterId }));
  }
}
