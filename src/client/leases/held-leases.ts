/**
 * Tracks the leases held by an engine's clients. The node sends the keep-alives; the application's
 * thread emits a liveness pulse and monitors the deadlines.
 */
import type { Caller } from "../../core/kv/accounts/caller.ts";
import type { Timer } from "../../host/clock.ts";
import { AppPulse } from "../../node/data/application-pulse.ts";
import type { HeldSlot, Moment } from "../../node/data/lease-deadline.ts";
import type { EngineContext } from "../calls/call-context.ts";
import type { CallOptions, LeaseId } from "../kv.ts";
import type { Lease } from "../lease.ts";
import { LocalLease } from "./kept-lease.ts";

/**
 * Maximum interval between the application thread's pulses. Shortened to a quarter of the smallest
 * lag that any holder allows.
 */
const PULSE_MS_MAX = 1_000;

interface GrantedLease {
  readonly id: LeaseId;
  readonly ttlMs: number;
  readonly slot: HeldSlot;
  readonly sent: Moment;
  readonly keepAlive: boolean;
  readonly appLagMsMax: number;
  /** Undefined for the application. */
  readonly caller: Caller | undefined;
  readonly renew: (options: CallOptions) => Promise<{ readonly ttlMs: number; readonly sent: Moment }>;
  readonly revoke: (options: CallOptions) => Promise<void>;
}

/** One per engine. */
export class HeldLeases {
  readonly #context: EngineContext;
  readonly #pulse = new AppPulse();
  readonly #kept = new Map<number, LocalLease>();
  #pulseTimer: Timer | undefined;
  #pulseMs = PULSE_MS_MAX;

  constructor(context: EngineContext) {
    this.#context = context;
  }

  /** Number of kept-alive leases. */
  get count(): number {
    return this.#kept.size;
  }

  /** Immediately notifies the node of the leases registered by hold(). */
  flush(): void {
    this.#context.calls.flush();
  }

  hold(lease: GrantedLease): Lease {
    const { id, ttlMs, slot, sent, keepAlive, appLagMsMax, caller, renew, revoke } = lease;
    const { calls, clock } = this.#context;
    const keep = keepAlive && !this.#context.ended ? calls.newId() : undefined;
    const held = new LocalLease({
      id,
      ttlMs,
      slot,
      clock,
      renew,
      revoke,
      letGo: () => {
        if (keep === undefined || !this.#kept.delete(keep)) return;
        calls.tell({ kind: "cancel", call: keep });
        if (this.#kept.size === 0) this.#stopPulse();
      },
    });
    if (keep === undefined) return held;
    this.#kept.set(keep, held);
    this.#pulse.stamp(clock.now());
    this.#pulseMs = Math.min(this.#pulseMs, appLagMsMax / 4);
    this.#startPulse();
    const { buffer } = this.#pulse;
    calls.tell({
      kind: "keep",
      call: keep,
      lease: id,
      ttlMs,
      sentAt: sent.now,
      appLagMsMax,
      slot: slot.buffer,
      pulse: buffer,
      caller,
    });
    return held;
  }

  /** Posting a message also proves that this thread is alive. */
  onPost(): void {
    if (this.#kept.size > 0) this.#pulse.stamp(this.#context.clock.now());
  }

  onLost(keep: number): void {
    const held = this.#kept.get(keep);
    this.#kept.delete(keep);
    if (this.#kept.size === 0) this.#stopPulse();
    held?.onLost();
  }

  /** Called when the engine closes, after which its leases are no longer kept alive and calls fail. */
  end(): void {
    this.#stopPulse();
    const kept = [...this.#kept.values()];
    this.#kept.clear();
    for (const held of kept) held.onEngineClosed();
  }

  #startPulse(): void {
    this.#pulseTimer ??= this.#setPulse();
  }

  #setPulse(): Timer {
    const timer = this.#context.clock.setTimer(this.#pulseMs, () => {
      this.#pulse.stamp(this.#context.clock.now());
      // While the machine is suspended, only the wall clock advances, and timers ignore it, so
      // check leases near expiry here.
      for (const held of this.#kept.values()) held.checkIfShort(2 * PULSE_MS_MAX);
      this.#pulseTimer = this.#kept.size > 0 ? this.#setPulse() : undefined;
    });
    timer.unref?.();
    return timer;
  }

  #stopPulse(): void {
    this.#pulseTimer?.cancel();
    this.#pulseTimer = undefined;
    this.#pulseMs = PULSE_MS_MAX;
  }
}
