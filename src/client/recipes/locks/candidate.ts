/** One key in a lock's queue, with its lease: first as a waiter, then as the holder. */
import { EngineError, messageOf } from "../../../errors.ts";
import type { Clock } from "../../../host/clock.ts";
import type { Primitives } from "../../client.ts";
import type { CallOptions, Revision } from "../../kv.ts";
import { LEASE_CLOSE_MS, type Lease } from "../../lease.ts";
import type { Comparison, Op, Txn, TxnResult } from "../../transaction.ts";
import type { WatchBatch } from "../../watch.ts";
import { Ending, type Undo } from "../ending.ts";
import type { Scope } from "../scope.ts";
import { departedBy, keyOfCandidate } from "./candidates.ts";
import type { LockRequest } from "./lock-request.ts";

export const KEY_GONE = "its key was deleted or overwritten, or its lease expired or was revoked";
const LEASE_GONE = "its lease was not renewed in time or was revoked";
const RELEASED = "released by its holder";

export class Candidate {
  readonly request: LockRequest;
  readonly key: string;
  /** The fencing token: the key's create revision. */
  readonly token: number;
  /** Ends with LOST as soon as the candidate cannot rely on its key, including on release. */
  readonly ending: Ending = new Ending();
  readonly #client: Primitives;
  readonly #clock: Clock;
  readonly #lease: Lease;
  #heldUntil = Number.POSITIVE_INFINITY;
  #isReleased = false;

  constructor(scope: Scope, request: LockRequest, lease: Lease, createRevision: Revision) {
    this.#client = scope.client;
    this.#clock = scope.host.clock;
    this.#lease = lease;
    this.request = request;
    this.key = keyOfCandidate(request.name, lease.id);
    this.token = createRevision;
    this.ending.onEnd(this.ending.endOnAbort(lease.signal, () => this.#lostError(LEASE_GONE)));
  }

  /** Starts holding the lock. At `revision`, the key existed and no older candidate did. */
  hold(revision: Revision): void {
    const { name, heldMsMax } = this.request;
    const isGone = (batch: WatchBatch): boolean => {
      if (batch.kind === "progress") return false;
      if (batch.kind === "events") return batch.events.some((event) => departedBy(name, event) !== undefined);
      // Restoring a backup can resurrect an older candidate.
      return batch.reason === "restored" || batch.kvs[0]?.createRevision !== this.token || batch.kvs[0].lease !== this.#lease.id;
    };
    const watch = this.#client.watch(this.key, { fromRevision: revision + 1, onGap: "reset", progressMs: 0 });
    this.ending.read(watch, isGone).then(
      () => this.lose(KEY_GONE),
      (error: unknown) => this.lose(`failed to watch its key: ${messageOf(error)}`),
    );
    this.#heldUntil = this.#clock.now() + heldMsMax;
    this.ending.onEnd(this.limit(heldMsMax));
  }

  /** Releases the lock after `heldMsMax`, whatever its holder is doing. */
  limit(heldMsMax: number): Undo {
    if (heldMsMax === Number.POSITIVE_INFINITY) return () => {};
    const timer = this.#clock.setTimer(heldMsMax, () => this.onHeldTooLong());
    return () => timer.cancel();
  }

  onHeldTooLong(): void {
    this.lose("held for longer than heldMsMax");
    this.close().catch(() => {}); // Never rejects.
  }

  remainingMs(): number {
    if (this.ending.isOver()) return 0;
    return Math.max(0, Math.min(this.#lease.remainingMs(), this.#heldUntil - this.#clock.now()));
  }

  /** Checks the clocks directly, because the timers may not have fired yet. */
  isLost(): boolean {
    if (this.#clock.now() >= this.#heldUntil) this.onHeldTooLong();
    else if (this.remainingMs() === 0) this.lose(LEASE_GONE);
    return this.ending.isOver();
  }

  throwIfLost(): void {
    if (this.isLost()) this.ending.throwIfOver();
  }

  /** Aborts the signal and stops the keep-alives. The holder has the remaining TTL to stop its work. */
  lose(reason: string): void {
    this.ending.end(() => this.#lostError(reason));
    this.#lease.abandon();
  }

  async txn<S extends readonly Op[], F extends readonly Op[]>(txn: Txn<S, F>, options?: CallOptions): Promise<TxnResult<S, F>> {
    this.throwIfLost();
    const outer = await this.#client.txn({ compare: [this.#ownership()], success: [{ txn: txn as Txn }] }, options);
    if (outer.succeeded) return { ...outer.results[0], revision: outer.revision } as TxnResult<S, F>;
    this.lose(KEY_GONE);
    throw this.ending.reason!;
  }

  /** Revokes the lease, which deletes the key in the same round trip. */
  release(options?: CallOptions): Promise<void> {
    this.#letGo();
    return this.#lease.revoke(options);
  }

  close(): Promise<void> {
    this.#letGo();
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
    this.#letGo();
    const txn = { compare: [this.#ownership()], success: [{ delete: this.key }] };
    const result = await this.#client.txn(txn, { timeoutMs: LEASE_CLOSE_MS }).catch(() => undefined);
    if (result?.succeeded === false) throw this.#lostError(KEY_GONE);
  }

  #letGo(): void {
    this.#isReleased ||= this.remainingMs() > 0;
    this.lose(this.#isReleased ? RELEASED : LEASE_GONE);
  }

  #ownership(): Comparison {
    return { key: this.key, createRevision: this.token, lease: this.#lease.id };
  }

  #lostError(reason: string): EngineError {
    const { what, name } = this.request;
    return new EngineError("LOST", `${what} ${name} was lost: ${reason}`, { what, name, token: this.token });
  }
}
