/** The holder's handle on a lease. leases.ts decides how it is kept alive. */
import { EngineError } from "../../errors.ts";
import type { Clock } from "../../host/clock.ts";
import type { LeaseDeadline, ClockReading } from "../../protocol/leases/lease-deadline.ts";
import type { CallOptions, LeaseId } from "../kv.ts";
import { LEASE_CLOSE_TIMEOUT_MS } from "../limits.ts";
import type { Lease } from "../lease.ts";
import { HoldDeadline } from "./hold-deadline.ts";

export interface LocalLeaseDependencies {
  readonly id: LeaseId;
  readonly ttlMs: number;
  /** The lease's deadline in shared memory, which must already be set. */
  readonly slot: LeaseDeadline;
  readonly clock: Clock;
  renew(options: CallOptions): Promise<{ readonly ttlMs: number; readonly sentAt: ClockReading }>;
  revoke(options: CallOptions): Promise<void>;
  /** Stops the keep-alives. */
  stopKeepAlive(): void;
}

export class LocalLease implements Lease {
  readonly id: LeaseId;
  readonly ttlMs: number;
  readonly #deps: LocalLeaseDependencies;
  readonly #deadline: HoldDeadline;
  #closing: Promise<void> | undefined;

  constructor(deps: LocalLeaseDependencies) {
    const { id, ttlMs, slot, clock } = deps;
    this.id = id;
    this.ttlMs = ttlMs;
    this.#deps = deps;
    this.#deadline = new HoldDeadline({ slot, clock, details: { resource: "lease", name: id } });
  }

  get signal(): AbortSignal {
    return this.#deadline.signal;
  }

  remainingMs(): number {
    return this.#deadline.remainingMs();
  }

  throwIfLost(): void {
    this.#deadline.throwIfLost();
  }

  async renew(options: CallOptions = {}): Promise<{ readonly ttlMs: number }> {
    this.throwIfLost();
    try {
      const { ttlMs, sentAt } = await this.#deps.renew(options);
      this.#deps.slot.extend(sentAt, ttlMs);
      this.#deadline.check();
      this.throwIfLost();
      return { ttlMs };
    } catch (error) {
      if (!EngineError.is(error, "NOT_FOUND")) throw error;
      this.onLost();
      throw this.#deadline.lostError("not found in the cluster");
    }
  }

  async revoke(options: CallOptions = {}): Promise<void> {
    // Stop the keep-alives first, because others may take over as soon as the revocation is sent.
    this.#deps.stopKeepAlive();
    this.#deadline.markLost("revoked by its holder");
    try {
      await this.#deps.revoke(options);
    } catch (error) {
      if (!EngineError.is(error, "NOT_FOUND")) throw error;
    }
  }

  abandon(): void {
    this.#deps.stopKeepAlive();
  }

  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(): Promise<void> {
    try {
      await this.revoke({ timeoutMs: LEASE_CLOSE_TIMEOUT_MS });
    } catch {
      // With no more keep-alives, the lease will expire.
    }
  }

  /**
   * Called when the lease no longer exists in the cluster, or the node finds that its deadline has
   * passed.
   */
  onLost(): void {
    this.#deps.stopKeepAlive();
    this.#deadline.markLost("expired or revoked");
  }

  onEngineClosed(): void {
    this.#deadline.markLost("engine was closed");
  }

  /** Checks the deadline if at most `withinMs` remain. */
  checkIfExpiring(withinMs: number): void {
    if (this.#deadline.remainingMs() <= withinMs) this.#deadline.check();
  }
}
