/** One entry in a lock's queue, with its lease: first as a waiter, then as the holder. */
import { EngineError } from "../../../errors.ts";
import type { Clock, Timer } from "../../../host/time/clock.ts";
import type { Fence } from "../../../client/fence.ts";
import type { Placement } from "../../../client/internal-calls.ts";
import type { CallOptions, Revision } from "../../../client/kv.ts";
import { LEASE_CLOSE_TIMEOUT_MS } from "../../../client/limits.ts";
import type { Lease } from "../../../client/lease.ts";
import type { Comparison, Op, Txn, TxnResult } from "../../../client/transaction.ts";
import type { KeyState } from "../../../client/watches/key-observer.ts";
import { withoutStack } from "../../../host/async/caller-stack.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import type { ObservedLease } from "../../../client/scope/lease-pool.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { formatCandidateKey } from "./lock-keys.ts";
import { describeRequest, type LockRequest } from "./lock-request.ts";
import { stampKeyOf } from "../../../core/feature-keys.ts";
import { isOutage } from "../../../client/scope/feature-errors.ts";
import { formatStamp } from "./lock-values.ts";
import { lockTimesOf } from "./lock-times.ts";

/**
 * A holder starts watching its key after this delay, so that a short hold needs no watch. The watch starts at the
 * acquisition's revision and therefore misses nothing.
 */
export const LOCK_WATCH_DELAY_MS = 10;
/** How long a lock is held before its holder records when it acquired it. Shorter holds cost no extra write. */
const LOCK_STAMP_DELAY_MS = 2_000;
export const KEY_LOST_REASON = "its key was deleted or overwritten, or its lease expired or was revoked";
const LEASE_LOST_REASON = "its lease was not renewed in time or was revoked";
const RELEASED_REASON = "released by its holder";

/** The loss of a key, as opposed to that of its lease or its watch. */
export class KeyLostError extends EngineError<"LOST"> {}

export class Candidate implements Fence {
  readonly request: LockRequest;
  /** The key in the first of the request's queues. */
  readonly key: string;
  /** The fencing token: the key's create revision. */
  readonly token: number;
  /** How many keys may have blocked it when it joined the queue. Infinity if they were not counted. */
  readonly keysAhead: number;
  /** Canceled with LOST as soon as the candidate cannot rely on its key, including on release. */
  readonly cancellation: Cancellation = new Cancellation();
  readonly #scope: Scope;
  readonly #clock: Clock;
  readonly #observedLease: ObservedLease;
  readonly #lease: Lease;
  #holdDeadline = Number.POSITIVE_INFINITY;
  #holdTimer: Timer | undefined;
  /** Starts the watches on a held lock's keys. */
  #watchTimer: Timer | undefined;
  #stampTimer: Timer | undefined;
  /** Whether the lease may have a stamp attached, which rules out reusing it. */
  #isStamped = false;
  #heldAtRevision = 0;
  #heldAt = 0;
  #isReleased = false;
  /** Set once finish() owns the lease, which may then pass to another lock. */
  #isFinishing = false;
  #finishing: Promise<void> | undefined;

  constructor(scope: Scope, request: LockRequest, observedLease: ObservedLease, key: string, placement: Placement) {
    this.#scope = scope;
    this.#clock = scope.host.clock;
    this.#observedLease = observedLease;
    this.#lease = observedLease.lease;
    this.request = request;
    this.key = key;
    this.token = placement.revision;
    this.keysAhead = placement.keysAhead;
    observedLease.onLost = () => this.markLost(LEASE_LOST_REASON);
    if (observedLease.isLost) this.markLost(LEASE_LOST_REASON);
  }

  /** False if the candidate could acquire the lock as soon as it joined. */
  get mayBeBlocked(): boolean {
    return this.keysAhead >= this.request.permits;
  }

  /** Returns the key that this candidate has, or would have, in a queue. */
  keyIn(name: string): string {
    return formatCandidateKey(name, this.#lease.id);
  }

  /** Starts holding the lock, which no older candidate blocks any more. The keys existed at `revision`. */
  hold(revision: Revision, requestedAt: number): void {
    const { maxHoldMs } = this.request;
    this.#heldAtRevision = revision;
    this.#heldAt = this.#clock.now();
    lockTimesOf(this.#scope.host, this.request.kind)?.wait.add(this.#heldAt - requestedAt);
    this.#watchTimer = this.#clock.setTimer(LOCK_WATCH_DELAY_MS, () => this.#watchKeys());
    if (maxHoldMs === Number.POSITIVE_INFINITY) return;
    this.#holdDeadline = this.#clock.now() + maxHoldMs;
    this.#holdTimer = this.#clock.setTimer(maxHoldMs, () => this.onHoldTimeout());
  }

  /** Starts watching the holder's keys, from the revision at which it acquired the lock. */
  #watchKeys(): void {
    this.#watchTimer = undefined;
    for (const name of this.request.names) this.#watchKeyIn(name);
    this.#stampLater();
  }

  /** Records when the lock was acquired. The stamp only informs operators, so an error is not reported. */
  #stampLater(): void {
    if (this.cancellation.isCancelled() || this.#scope.host.isEtcd === true) return;
    this.#stampTimer = this.#clock.setTimer(LOCK_STAMP_DELAY_MS, () => {
      this.#stampTimer = undefined;
      this.#isStamped = true;
      const { kind, names } = this.request;
      const value = formatStamp({ kind, at: this.#clock.wallNow() - (this.#clock.now() - this.#heldAt) });
      const success = names.map((name) => ({ put: stampKeyOf(this.keyIn(name)), value, lease: this.#lease.id }));
      this.#scope.client.txn({ compare: this.#ownershipComparisons(), success }).catch((error: unknown) => {
        if (isOutage(error)) this.#stampLater();
      });
    });
    this.#stampTimer.unref?.();
  }

  #watchKeyIn(name: string): void {
    this.#scope.internalCalls.observeKey(this.#scope.namespace + this.keyIn(name), {
      fromRevision: this.#heldAtRevision + 1,
      until: this.cancellation,
      onState: (state) => this.#checkKey(state),
      onError: (error) => this.markLost(`failed to watch its key: ${error.message}`),
    });
  }

  #checkKey({ kv, reason }: KeyState): void {
    // Restoring a backup can resurrect an older candidate.
    if (reason === "restored" || kv?.createRevision !== this.token || kv.lease !== this.#lease.id) this.markLost(KEY_LOST_REASON);
  }

  onHoldTimeout(): void {
    this.markLost("held for longer than maxHoldMs");
    this.close().catch(() => {}); // Never rejects.
  }

  remainingMs(): number {
    if (this.cancellation.isCancelled()) return 0;
    return Math.max(0, Math.min(this.#lease.remainingMs(), this.#holdDeadline - this.#clock.now()));
  }

  /** Checks the clocks directly, because the timers may not have fired yet. */
  isLost(): boolean {
    if (this.cancellation.isCancelled()) return true;
    if (this.#holdTimer !== undefined && this.#clock.now() >= this.#holdDeadline) this.onHoldTimeout();
    else if (this.#lease.remainingMs() === 0) this.markLost(LEASE_LOST_REASON);
    return this.cancellation.isCancelled();
  }

  throwIfLost(): void {
    if (this.isLost()) this.cancellation.throwIfCancelled();
  }

  /** Aborts the signal and stops the keep-alives. The holder has the remaining TTL to stop its work. */
  markLost(reason: string): void {
    this.#cancel(reason);
    if (!this.#isFinishing) this.#lease.abandon();
  }

  async txn<S extends readonly Op[], F extends readonly Op[]>(txn: Txn<S, F>, options?: CallOptions): Promise<TxnResult<S, F>> {
    this.throwIfLost();
    const outer = await this.#scope.client.txn(
      { compare: this.#ownershipComparisons(), success: [{ txn: txn as Txn }] },
      options,
    );
    if (outer.succeeded) return { ...outer.results[0], revision: outer.revision } as TxnResult<S, F>;
    this.markLost(KEY_LOST_REASON);
    throw this.cancellation.reason!;
  }

  /** Revokes the lease, which deletes the key in the same round trip. */
  async release(options?: CallOptions): Promise<void> {
    if (this.#isFinishing) return await this.#finishing?.catch(() => {});
    this.#markReleased();
    await this.#lease.revoke(options);
  }

  async close(): Promise<void> {
    if (this.#isFinishing) return await this.#finishing?.catch(() => {});
    this.#markReleased();
    await this.#lease.close();
  }

  /**
   * Deletes the key, and throws LOST if the lock had already been lost. The watch may not have
   * delivered a deletion yet, so this checks with the cluster, falling back to the lease deadline
   * if it does not respond. The lease then returns to the pool, or is revoked in the background.
   */
  finish(): Promise<void> | undefined {
    if (this.#isReleased) return undefined;
    this.throwIfLost();
    this.#isReleased = this.#isFinishing = true;
    this.#cancel(RELEASED_REASON);
    this.#finishing = this.#deleteKeys().then(
      (wasHeld) => this.#onDeleted(wasHeld),
      () => void this.#lease.close(),
    );
    return this.#finishing;
  }

  /** Resolves with whether the keys were still this candidate's. */
  #deleteKeys(): Promise<boolean> {
    const { names } = this.request;
    const { internalCalls, namespace } = this.#scope;
    const { token } = this;
    const { id } = this.#lease;
    if (names.length === 1) return internalCalls.deleteCandidate(namespace + this.key, token, id, LEASE_CLOSE_TIMEOUT_MS);
    const success = names.map((name) => ({ delete: this.keyIn(name), prevKv: true }));
    return this.#scope.client
      .txn({ success }, { timeoutMs: LEASE_CLOSE_TIMEOUT_MS })
      .then(({ results }) => results.every(({ prevKvs: [kv] }) => kv?.createRevision === token && kv.lease === id));
  }

  #onDeleted(wasHeld: boolean): void {
    if (!wasHeld || this.#isStamped || this.#scope.isClosed || !this.#scope.leasePool.offer(this.#observedLease))
      void this.#lease.close();
    if (!wasHeld) throw this.#lostError(KEY_LOST_REASON);
  }

  #markReleased(): void {
    this.#isReleased ||= this.remainingMs() > 0;
    this.markLost(this.#isReleased ? RELEASED_REASON : LEASE_LOST_REASON);
  }

  #cancel(reason: string): void {
    if (this.#heldAtRevision > 0 && !this.cancellation.isCancelled())
      lockTimesOf(this.#scope.host, this.request.kind)?.hold.add(this.#clock.now() - this.#heldAt);
    this.#holdTimer?.cancel();
    this.#stampTimer?.cancel();
    this.#watchTimer?.cancel();
    // Every release aborts the signal, and a stack trace for its reason would cost a quarter as much as the whole lock.
    this.cancellation.cancel(() => withoutStack(() => this.#lostError(reason)));
  }

  #ownershipComparisons(namespace = ""): Comparison[] {
    const { token: createRevision } = this;
    return this.request.names.map((name) => ({ key: namespace + this.keyIn(name), createRevision, lease: this.#lease.id }));
  }

  toComparisons(): Comparison[] {
    return this.#ownershipComparisons(this.#scope.namespace);
  }

  createLostError(): EngineError {
    return this.#lostError(KEY_LOST_REASON);
  }

  #lostError(reason: string): EngineError {
    const { resource, name } = this.request;
    const LostError = reason === KEY_LOST_REASON ? KeyLostError : EngineError;
    return new LostError("LOST", `${describeRequest(this.request)} was lost: ${reason}`, { resource, name, token: this.token });
  }
}
