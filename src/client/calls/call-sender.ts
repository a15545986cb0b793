/**
 * The calls of a client reach their node through this interface. Calls sends them as the
 * application's, and UserCalls (auth/user-calls.ts) judges them as a user's.
 */
import type { CommandBatch } from "../../core/kv/commands/command.ts";
import { AnswerReader, ReadBatch, READS_MAX } from "../../core/kv/reads/point-reads.ts";
import type { ResultReader, UnpackedKv } from "../../core/kv/results/result.ts";
import type { ClusterChange } from "../../core/raft/membership.ts";
import { invalidArgument, type EngineError } from "../../errors.ts";
import type { CallId, Consistency, FromNode, ToNode } from "../../node/context/boundary.ts";
import { tooMuch } from "./refusal-errors.ts";

export type RangeReply = FromNode & { readonly kind: "range" };

/** A call under way, with the promise of its answer. */
export interface Asked<K extends FromNode["kind"]> {
  readonly call: CallId;
  readonly reply: Promise<FromNode & { readonly kind: K }>;
}

/**
 * The promise of one write. `take` reads the write's own result, at which the reader stands. If it
 * throws an EngineError, the write rejects with that.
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

/** How new the answer must be, and how long the call may take. */
export interface Freshness {
  readonly consistency: Consistency;
  readonly minRevision: number;
  readonly stalenessMsMax?: number | undefined;
  readonly timeoutMs: number;
}

export abstract class CallSender {
  /** The feature level of the cluster. Commands that are newer are refused here. */
  abstract featureLevel: number;
  /** The limit on the result of one write, with its values. */
  abstract readonly resultBytesMax: number;

  /**
   * Returns the batch of the tick. The caller packs one command into it and then calls wrote().
   * Throws the error with which the caller's promise must reject.
   */
  abstract writes(timeoutMs: number, isUrgent?: boolean, isOfAccounts?: boolean): CommandBatch;
  /** Says that the command is in the batch that writes() has returned. */
  abstract wrote(waiter: WriteWaiter): void;
  /** Reads one key, together with the other reads of this tick. */
  abstract read(key: Uint8Array, options: Freshness, waiter: ReadWaiter): void;
  /** Sends a question that is not part of a batch. Its answer has its own kind. */
  abstract ask<K extends FromNode["kind"]>(timeoutMs: number, question: (call: CallId) => ToNode, isWrite?: boolean): Asked<K>;
  /** Sends a message that gets no answer here. It leaves with the tick, in order. */
  abstract tell(message: ToNode): void;
  /** Gives a question up. Its promise never settles. */
  abstract cancel(call: CallId): void;

  /**
   * Reads many keys, all as of one revision. 0 means the present one. They have a batch of their
   * own.
   */
  readMany(
    keys: readonly Uint8Array[],
    revision: number,
    options: Freshness,
  ): { readonly call: CallId; readonly answers: Promise<readonly (UnpackedKv | undefined)[]> } {
    if (keys.length > READS_MAX) throw invalidArgument("keys", `at most ${READS_MAX} keys can be read as of one revision`);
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
   * Sends a transaction that only reads. The packed bytes belong to the node from now on.
   * `bytesMax` limits the answer, and 0 means the node's own limit.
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

  /** If `to` is undefined, the voter that has most of the log takes over. */
  moveLeader(to: string | undefined, timeoutMs: number): Asked<"moved"> {
    return this.ask(timeoutMs, (call) => ({ kind: "moveLeader", call, to, timeoutMs }), true);
  }

  changeMember(change: ClusterChange, timeoutMs: number): Asked<"memberChanged"> {
    return this.ask(timeoutMs, (call) => ({ kind: "changeMember", call, change, timeoutMs }), true);
  }

  inspect(timeoutMs: number, limitsOf?: "all"): Asked<"inspect"> {
    return this.ask(timeoutMs, (call) => ({ kind: "inspect", call, timeoutMs, limitsOf }));
  }

  /** `revision` 0 means the newest revision that this node has applied. */
  hash(revision: number, timeoutMs: number): Asked<"hash"> {
    return this.ask(timeoutMs, (call) => ({ kind: "hash", call, revision, timeoutMs }));
  }

  /**
   * Asks for the next piece of a backup. `backup` 0 begins a backup, and the id of that call then
   * names it.
   */
  backup(backup: CallId, timeoutMs: number): Asked<"backup"> {
    return this.ask(timeoutMs, (call) => ({ kind: "backup", call, backup, timeoutMs }));
  }

  /** Asks whether auth is on, and for the users or the roles. */
  accounts(list: "none" | "users" | "roles", timeoutMs: number): Asked<"accounts"> {
    return this.ask(timeoutMs, (call) => ({ kind: "accounts", call, list, timeoutMs }));
  }

  /** Asks who has written these revisions. */
  authors(revisions: readonly number[], timeoutMs: number): Asked<"authors"> {
    return this.ask(timeoutMs, (call) => ({ kind: "authors", call, revisions, timeoutMs }));
  }
}
