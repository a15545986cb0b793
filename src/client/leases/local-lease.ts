/** The holder's handle on a lease. held-leases.ts decides how it is kept alive. */
import { EngineError } from "../../errors.ts";
import { Cancellation } from "../../host/async/cancellation.ts";
import type { Clock, Timer } from "../../host/time/clock.ts";
import { type ClockReading, type LeaseDeadline, readClocks } from "../../protocol/leases/lease-deadline.ts";
import type { CallOptions, LeaseId } from "../kv.ts";
import { APP_PULSE_INTERVAL_MS_MAX, LEASE_CLOSE_RETRY_MS, LEASE_CLOSE_TIMEOUT_MS } from "../limits.ts";
import type { Leases } from "../lease.ts";
import type { LeaseWithLoss } from "../scope/lease-loss.ts";

const REVOKED_REASON = "revoked by its holder";
/** A kept-alive lease needs a timer only this close to its deadline. Until then, each heartbeat checks it in time. */
const LEASE_TIMER_LEAD_MS = 2 * APP_PULSE_INTERVAL_MS_MAX;

export interface LocalLeaseDependencies {
  readonly id: LeaseId;
  readonly ttlMs: number;
  /** The lease's deadline in shared memory, which must already be set. The renewer advances it. */
  readonly slot: LeaseDeadline;
  readonly clock: Clock;
  readonly leases: Leases;
  /** Undefined unless the lease is kept alive, in which case each heartbeat calls checkIfExpiring(). */
  readonly stopKeepAlive: (() => void) | undefined;
  /** Called once the lease is lost and no revocation is in flight. Idempotent. */
  readonly onEnded: () => void;
}

export class LocalLease implements LeaseWithLoss {
  readonly id: LeaseId;
  readonly ttlMs: number;
  readonly #deps: LocalLeaseDependencies;
  readonly #loss = new Cancellation();
  #isKeptAlive: boolean;
  #timer: Timer | undefined;
  #lostReason: string | undefined;
  #closing: Promise<void> | undefined;

  constructor(deps: LocalLeaseDependencies) {
    this.id = deps.id;
    this.ttlMs = deps.ttlMs;
    this.#deps = deps;
    this.#isKeptAlive = deps.stopKeepAlive !== undefined;
    this.#check();
  }

  get signal(): AbortSignal {
    return this.#loss.signal;
  }

  get loss(): Cancellation {
    return this.#loss;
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
    this.#timer = undefined;
    if (this.#isLost) return;
    const remainingMs = this.remainingMs();
    if (remainingMs === 0) return this.#markLost();
    if (!this.#isKeptAlive || remainingMs <= LEASE_TIMER_LEAD_MS) this.#checkAfter(remainingMs);
  }

  #checkAfter(ms: number): void {
    this.#timer = this.#deps.clock.setTimer(ms, () => this.#check());
    this.#timer.unref?.();
  }

  /** Marks the lease as lost regardless of the deadline. Only the first call has any effect. */
  #markLost(reason = "not renewed in time"): void {
    if (this.#isLost) return;
    if (reason !== REVOKED_REASON) this.#deps.onEnded();
    this.#timer?.cancel();
    this.#deps.slot.markLost();
    this.#lostReason = reason;
    this.#loss.cancel(() => this.#lostError(reason));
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
    this.#deps.stopKeepAlive?.();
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
    this.#deps.stopKeepAlive?.();
    this.#isKeptAlive = false;
    if (!this.#isLost && this.#timer === undefined) this.#checkAfter(this.remainingMs());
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
    this.#deps.stopKeepAlive?.();
    this.#markLost("expired or revoked");
  }

  onProcessExit(): void {
    this.#markLost("its process is exiting");
  }

  onEngineClosed(): void {
    this.#markLost("engine was closed");
  }

  /** Checks the deadline if it is near. */
  checkIfExpiring(clocks: ClockReading): void {
    if (this.#deps.slot.remainingMs(clocks) <= LEASE_TIMER_LEAD_MS) this.#check();
  }
}
