/** The holder's handle on a lease. held-leases.ts decides how it is kept alive. */
import { EngineError } from "../../errors.ts";
import type { Clock, Timer } from "../../host/time/clock.ts";
import { type LeaseDeadline, readClocks } from "../../protocol/leases/lease-deadline.ts";
import type { CallOptions, LeaseId } from "../kv.ts";
import { LEASE_CLOSE_RETRY_MS, LEASE_CLOSE_TIMEOUT_MS } from "../limits.ts";
import type { Lease, Leases } from "../lease.ts";

const REVOKED_REASON = "revoked by its holder";

export interface LocalLeaseDependencies {
  readonly id: LeaseId;
  readonly ttlMs: number;
  /** The lease's deadline in shared memory, which must already be set. The renewer advances it. */
  readonly slot: LeaseDeadline;
  readonly clock: Clock;
  readonly leases: Leases;
  stopKeepAlive(): void;
  /** Called once the lease is lost and no revocation is in flight. Idempotent. */
  onEnded(): void;
}

export class LocalLease implements Lease {
  readonly id: LeaseId;
  readonly ttlMs: number;
  readonly #deps: LocalLeaseDependencies;
  readonly #controller = new AbortController();
  #timer: Timer | undefined;
  #lostReason: string | undefined;
  #closing: Promise<void> | undefined;

  constructor(deps: LocalLeaseDependencies) {
    this.id = deps.id;
    this.ttlMs = deps.ttlMs;
    this.#deps = deps;
    this.#check();
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  get #isLost(): boolean {
    return this.#lostReason !== undefined;
  }

  remainingMs(): number {
    return this.#isLost ? 0 : this.#deps.slot.remainingMs(readClocks(this.#deps.clock));
  }

  throwIfLost(): void {
    if (this.remainingMs() === 0) this.#markLost();
    if (this.#lostReason !== undefined) throw this.#lostError(this.#lostReason);
  }

  /** Aborts the signal if the deadline has passed, and otherwise schedules another check at the deadline. */
  #check(): void {
    this.#timer?.cancel();
    if (this.#isLost) return;
    const remainingMs = this.remainingMs();
    if (remainingMs === 0) return this.#markLost();
    this.#timer = this.#deps.clock.setTimer(remainingMs, () => this.#check());
    this.#timer.unref?.();
  }

  /** Marks the lease as lost regardless of the deadline. Only the first call has any effect. */
  #markLost(reason = "not renewed in time"): void {
    if (this.#isLost) return;
    if (reason !== REVOKED_REASON) this.#deps.onEnded();
    this.#timer?.cancel();
    this.#deps.slot.markLost();
    this.#lostReason = reason;
    this.#controller.abort(this.#lostError(this.#lostReason));
  }

  #lostError(reason: string): EngineError<"LOST"> {
    return new EngineError("LOST", `lease ${this.id} was lost: ${reason}`, { resource: "lease", name: this.id });
  }

  async renew(options: CallOptions = {}): Promise<{ readonly ttlMs: number }> {
    this.throwIfLost();
    try {
      const sentAt = readClocks(this.#deps.clock);
      const { ttlMs } = await this.#deps.leases.renew(this.id, options);
      this.#deps.slot.extend(sentAt, ttlMs);
      this.#check();
      this.throwIfLost();
      return { ttlMs };
    } catch (error) {
      if (!EngineError.is(error, "NOT_FOUND")) throw error;
      this.onLost();
      throw this.#lostError("not found in the cluster");
    }
  }

  async revoke(options: CallOptions = {}): Promise<void> {
    // Stop the keep-alives first, because others may take over as soon as the revocation is sent.
    this.#deps.stopKeepAlive();
    this.#markLost(REVOKED_REASON);
    try {
      await this.#deps.leases.revoke(this.id, options);
    } catch (error) {
      if (!EngineError.is(error, "NOT_FOUND")) throw error;
    } finally {
      this.#deps.onEnded();
    }
  }

  abandon(): void {
    this.#deps.stopKeepAlive();
  }

  close(): Promise<void> {
    // With no more keep-alives, a lease that cannot be revoked will expire.
    return (this.#closing ??= this.#revokeBy(this.#deps.clock.now() + this.ttlMs));
  }

  /** A member that is reopening rejects calls at once. What the lease holds would then be stuck until it expires. */
  async #revokeBy(expiresAt: number): Promise<void> {
    const { clock } = this.#deps;
    try {
      await this.revoke({ timeoutMs: LEASE_CLOSE_TIMEOUT_MS });
    } catch (error) {
      if (EngineError.is(error, "UNAVAILABLE") && error.details.reason === "starting" && clock.now() < expiresAt)
        clock.setTimer(LEASE_CLOSE_RETRY_MS, () => void this.#revokeBy(expiresAt)).unref?.();
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /**
   * Called when the lease no longer exists in the cluster, or the node finds that its deadline has
   * passed.
   */
  onLost(): void {
    this.#deps.stopKeepAlive();
    this.#markLost("expired or revoked");
  }

  onProcessExit(): void {
    this.#markLost("its process is exiting");
  }

  onEngineClosed(): void {
    this.#markLost("engine was closed");
  }

  /** Checks the deadline if at most `withinMs` remain. */
  checkIfExpiring(withinMs: number): void {
    if (this.remainingMs() <= withinMs) this.#check();
  }
}
