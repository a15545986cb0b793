/** One key in a lock's queue, with its lease: first as a waiter, then as the holder. */
import { EngineError, messageOf } from "../../errors.ts";
import type { Clock } from "../../host/clock.ts";
import type { Primitives } from "../../client/client.ts";
import type { CallOptions, Revision } from "../../client/kv.ts";
import { LEASE_CLOSE_TIMEOUT_MS } from "../../client/limits.ts";
import type { Lease } from "../../client/lease.ts";
import type { Comparison, Op, Txn, TxnResult } from "../../client/transaction.ts";
import type { WatchBatch } from "../../client/watch.ts";
import { Cancellation, type Undo } from "../cancellation.ts";
import type { Scope } from "../scope.ts";
import { departedSuffix, formatCandidateKey } from "./lock-keys.ts";
import type { LockRequest } from "./lock-request.ts";

export const KEY_LOST_REASON = "its key was deleted or overwritten, or its lease expired or was revoked";
const LEASE_LOST_REASON = "its lease was not renewed in time or was revoked";
const RELEASED_REASON = "released by its holder";

export class Candidate {
  readonly request: LockRequest;
  readonly key: string;
  /** The fencing token: the key's create revision. */
  readonly token: number;
  /** Canceled with LOST as soon as the candidate cannot rely on its key, including on release. */
  readonly cancellation: Cancellation = new Cancellation();
  readonly #client: Primitives;
  readonly #clock: Clock;
  readonly #lease: Lease;
  #holdDeadline = Number.POSITIVE_INFINITY;
  #isReleased = false;

  constructor(scope: Scope, request: LockRequest, lease: Lease, createRevision: Revision) {
    this.#client = scope.client;
    this.#clock = scope.host.clock;
    this.#lease = lease;
    this.request = request;
    this.key = formatCandidateKey(request.name, lease.id);
    this.token = createRevision;
    this.cancellation.onCancel(this.cancellation.cancelOnAbort(lease.signal, () => this.#lostError(LEASE_LOST_REASON)));
  }

  /** Starts holding the lock. At `revision`, the key existed and no older candidate did. */
  hold(revision: Revision): void {
    const { name, holdMsMax } = this.request;
    const isKeyLost = (batch: WatchBatch): boolean => {
      if (batch.kind === "progress") return false;
      if (batch.kind === "events") return batch.events.some((event) => departedSuffix(name, event) !== undefined);
      // Restoring a backup can resurrect an older candidate.
      return batch.reason === "restored" || batch.kvs[0]?.createRevision !== this.token || batch.kvs[0].lease !== this.#lease.id;
    };
    const watch = this.#client.watch(this.key, { fromRevision: revision + 1, onGap: "reset", progressMs: 0 });
    this.cancellation.consumeWatch(watch, isKeyLost).then(
      () => this.markLost(KEY_LOST_REASON),
      (error: unknown) => this.markLost(`failed to watch its key: ${messageOf(error)}`),
    );
    this.#holdDeadline = this.#clock.now() + holdMsMax;
    this.cancellation.onCancel(this.limitHoldTime(holdMsMax));
  }

  /** Releases the lock after `holdMsMax`, whatever its holder is doing. */
  limitHoldTime(holdMsMax: number): Undo {
    if (holdMsMax === Number.POSITIVE_INFINITY) return () => {};
    const timer = this.#clock.setTimer(holdMsMax, () => this.onHoldTimeout());
    return () => timer.cancel();
  }

  onHoldTimeout(): void {
    this.markLost("held for longer than holdMsMax");
    this.close().catch(() => {}); // Never rejects.
  }

  remainingMs(): number {
    if (this.cancellation.isCancelled()) return 0;
    return Math.max(0, Math.min(this.#lease.remainingMs(), this.#holdDeadline - this.#clock.now()));
  }

  /** Checks the clocks directly, because the timers may not have fired yet. */
  isLost(): boolean {
    if (this.#clock.now() >= this.#holdDeadline) this.onHoldTimeout();
    else if (this.remainingMs() === 0) this.markLost(LEASE_LOST_REASON);
    return this.cancellation.isCancelled();
  }

  throwIfLost(): void {
    if (this.isLost()) this.cancellation.throwIfCancelled();
  }

  /** Aborts the signal and stops the keep-alives. The holder has the remaining TTL to stop its work. */
  markLost(reason: string): void {
    this.cancellation.cancel(() => this.#lostError(reason));
    this.#lease.abandon();
  }

  async txn<S extends readonly Op[], F extends readonly Op[]>(txn: Txn<S, F>, options?: CallOptions): Promise<TxnResult<S, F>> {
    this.throwIfLost();
    const outer = await this.#client.txn({ compare: [this.#ownershipComparison()], success: [{ txn: txn as Txn }] }, options);
    if (outer.succeeded) return { ...outer.results[0], revision: outer.revision } as TxnResult<S, F>;
    this.markLost(KEY_LOST_REASON);
    throw this.cancellation.reason!;
  }

  /** Revokes the lease, which deletes the key in the same round trip. */
  release(options?: CallOptions): Promise<void> {
    this.#markReleased();
    return this.#lease.revoke(options);
  }

  close(): Promise<void> {
    this.#markReleased();
    return this.#lease.close();
  }

  /**
   * Deletes the key, and throws LOST if the lock had already been lost. The watch may not have
   * delivered a deletion yet, so this checks with the cluster, falling back to the lease deadline
   * if it does not respond.
   */
  async finish(): Promise<void> {
    if (this.#isReleased) return;
    this.throwIfLost();
    this.#markReleased();
    const txn = { compare: [this.#ownershipComparison()], success: [{ delete: this.key }] };
    const result = await this.#client.txn(txn, { timeoutMs: LEASE_CLOSE_TIMEOUT_MS }).catch(() => undefined);
    if (result?.succeeded === false) throw this.#lostError(KEY_LOST_REASON);
  }

  #markReleased(): void {
    this.#isReleased ||= this.remainingMs() > 0;
    this.markLost(this.#isReleased ? RELEASED_REASON : LEASE_LOST_REASON);
  }

  #ownershipComparison(): Comparison {
    return { key: this.key, createRevision: this.token, lease: this.#lease.id };
  }

  #lostError(reason: string): EngineError {
    const { what, name } = this.request;
    return new EngineError("LOST", `${what} ${name} was lost: ${reason}`, { what, name, token: this.token });
  }
}
