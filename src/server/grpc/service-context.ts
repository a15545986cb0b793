/**
 * State and helpers shared by all services of a server: the backend, response headers and admission
 * checks.
 */
import { CommandError, type RejectionCode } from "../../core/kv/rejections.ts";
import type { CommandBatch } from "../../core/kv/commands/command.ts";
import type { ResultReader } from "../../core/kv/results/result.ts";
import type { EngineError } from "../../errors.ts";
import type { CallContext } from "../../rpc/index.ts";
import { ByteBudget } from "../../host/byte-budget.ts";
import type { Backend } from "./backend.ts";
import { etcdError, toWireError } from "./etcd-errors.ts";
import { ResponseHeaderEncoder } from "./kv-responses.ts";
import type { MessageInit } from "../../wire/schema/messages.ts";
import { ConcurrencyLimiter } from "./concurrency-limiter.ts";
import { LargeRevisionLimiter } from "./large-revision.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";

/**
 * Maximum number of concurrent passes that only compute the size of a range. Each holds a page in memory, so
 * too many at once would exhaust it.
 */
const RANGE_SIZING_CONCURRENCY_MAX = 4;

export class ServiceContext {
  readonly backend: Backend;
  readonly headerEncoder: ResponseHeaderEncoder;
  readonly largeRevisions: LargeRevisionLimiter = new LargeRevisionLimiter();
  /**
   * Limits concurrent passes that only compute a range's size. Each holds a page in memory, so too many at
   * once would exhaust it.
   */
  readonly sizingLimiter: ConcurrencyLimiter = new ConcurrencyLimiter(RANGE_SIZING_CONCURRENCY_MAX);

  /** Memory budget for calls that wait for a lock or observe an election. */
  readonly waiterBudget: ByteBudget;

  /** Returns this member's advertised client URLs. */
  readonly clientUrls: () => readonly string[];

  /** Idle time after which a watch that requested progress notifications gets one. */
  readonly watchProgressMs: number;

  constructor(backend: Backend, clientUrls: () => readonly string[], watchProgressMs: number) {
    this.backend = backend;
    this.watchProgressMs = watchProgressMs;
    this.clientUrls = clientUrls;
    this.waiterBudget = new ByteBudget(backend.maxWatchesBytes);
    this.headerEncoder = new ResponseHeaderEncoder(backend, () => backend.node.term);
  }

  readonly #stopCallbacks = new Set<() => void>();
  #isStopped = false;

  /**
   * Registers a shutdown callback for a call that could block indefinitely. Returns a function that
   * unregisters it.
   */
  onStop(callback: () => void): () => void {
    this.#stopCallbacks.add(callback);
    // A running call may start waiting after the server has stopped, and must still end.
    if (this.#isStopped) queueMicrotask(() => this.#runStopCallback(callback));
    return () => this.#stopCallbacks.delete(callback);
  }

  #runStopCallback(callback: () => void): void {
    if (this.#stopCallbacks.delete(callback)) callback();
  }

  /** Terminates all waiting calls, such as watches and locks, so that their clients fail over to another member. */
  stop(): void {
    this.#isStopped = true;
    for (const callback of [...this.#stopCallbacks]) this.#runStopCallback(callback);
  }

  /**
   * Returns a response header as a message. The revision defaults to the latest that this node has
   * applied, or none until a restarted node has caught up. Throws while the member is still waiting
   * for its cluster and has no cluster ID.
   */
  header(
    revision: number = this.backend.node.hasCaughtUp ? this.backend.revision() : 0,
  ): MessageInit<"etcdserverpb.ResponseHeader"> {
    const { backend } = this;
    if (backend.clusterId === "") throw etcdError("noLeader");
    return { cluster_id: backend.clusterId, member_id: backend.memberId, revision, raft_term: backend.node.term };
  }

  /**
   * Rejects the call if the client requires a leader and there is none. Unlike in etcd, a learner does not
   * reject calls, because it forwards them to the leader.
   */
  admit(call: CallContext): void {
    if (this.backend.node.leader === undefined && call.header("hasleader") === "true") throw etcdError("noLeader");
  }

  /**
   * Writes one command on behalf of `caller` and decodes its result with `readResult`. Rejects with
   * a client-facing error. An urgent command skips the batching delay. A result with large values
   * is held back while `outlet` is congested.
   */
  write<T>(
    caller: Caller | undefined,
    pack: (batch: CommandBatch) => void,
    readResult: (reader: ResultReader) => T | Promise<T>,
    isUrgent = false,
    outlet?: CallContext,
  ): Promise<T> {
    return new Promise((resolve, reject) => {
      try {
        const waiter = {
          outlet,
          onResult: (reader: ResultReader): void => {
            try {
              resolve(readResult(reader));
            } catch (error) {
              reject(error as Error);
            }
          },
          reject: (error: EngineError): void => reject(toWireError(error) as Error),
        };
        pack(this.backend.currentBatch(isUrgent));
        this.backend.submit(waiter, caller);
      } catch (error) {
        reject(toPackingError(error) as Error);
      }
    });
  }
}

/** Maps an error from packing a command to a client-facing error. */
export function toPackingError(error: unknown): unknown {
  return error instanceof CommandError ? toEtcdError(error.rejection.code) : toWireError(error);
}

function toEtcdError(code: RejectionCode): Error {
  switch (code) {
    case "txnOps":
    case "txnDepth":
      return etcdError("tooManyOps");
    case "duplicateKey":
      return etcdError("duplicateKey");
    case "ttlMs":
      return etcdError("leaseTtlTooLarge");
    case "leaseId":
      return etcdError("leaseNotFound");
    case "leaseAndTtl":
      return etcdError("leaseProvided");
    default:
      return etcdError("requestTooLarge");
  }
}
