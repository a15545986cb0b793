/**
 * Tracks the leases held by an engine's clients. The node sends the keep-alives; the application's
 * thread emits a liveness heartbeat and monitors the deadlines.
 */
import type { Timer } from "../../host/time/clock.ts";
import { AppHeartbeat } from "../../protocol/leases/application-heartbeat.ts";
import { readClocks } from "../../protocol/leases/lease-deadline.ts";
import type { ClientContext } from "../calls/client-context.ts";
import type { LeaseId } from "../kv.ts";
import { LocalLease, type LocalLeaseDependencies } from "./local-lease.ts";
import type { FeatureLeases } from "./feature-leases.ts";
import type { LeaseKeepAliveCall } from "../../protocol/leases/lease-keep-alive.ts";
import { APP_PULSE_INTERVAL_MS_MAX } from "../limits.ts";

type Renewal = Pick<LeaseKeepAliveCall, "sentAt" | "maxAppLagMs" | "caller">;

export class HeldLeases {
  readonly ofFeatures: FeatureLeases;
  readonly #context: ClientContext;
  readonly #heartbeat = new AppHeartbeat();
  readonly #keptAlive = new Map<number, LocalLease>();
  readonly #keptAliveIds = new Set<LeaseId>();
  #heartbeatTimer: Timer | undefined;
  #heartbeatIntervalMs = APP_PULSE_INTERVAL_MS_MAX;

  constructor(context: ClientContext, ofFeatures: FeatureLeases) {
    this.ofFeatures = ofFeatures;
    this.#context = context;
  }

  /** Number of kept-alive leases. */
  get count(): number {
    return this.#keptAlive.size;
  }

  has(id: LeaseId): boolean {
    return this.#keptAliveIds.has(id);
  }

  /** Immediately notifies the node of the leases registered by hold(). */
  flush(): void {
    this.#context.calls.flush();
  }

  /** Without `renewal`, the lease is not kept alive. */
  hold(lease: Omit<LocalLeaseDependencies, "clock" | "stopKeepAlive">, renewal: Renewal | undefined): LocalLease {
    const { id, ttlMs, slot, leases, onEnded } = lease;
    const { calls, clock, isClosed } = this.#context;
    if (renewal === undefined || isClosed) return new LocalLease({ ...lease, clock, stopKeepAlive: undefined });
    const call = calls.newId();
    const stopKeepAlive = (): void => {
      if (!this.#keptAlive.delete(call)) return;
      this.#keptAliveIds.delete(id);
      calls.send({ kind: "cancel", call });
      if (this.#keptAlive.size === 0) this.#stopHeartbeat();
    };
    const handle = new LocalLease({ id, ttlMs, slot, leases, onEnded, clock, stopKeepAlive });
    const { sentAt, maxAppLagMs, caller } = renewal;
    this.#keptAlive.set(call, handle);
    this.#keptAliveIds.add(id);
    this.#heartbeat.beat(clock.now());
    this.#heartbeatIntervalMs = Math.min(this.#heartbeatIntervalMs, maxAppLagMs / 4);
    this.#heartbeatTimer ??= this.#scheduleHeartbeat();
    const pulse = this.#heartbeat.timestamp;
    calls.send({ kind: "keepAlive", call, lease: id, ttlMs, sentAt, maxAppLagMs, slot: slot.words, pulse, caller });
    return handle;
  }

  /** Posting a message also proves that this thread is alive. */
  onPost(): void {
    if (this.#keptAlive.size > 0) this.#heartbeat.beat(this.#context.clock.now());
  }

  onLost(keepAliveId: number): void {
    const handle = this.#keptAlive.get(keepAliveId);
    this.#keptAlive.delete(keepAliveId);
    if (this.#keptAlive.size === 0) this.#stopHeartbeat();
    if (handle === undefined) return;
    this.#keptAliveIds.delete(handle.id);
    handle.onLost();
  }

  /** Called when the engine closes, after which its leases are no longer kept alive and calls fail. */
  close(): void {
    this.ofFeatures.close();
    this.#stopHeartbeat();
    const leases = [...this.#keptAlive.values()];
    this.#keptAlive.clear();
    this.#keptAliveIds.clear();
    for (const handle of leases) handle.onEngineClosed();
  }

  #scheduleHeartbeat(): Timer {
    const timer = this.#context.clock.setTimer(this.#heartbeatIntervalMs, () => {
      const clocks = readClocks(this.#context.clock);
      this.#heartbeat.beat(clocks.now);
      // A lease gets its own timer only near its deadline. Even that may fire late, because timers follow the monotonic clock,
      // which stops while the machine is suspended.
      for (const handle of this.#keptAlive.values()) handle.checkIfExpiring(clocks);
      this.#heartbeatTimer = this.#keptAlive.size > 0 ? this.#scheduleHeartbeat() : undefined;
    });
    timer.unref?.();
    return timer;
  }

  #stopHeartbeat(): void {
    this.#heartbeatTimer?.cancel();
    this.#heartbeatTimer = undefined;
    this.#heartbeatIntervalMs = APP_PULSE_INTERVAL_MS_MAX;
  }
}
