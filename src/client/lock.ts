/** Locks and elections as their users see them. docs/guides/locks.md says what a lock cannot promise. */
import type { CallOptions, KeyValue, ReadOptions, Value } from "./kv.ts";
import type { Held } from "./lease.ts";
import type { Op, Txn, TxnResult } from "./transaction.ts";

/** How a lock, a leadership or a job is held. */
export interface HoldingOptions {
  /** If the holder dies, the next one waits at most this long. The default is 10,000. */
  readonly ttlMs?: number | undefined;
  /** The value of the holder's key, by which a TIMEOUT names it. The default is "HOST/PID". */
  readonly owner?: string | undefined;
  /** The renewals stop if the application's thread has not run for this long. The default is 30,000. */
  readonly appLagMsMax?: number | undefined;
  /**
   * After this time the holder's signal aborts, and the next one is let in. That ends a holder
   * which hangs in an `await`. By default there is no limit.
   */
  readonly heldMsMax?: number | undefined;
}

/** `signal` and `timeoutMs` concern only the waiting. They have no effect on a lock that is held. */
export interface LockOptions extends HoldingOptions, CallOptions {}

/** Everybody who works under a lock gets this. Its members also work when destructured. */
export interface HeldContext extends Pick<Held, "signal" | "remainingMs" | "throwIfLost"> {
  /**
   * The revision at which the holder's key was created. Each holder of a name has a higher token
   * than all before it. Send it with each write to another system, and refuse lower ones there.
   */
  readonly token: number;
  /**
   * Does the transaction only if the lock is held at the revision at which it is applied.
   * Otherwise it rejects with LOST, and neither branch has run.
   */
  txn<const S extends readonly Op[] = readonly [], const F extends readonly Op[] = readonly []>(
    txn: Txn<S, F>,
    options?: CallOptions,
  ): Promise<TxnResult<S, F>>;
}

/** A lock that is held. Its signal also aborts if somebody deletes its key or revokes its lease. */
export interface Lock extends Held, HeldContext {
  readonly name: string;
  /** The name, a slash, and the id of the lock's lease, as in etcd's package `concurrency`. */
  readonly key: string;
  /** Aborts the signal and lets the next one in. Rejects if the cluster does not confirm that. */
  release(options?: CallOptions): Promise<void>;
  /** Tries release() for a second, and then lets the lease run out. It never rejects. */
  close(): Promise<void>;
}

export interface CampaignOptions extends LockOptions {
  /** Observers see this value while this candidate leads. The default is `owner`. */
  readonly value?: Value | undefined;
}

/** Chooses one leader among applications. That leader has nothing to do with Raft's. */
export interface Election {
  /** Resolves when all earlier candidates are gone. Without `timeoutMs` it waits without a limit. */
  campaign(options?: CampaignOptions): Promise<Leadership>;
  /** Returns the leader's key and value, or undefined if there is no candidate. */
  leader(options?: ReadOptions): Promise<KeyValue | undefined>;
  /**
   * Yields what leader() returns, now and after each change. A slow reader gets only the latest.
   * The loop ends without an error when the signal aborts or the client closes.
   */
  observe(options?: { readonly signal?: AbortSignal | undefined }): AsyncIterable<KeyValue | undefined>;
}

/** An election that was won. It is a lock whose value others observe. */
export interface Leadership extends Omit<Lock, "release"> {
  /** Changes the value without a new election. Rejects with LOST. */
  proclaim(value: Value, options?: CallOptions): Promise<void>;
  /** Does what Lock.release() does. */
  resign(options?: CallOptions): Promise<void>;
}
