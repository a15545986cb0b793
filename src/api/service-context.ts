/**
 * The things that all services of a server need: the backend, the header of the responses, and the
 * checks before a call.
 */
import { CommandError, type RefusalCode } from "../core/kv/refusals.ts";
import type { CommandBatch } from "../core/kv/commands/command.ts";
import type { ResultReader } from "../core/kv/results/result.ts";
import type { EngineError } from "../errors.ts";
import type { CallContext } from "../rpc/index.ts";
import { AnswerRoom } from "./answer-room.ts";
import type { Backend } from "./backend.ts";
import { etcdError, wireError } from "./etcd-errors.ts";
import { ResponseHeads } from "./kv-responses.ts";
import type { MessageInit } from "./schema/messages.ts";
import { FewAtATime } from "./few-at-a-time.ts";
import { LongRevisions } from "./long-revision.ts";
import type { Caller } from "../core/kv/accounts/caller.ts";

/** The number of ranges that are measured at a time. */
const MEASURED_MAX = 4;

/** The context of one server. */
export class ServiceContext {
  readonly backend: Backend;
  readonly heads: ResponseHeads;
  readonly longRevisions: LongRevisions = new LongRevisions();
  /**
   * Limits the ranges that are read only to measure their length. With many at a time, their first
   * pages would not fit into the memory.
   */
  readonly measured: FewAtATime = new FewAtATime(MEASURED_MAX);

  /** The memory for calls that wait for a lock or observe an election. */
  readonly waiters: AnswerRoom;

  /** Returns the URLs at which clients reach this member. */
  readonly clientUrls: () => readonly string[];

  /**
   * How long a watch may get nothing until it is told its progress, if it has asked for such
   * notices.
   */
  readonly watchProgressMs: number;

  constructor(backend: Backend, clientUrls: () => readonly string[], watchProgressMs: number) {
    this.backend = backend;
    this.watchProgressMs = watchProgressMs;
    this.clientUrls = clientUrls;
    this.waiters = new AnswerRoom(backend.watchesBytesMax);
    this.heads = new ResponseHeads(backend, () => backend.node.term);
  }

  readonly #stopping = new Set<() => void>();
  #isStopped = false;

  /**
   * Calls back when the server stops, so that calls which could wait for ever end. Returns a
   * function that cancels this.
   */
  onStop(callback: () => void): () => void {
    this.#stopping.add(callback);
    // A running call may begin to wait after the server has stopped. It must end too.
    if (this.#isStopped) queueMicrotask(() => this.#runOne(callback));
    return () => this.#stopping.delete(callback);
  }

  #runOne(callback: () => void): void {
    if (this.#stopping.delete(callback)) callback();
  }

  /** Ends all calls that wait. */
  stop(): void {
    this.#isStopped = true;
    for (const callback of [...this.#stopping]) this.#runOne(callback);
  }

  /**
   * Returns the header of a response as a message. Default: the newest revision that this node has
   * applied, or none until a restarted node has caught up. Throws if the member waits for its cluster, whose id nobody knows yet.
   */
  header(
    revision: number = this.backend.node.hasCaughtUp ? this.backend.revision() : 0,
  ): MessageInit<"etcdserverpb.ResponseHeader"> {
    const { backend } = this;
    if (backend.clusterId === "") throw etcdError("noLeader");
    return { cluster_id: backend.clusterId, member_id: backend.memberId, revision, raft_term: backend.node.term };
  }

  /**
   * Refuses the call if there is no leader and the client has asked for that check. Learners serve
   * everything, because they ask the leader.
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

/** Returns the error for clients that belongs to an error while packing a command. */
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
