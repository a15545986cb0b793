/**
 * The leases that the clients of one engine hold. The node renews those that are kept alive. The
 * application's thread shows that it still runs, and watches the deadlines.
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
 * How often the application's thread shows that it runs. It is more often if a holder allows only
 * a short lag: four times within it.
 */
const PULSE_MS_MAX = 1_000;

interface GrantedLease {
  readonly id: LeaseId;
  readonly ttlMs: number;
  readonly slot: HeldSlot;
  readonly sent: Moment;
  readonly keepAlive: boolean;
  readonly appLagMsMax: number;
  /** It is undefined for the application. */
  readonly caller: Caller | undefined;
  readonly renew: (options: CallOptions) => Promise<{ readonly ttlMs: number; readonly sent: Moment }>;
  readonly revoke: (options: CallOptions) => Promise<void>;
}

/** Each engine has one. */
export class HeldLeases {
  readonly #context: EngineContext;
  readonly #pulse = new AppPulse();
  readonly #kept = new Map<number, LocalLease>();
  #pulseTimer: Timer | undefined;
  #pulseMs = PULSE_MS_MAX;

  constructor(context: EngineContext) {
    this.#context = context;
  }

  /** The number of leases that are kept alive. */
  get count(): number {
    return this.#kept.size;
  }

  /** Tells the node now of the leases that hold() has taken. */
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

  /** A message is being sent, which shows that this thread runs. */
  onPost(): void {
    if (this.#kept.size > 0) this.#pulse.stamp(this.#context.clock.now());
  }

  onLost(keep: number): void {
    const held = this.#kept.get(keep);
    this.#kept.delete(keep);
    if (this.#kept.size === 0) this.#stopPulse();
    held?.onLost();
  }

  /** The engine is closed. Nothing renews its leases any more, and its calls no longer work. */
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
      // While the machine is suspended, only the wall clock goes on, and timers do not fire for
      // it. So short leases are checked here.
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
