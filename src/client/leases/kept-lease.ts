/** The holder's handle on a lease. leases.ts decides how it is kept alive. */
import { EngineError } from "../../errors.ts";
import type { Clock } from "../../host/clock.ts";
import type { HeldSlot, Moment } from "../../node/data/lease-deadline.ts";
import type { CallOptions, LeaseId } from "../kv.ts";
import { LEASE_CLOSE_MS, type Lease } from "../lease.ts";
import { HeldSignals } from "./held.ts";

export interface LocalLeaseParts {
  readonly id: LeaseId;
  readonly ttlMs: number;
  /** Its deadline is already set. */
  readonly slot: HeldSlot;
  readonly clock: Clock;
  renew(options: CallOptions): Promise<{ readonly ttlMs: number; readonly sent: Moment }>;
  revoke(options: CallOptions): Promise<void>;
  /** Stops the keep-alives. */
  letGo(): void;
}

export class LocalLease implements Lease {
  readonly id: LeaseId;
  readonly ttlMs: number;
  readonly #parts: LocalLeaseParts;
  readonly #holding: HeldSignals;
  #closing: Promise<void> | undefined;

  constructor(parts: LocalLeaseParts) {
    const { id, ttlMs, slot, clock } = parts;
    this.id = id;
    this.ttlMs = ttlMs;
    this.#parts = parts;
    this.#holding = new HeldSignals({ slot, clock, details: { what: "lease", name: id } });
  }

  get signal(): AbortSignal {
    return this.#holding.signal;
  }

  /** For locks and leaderships built on this lease. */
  get holding(): HeldSignals {
    return this.#holding;
  }

  remainingMs(): number {
    return this.#holding.remainingMs();
  }

  throwIfLost(): void {
    this.#holding.throwIfLost();
  }

  async renew(options: CallOptions = {}): Promise<{ readonly ttlMs: number }> {
    this.throwIfLost();
    try {
      const { ttlMs, sent } = await this.#parts.renew(options);
      this.#parts.slot.raise(sent, ttlMs);
      this.#holding.check();
      this.throwIfLost();
      return { ttlMs };
    } catch (error) {
      if (!EngineError.is(error, "NOT_FOUND")) throw error;
      this.onLost();
      throw this.#holding.lostError("not found in the cluster");
    }
  }

  async revoke(options: CallOptions = {}): Promise<void> {
    // Stop the keep-alives first, because others may take over as soon as the revocation is sent.
    this.#parts.letGo();
    this.#holding.end("revoked by its holder");
    try {
      await this.#parts.revoke(options);
    } catch (error) {
      if (!EngineError.is(error, "NOT_FOUND")) throw error;
    }
  }

  abandon(): void {
    this.#parts.letGo();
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
      await this.revoke({ timeoutMs: LEASE_CLOSE_MS });
    } catch {
      // With no more keep-alives, the lease will expire.
    }
  }

  /**
   * Called when the lease no longer exists in the cluster, or the node finds that its deadline has
   * passed.
   */
  onLost(): void {
    this.#parts.letGo();
    this.#holding.end("expired or revoked");
  }

  onEngineClosed(): void {
    this.#holding.end("engine was closed");
  }

  /** Checks the deadline if at most `ms` remain. */
  checkIfShort(ms: number): void {
    if (this.#holding.remainingMs() <= ms) this.#holding.check();
  }
}
