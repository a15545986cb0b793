/** State and helpers shared by all services of a server thread. */
import { CommandError, type RejectionCode } from "../../core/kv/rejections.ts";
import type { CommandBatch } from "../../core/kv/commands/command.ts";
import type { ResultReader } from "../../core/kv/results/result.ts";
import type { EngineError } from "../../errors.ts";
import type { CallContext } from "../../rpc/index.ts";
import { ByteBudget } from "../../host/memory/byte-budget.ts";
import type { Backend } from "./backend.ts";
import { etcdError, toWireError, type EtcdErrorName } from "./etcd-errors.ts";
import { ResponseHeaderEncoder } from "./kv-responses.ts";
import type { MessageInit } from "../../wire/schema/messages.ts";
import { LargeRevisionLimiter } from "./large-revision.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import type { RpcError } from "../../rpc/grpc/status.ts";
import { FairQueue } from "../../client/auth/fair-queue.ts";
import type { WriteClass } from "../../client/calls/call-sender.ts";

/**
 * Maximum number of concurrent passes that only compute the size of a range. Each holds a page in memory, so
 * too many at once would exhaust it.
 */
const RANGE_SIZING_PASSES_MAX = 4;

export type ResponseHeader = MessageInit<"etcdserverpb.ResponseHeader">;

export class ServiceContext {
  readonly backend: Backend;
  readonly headerEncoder: ResponseHeaderEncoder;
  readonly largeRevisions: LargeRevisionLimiter = new LargeRevisionLimiter();
  readonly sizingQueue: FairQueue = new FairQueue({ limit: "sizing", maxRunning: RANGE_SIZING_PASSES_MAX, maxWaiting: Infinity });
  /** Memory budget for calls that wait for other clients, such as for a lock or a job. */
  readonly waiterBudget: ByteBudget;
  /** Returns this member's advertised client URLs. */
  readonly clientUrls: () => readonly string[];
  /** Idle time after which a watch that requested progress notifications gets one. */
  readonly watchProgressMs: number;
  readonly #stopCallbacks = new Set<() => void>();
  #isStopped = false;

  constructor(backend: Backend, clientUrls: () => readonly string[], watchProgressMs: number) {
    this.backend = backend;
    this.watchProgressMs = watchProgressMs;
    this.clientUrls = clientUrls;
    this.waiterBudget = new ByteBudget(backend.maxWatchesBytes);
    this.headerEncoder = new ResponseHeaderEncoder(backend.client, () => backend.node.term);
  }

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

  /** Like onStop(), but also calls back, with the reason, if the call is canceled. */
  onEnd(call: CallContext, callback: (cancellation?: RpcError) => void): () => void {
    const unregister = this.onStop(() => callback());
    call.onCancel((reason) => {
      unregister();
      callback(reason);
    });
    return unregister;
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
  header(revision: number = this.backend.node.hasCaughtUp === true ? this.backend.revision() : 0): ResponseHeader {
    const { clusterId, memberId } = this.backend.client;
    if (clusterId === "") throw etcdError("noLeader");
    return { cluster_id: clusterId, member_id: memberId, revision, raft_term: this.backend.node.term };
  }

  /**
   * Rejects the call if the client requires a leader and there is none. Unlike in etcd, a learner does not
   * reject calls, because it forwards them to the leader.
   */
  checkLeader(call: CallContext): void {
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
    writeClass: WriteClass = "normal",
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
        pack(this.backend.currentBatch(writeClass));
        this.backend.submit(waiter, caller);
      } catch (error) {
        reject(toPackingError(error) as Error);
      }
    });
  }

  /** Writes a command whose response has only a header. */
  writeForHeader(caller: Caller, pack: (batch: CommandBatch) => void): Promise<{ readonly header: ResponseHeader }> {
    return this.write(caller, pack, (reader) => ({ header: this.header(reader.revision) }));
  }
}

const PACKING_ERRORS: Readonly<Partial<Record<RejectionCode, EtcdErrorName>>> = {
  txnOps: "tooManyOps",
  txnDepth: "tooManyOps",
  duplicateKey: "duplicateKey",
  ttlMs: "leaseTtlTooLarge",
  leaseId: "leaseNotFound",
  leaseAndTtl: "leaseProvided",
};

/** Maps an error from packing a command to a client-facing error. */
export function toPackingError(error: unknown): unknown {
  return error instanceof CommandError
    ? etcdError(PACKING_ERRORS[error.rejection.code] ?? "requestTooLarge")
    : toWireError(error);
}
