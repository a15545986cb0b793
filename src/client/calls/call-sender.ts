/**
 * The interface through which a client's calls reach the node. Calls sends them as the application,
 * and UserCalls (auth/user-calls.ts) authorizes them as a user.
 */
import type { CommandBatch } from "../../core/kv/commands/command.ts";
import { AnswerReader, ReadBatch, READS_MAX } from "../../core/kv/reads/point-reads.ts";
import type { ResultReader, UnpackedKv } from "../../core/kv/results/result.ts";
import type { ClusterChange } from "../../core/raft/membership.ts";
import { invalidArgument, type EngineError } from "../../errors.ts";
import type { CallId, Consistency, FromNode, ToNode } from "../../node/context/boundary.ts";
import { tooMuch } from "./refusal-errors.ts";

export type RangeReply = FromNode & { readonly kind: "range" };

/** An in-flight call and the promise of its response. */
export interface Asked<K extends FromNode["kind"]> {
  readonly call: CallId;
  readonly reply: Promise<FromNode & { readonly kind: K }>;
}

/**
 * Settles one write. `take` receives the reader positioned at the write's result; if it throws an
 * EngineError, the write rejects with it.
 */
export interface WriteWaiter {
  /** Where the response goes. The long values of the result are not read while that is congested. */
  readonly outlet?: { readonly isCongested?: boolean } | undefined;
  take(reader: ResultReader): void;
  reject(error: EngineError): void;
}

export interface ReadWaiter {
  take(answer: UnpackedKv | undefined, revision: number): void;
  reject(error: EngineError): void;
}

/** A read's freshness requirements and timeout. */
export interface Freshness {
  readonly consistency: Consistency;
  readonly minRevision: number;
  readonly stalenessMsMax?: number | undefined;
  readonly timeoutMs: number;
}

export abstract class CallSender {
  /** The cluster's feature level. Commands that require a higher one are rejected locally. */
  abstract featureLevel: number;
  /** The limit on the result of one write, with its values. */
  abstract readonly resultBytesMax: number;

  /**
   * Returns the current tick's batch. The caller packs one command into it, then calls wrote().
   * Throws if the call must be rejected.
   */
  abstract writes(timeoutMs: number, isUrgent?: boolean, isOfAccounts?: boolean): CommandBatch;
  /** Registers the waiter for the command just packed into the batch from writes(). */
  abstract wrote(waiter: WriteWaiter): void;
  /** Reads one key, batched with the other reads of this tick. */
  abstract read(key: Uint8Array, options: Freshness, waiter: ReadWaiter): void;
  /** Sends an unbatched request, whose response has its own kind. */
  abstract ask<K extends FromNode["kind"]>(timeoutMs: number, question: (call: CallId) => ToNode, isWrite?: boolean): Asked<K>;
  /** Sends a one-way message, in order, at the end of the tick. */
  abstract tell(message: ToNode): void;
  /** Abandons a request. Its promise never settles. */
  abstract cancel(call: CallId): void;

  /** Reads multiple keys at one revision (0 for the current one), in a batch of their own. */
  readMany(
    keys: readonly Uint8Array[],
    revision: number,
    options: Freshness,
  ): { readonly call: CallId; readonly answers: Promise<readonly (UnpackedKv | undefined)[]> } {
    if (keys.length > READS_MAX) throw invalidArgument("keys", `cannot read more than ${READS_MAX} keys at one revision`);
    const batch = new ReadBatch();
    for (const key of keys) batch.get(key);
    const { call, reply } = this.ask<"read">(options.timeoutMs, (id) => {
      return { kind: "read", call: id, reads: batch.finish(), count: keys.length, revision, ...options };
    });
    const unpack = ({ answers }: { readonly answers: Uint8Array }): readonly (UnpackedKv | undefined)[] => {
      const reader = new AnswerReader(answers);
      return keys.map(() => {
        const answer = reader.next();
        if (answer === "leftOut") throw tooMuch();
        return answer;
      });
    };
    return { call, answers: reply.then(unpack) };
  }

  range(request: Omit<ToNode & { readonly kind: "range" }, "kind" | "call">): Asked<"range"> {
    return this.ask(request.timeoutMs, (call) => ({ kind: "range", call, ...request }));
  }

  /**
   * Sends a read-only transaction, transferring ownership of the packed bytes to the node.
   * `bytesMax` limits the response size; 0 means the node's own limit.
   */
  readTxn(txn: Uint8Array, options: Freshness, bytesMax = 0): Asked<"written"> {
    return this.ask(options.timeoutMs, (call) => ({ kind: "readTxn", call, txn, bytesMax, ...options }));
  }

  members(timeoutMs: number): Asked<"members"> {
    return this.ask(timeoutMs, (call) => ({ kind: "members", call, timeoutMs }));
  }

  leases(timeoutMs: number): Asked<"leases"> {
    return this.ask(timeoutMs, (call) => ({ kind: "leases", call, consistency: "linearizable", minRevision: 0, timeoutMs }));
  }

  lease(lease: string, keys: boolean, timeoutMs: number): Asked<"lease"> {
    return this.ask(timeoutMs, (call) => ({
      kind: "lease",
      call,
      lease,
      keys,
      consistency: "linearizable",
      minRevision: 0,
      timeoutMs,
    }));
  }

  /** If `to` is undefined, the most up-to-date voter takes over. */
  moveLeader(to: string | undefined, timeoutMs: number): Asked<"moved"> {
    return this.ask(timeoutMs, (call) => ({ kind: "moveLeader", call, to, timeoutMs }), true);
  }

  changeMember(change: ClusterChange, timeoutMs: number): Asked<"memberChanged"> {
    return this.ask(timeoutMs, (call) => ({ kind: "changeMember", call, change, timeoutMs }), true);
  }

  inspect(timeoutMs: number, limitsOf?: "all"): Asked<"inspect"> {
    return this.ask(timeoutMs, (call) => ({ kind: "inspect", call, timeoutMs, limitsOf }));
  }

  /** A `revision` of 0 means the latest revision applied by this node. */
  hash(revision: number, timeoutMs: number): Asked<"hash"> {
    return this.ask(timeoutMs, (call) => ({ kind: "hash", call, revision, timeoutMs }));
  }

  /**
   * Requests the next chunk of a backup. A `backup` of 0 starts a new one, which that call's ID
   * then identifies.
   */
  backup(backup: CallId, timeoutMs: number): Asked<"backup"> {
    return this.ask(timeoutMs, (call) => ({ kind: "backup", call, backup, timeoutMs }));
  }

  /** Requests the auth status and, optionally, the users or roles. */
  accounts(list: "none" | "users" | "roles", timeoutMs: number): Asked<"accounts"> {
    return this.ask(timeoutMs, (call) => ({ kind: "accounts", call, list, timeoutMs }));
  }

  /** Requests the authors of these revisions. */
  authors(revisions: readonly number[], timeoutMs: number): Asked<"authors"> {
    return this.ask(timeoutMs, (call) => ({ kind: "authors", call, revisions, timeoutMs }));
  }
}
