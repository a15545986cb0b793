/** Public types for locks, semaphores and leader election. See docs/locks.md for what a lock cannot guarantee. */
import type { CallOptions, KeyValue, ReadOptions, Value } from "../../client/kv.ts";
import type { HeldResource } from "../../client/lease.ts";
import type { Op, Txn, TxnResult } from "../../client/transaction.ts";
import type { LeaseId } from "../../client/common-types.ts";
import type { StoredError } from "../../client/stored-error.ts";

/** Options for holding a lock, leadership or task. */
export interface HoldOptions {
  /** Maximum time that the next waiter is delayed if the holder is killed. Defaults to the client's `leaseTtlMs`, or 10,000. */
  readonly leaseTtlMs?: number | undefined;
  /** The value of the holder's key, which identifies it in TIMEOUT errors. Defaults to "HOST/PID". */
  readonly owner?: string | undefined;
  /** Keep-alives stop if the application's thread is blocked for this long. Defaults to 30,000. */
  readonly maxAppLagMs?: number | undefined;
  /**
   * Maximum hold time, after which the holder's signal aborts and the next waiter acquires the
   * lock. Guards against a holder stuck in an `await`. Unlimited by default.
   */
  readonly maxHoldMs?: number | undefined;
}

/**
 * `signal` and `timeoutMs` apply only to acquisition and have no effect once the lock is held. When waiting for a
 * lock or a permit, `timeoutMs` defaults to `leaseTtlMs` plus 5,000.
 */
export interface PermitOptions extends HoldOptions, CallOptions {}

export interface LockOptions extends PermitOptions {
  /**
   * Any number of "shared" holders can hold the lock together, but never with an "exclusive" one,
   * which is the default. A shared request waits for earlier exclusive ones, so writers do not starve.
   */
  readonly mode?: "exclusive" | "shared" | undefined;
}

/** The context passed to code that runs under a lock. Safe to destructure. */
export interface LockContext extends Pick<HeldResource, "signal" | "remainingMs" | "throwIfLost"> {
  /**
   * The fencing token: the create revision of the holder's key, which is higher than that of every
   * earlier holder of the same name. Send it with every write to an external system, and have that
   * system reject lower tokens. Holders that may run concurrently, such as shared ones, have
   * distinct tokens in the order of their requests.
   */
  readonly token: number;
  /**
   * Runs the transaction only if the lock is still held at the revision at which it is applied.
   * Otherwise rejects with LOST, and neither branch runs.
   */
  txn<const S extends readonly Op[] = readonly [], const F extends readonly Op[] = readonly []>(
    txn: Txn<S, F>,
    options?: CallOptions,
  ): Promise<TxnResult<S, F>>;
  /**
   * Runs a command of a state machine only if the lock is still held when the command enters the machine's log. Otherwise
   * rejects with LOST. It is the machine's own execute(), with this context as the `fence`.
   */
  execute<Calls extends FencedCalls, Name extends keyof Calls>(
    machine: { readonly "~calls": Calls },
    name: Name,
    ...rest: Calls[Name]["parameters"]
  ): Promise<Calls[Name]["result"]>;
}

type FencedCalls = { readonly [name: string]: { readonly parameters: readonly unknown[]; readonly result: unknown } };

/** A held lock. Its signal also aborts if its key is deleted or its lease is revoked. */
export interface Lock extends HeldResource, LockContext {
  /** Several names are joined with commas. */
  readonly name: string;
  /**
   * The (first) name, a slash and the lock's lease ID, as in etcd's `concurrency` package. Unrelated keys under the
   * name do not block waiters, but many of them slow the lock down.
   */
  readonly key: string;
  /**
   * Aborts the signal and passes the lock to the next waiter. Rejects if the cluster does not
   * confirm the release.
   */
  release(options?: CallOptions): Promise<void>;
  /** Attempts release() for up to a second, then leaves the lease to expire. Never rejects. */
  close(): Promise<void>;
}

export interface SemaphoreOptions {
  /**
   * The maximum number of concurrent holders, from 1 to 10,000. It is not stored: each caller waits
   * until fewer than its own `permits` earlier callers remain.
   */
  readonly permits: number;
}

/**
 * A fair counting semaphore. A permit behaves like a lock, and is released within `leaseTtlMs` if its
 * holder dies. The methods correspond to lock(), tryLock() and withLock().
 */
export interface Semaphore {
  readonly name: string;
  /** The prefix of all of the semaphore's keys. Read and write permission on it is all that a user needs. */
  readonly prefix: string;
  acquire(options?: PermitOptions): Promise<Lock>;
  /** Resolves with undefined if every permit is held. */
  tryAcquire(options?: PermitOptions): Promise<Lock | undefined>;
  withPermit<T>(fn: (permit: Lock) => T): Promise<Awaited<T>>;
  withPermit<T>(options: PermitOptions | undefined, fn: (permit: Lock) => T): Promise<Awaited<T>>;
}

export interface CampaignOptions extends PermitOptions {
  /** The value that observers see while this candidate leads. Defaults to `owner`. */
  readonly value?: Value | undefined;
}

/** Leader election among application instances, unrelated to Raft leadership. */
export interface Election {
  /** Resolves once all earlier candidates are gone. Waits indefinitely unless `timeoutMs` is set. */
  campaign(options?: CampaignOptions): Promise<Leadership>;
  /** Returns the leader's key and value, or undefined if there is no candidate. */
  leader(options?: ReadOptions): Promise<KeyValue | undefined>;
  /**
   * Yields the current result of leader(), then each change. A slow consumer sees only the latest.
   * Iteration ends when the client closes, and throws ABORTED when the signal aborts.
   */
  watchLeader(options?: { readonly signal?: AbortSignal | undefined }): AsyncIterable<KeyValue | undefined>;
}

/** Leadership won in an election: a lock whose value others can observe. */
export interface Leadership extends Omit<Lock, "release"> {
  /** Changes the value without a new election. Rejects with LOST if leadership was lost. */
  proclaim(value: Value, options?: CallOptions): Promise<void>;
  /** Equivalent to Lock.release(). */
  resign(options?: CallOptions): Promise<void>;
}

export interface ForceReleaseOptions extends CallOptions {
  /** Releases only the holder with this fencing token. */
  readonly token?: number | undefined;
}

export type LockKind = "lock" | "election" | "semaphore" | "singleton" | "schedule";

export interface LockWaiter {
  readonly key: string;
  readonly lease: LeaseId;
  /** The `owner` option or an election's value, up to 256 bytes. Empty for etcd's lock clients. */
  readonly owner: string;
  readonly mode: "exclusive" | "shared";
  /** When it joined the queue. Undefined if that revision has been compacted. */
  readonly queuedAt: Date | undefined;
}

export interface LockHolder extends LockWaiter {
  readonly token: number;
  /** When it acquired the lock. For etcd's clients, undefined once that revision has been compacted. */
  readonly acquiredAt: Date | undefined;
  /** Whether it has been told to release the lock by forceRelease(). */
  readonly isReleasing: boolean;
}

export interface LockInfo {
  /** The prefix of its keys, without the final slash. For a semaphore, that starts with `__d-engine/semaphores/`. */
  readonly name: string;
  /** The name as the application wrote it. It differs from `name` only for a semaphore. */
  readonly displayName: string;
  /** An election or singleton appears as a "lock" in its holder's first two seconds, and if the holder is an etcd client. */
  readonly kind: LockKind;
  /** Set for a semaphore. */
  readonly permits: number | undefined;
  /** Oldest first, up to 100. Empty for a failing singleton that is waiting to be restarted. */
  readonly holders: readonly LockHolder[];
  /** The number of holders. */
  readonly holding: number;
  /** Oldest first, up to 100. */
  readonly waiters: readonly LockWaiter[];
  /** The number of waiters. */
  readonly waiting: number;
  /** Set for a singleton whose function has thrown in the last five minutes. */
  readonly lastFailure: TaskRun | undefined;
  /** How often that singleton has failed since it last went five minutes without failing. */
  readonly failures: number;
}

export interface TaskRun {
  readonly scheduledAt: Date;
  readonly startedAt: Date;
  /** Undefined while it runs, and if it was skipped or its replica never reported back. */
  readonly durationMs: number | undefined;
  /** "lost" means that its replica died, lost the lock or was closed before the function finished. */
  readonly outcome: "running" | "succeeded" | "failed" | "lost" | "skipped";
  /** What the function threw, or why the run was lost or skipped. */
  readonly error: StoredError | undefined;
  readonly owner: string;
  /** Whether runSchedule() started it. */
  readonly isManual: boolean;
}
