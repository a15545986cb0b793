/**
 * State and helpers shared by all services of a server: the backend, response headers and admission
 * checks.
 */
import { CommandError, type RefusalCode } from "../core/kv/refusals.ts";
import type { CommandBatch } from "../core/kv/commands/command.ts";
import type { ResultReader } from "../core/kv/results/result.ts";
import type { EngineError } from "../errors.ts";
import type { CallContext } from "../rpc/index.ts";
import { ByteBudget } from "../host/byte-budget.ts";
import type { Backend } from "./backend.ts";
import { etcdError, wireError } from "./etcd-errors.ts";
import { ResponseHeads } from "./kv-responses.ts";
import type { MessageInit } from "./schema/messages.ts";
import { FewAtATime } from "./few-at-a-time.ts";
import { LongRevisions } from "./long-revision.ts";
import type { Caller } from "../core/kv/accounts/caller.ts";

/** Maximum number of ranges measured concurrently. */
const MEASURED_MAX = 4;

export class ServiceContext {
  readonly backend: Backend;
  readonly heads: ResponseHeads;
  readonly longRevisions: LongRevisions = new LongRevisions();
  /**
   * Limits concurrent passes that only compute a range's size. Too many first pages would not fit
   * in memory.
   */
  readonly measured: FewAtATime = new FewAtATime(MEASURED_MAX);

  /** Memory budget for calls that wait for a lock or observe an election. */
  readonly waiters: ByteBudget;

  /** Returns this member's advertised client URLs. */
  readonly clientUrls: () => readonly string[];

  /** Idle time after which a watch that requested progress notifications gets one. */
  readonly watchProgressMs: number;

  constructor(backend: Backend, clientUrls: () => readonly string[], watchProgressMs: number) {
    this.backend = backend;
    this.watchProgressMs = watchProgressMs;
    this.clientUrls = clientUrls;
    this.waiters = new ByteBudget(backend.watchesBytesMax);
    this.heads = new ResponseHeads(backend, () => backend.node.term);
  }

  readonly #stopping = new Set<() => void>();
  #isStopped = false;

  /**
   * Registers a shutdown callback for a call that could block indefinitely. Returns a function that
   * unregisters it.
   */
  onStop(callback: () => void): () => void {
    this.#stopping.add(callback);
    // A running call may start waiting after the server has stopped, and must still end.
    if (this.#isStopped) queueMicrotask(() => this.#runOne(callback));
    return () => this.#stopping.delete(callback);
  }

  #runOne(callback: () => void): void {
    if (this.#stopping.delete(callback)) callback();
  }

  /** Terminates all waiting calls. */
  stop(): void {
    this.#isStopped = true;
    for (const callback of [...this.#stopping]) this.#runOne(callback);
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
   * Rejects the call if the client requires a leader and there is none. Learners serve all
   * requests, since they forward to the leader.
   */
  admit(call: CallContext): void {
    if (this.backend.node.leader === undefined && call.header("hasleader") === "true") throw etcdError("noLeader");
  }

  /**
   * Writes one command as the caller's. `take` reads its result. Rejects with an error for clients. An urgent
   * command does not wait for others. A result with long values waits while `outlet` is congested.
   */
  write<T>(
    caller: Caller | undefined,
    add: (batch: CommandBatch) => void,
    take: (reader: ResultReader) => T | Promise<T>,
    isUrgent = false,
    outlet?: CallContext,
  ): Promise<T> {
    return new Promise((resolve, reject) => {
      try {
        const waiter = {
          outlet,
          take: (reader: ResultReader): void => {
            try {
              resolve(take(reader));
            } catch (error) {
              reject(error as Error);
            }
          },
          reject: (error: EngineError): void => reject(wireError(error) as Error),
        };
        add(this.backend.writes(isUrgent));
        this.backend.wrote(waiter, caller);
      } catch (error) {
        reject(packingStatus(error) as Error);
      }
    });
  }
}

/** Maps an error from packing a command to a client-facing error. */
export function packingStatus(error: unknown): unknown {
  return error instanceof CommandError ? refusal(error.refusal.code) : wireError(error);
}

function refusal(code: RefusalCode): Error {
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
