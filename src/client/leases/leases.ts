/**
 * The leases of the embedded engine: calls on all leases, and those that this application holds.
 * The node renews the leases that are kept alive. The application's thread shows that it still
 * runs, and watches the deadlines.
 */
import { leaseFromWords } from "../../core/kv/table/lease-id.ts";
import { unpackLeaseKeys } from "../../core/kv/reads/lease-reads.ts";
import { EngineError, invalidArgument, namingLimit } from "../../errors.ts";
import type { Timer } from "../../host/clock.ts";
import { randomLeaseId, type Random } from "../../host/random.ts";
import { AppPulse } from "../../node/data/application-pulse.ts";
import { HeldSlot, momentOf, type Moment } from "../../node/data/lease-deadline.ts";
import { checkFlag, checkNumber, checkOptions } from "../checks.ts";
import { leaseIdOf } from "../calls/arguments.ts";
import { CALL_OPTIONS, type EngineContext } from "../calls/call-context.ts";
import type { CallOptions, LeaseId } from "../kv.ts";
import type { Lease, LeaseInfo, LeaseOptions, Leases } from "../lease.ts";
import { LocalLease } from "./kept-lease.ts";

const KNOWN_GET: ReadonlySet<string> = new Set([...CALL_OPTIONS, "keys"]);
const KNOWN_LEASE: ReadonlySet<string> = new Set([...CALL_OPTIONS, "ttlMs", "id", "keepAlive", "appLagMsMax"]);

/** One engine keeps at most this many leases alive. */
export const KEPT_LEASES_MAX = 100_000;
const APP_LAG_MS_MAX = 30_000;
const APP_LAG_MS_MIN = 10;
/**
 * How often the application's thread shows that it runs. It is more often if a holder allows only
 * a short lag: four times within it.
 */
const PULSE_MS_MAX = 1_000;
/** A random id is practically never taken already. So a few attempts are enough. */
const DRAWS_MAX = 4;

/** Each engine has one. */
export class LocalLeases implements Leases {
  readonly #context: EngineContext;
  readonly #random: Random;
  readonly #pulse = new AppPulse();
  readonly #kept = new Map<number, LocalLease>();
  #pulseTimer: Timer | undefined;
  #pulseMs = PULSE_MS_MAX;

  constructor(context: EngineContext, random: Random) {
    this.#context = context;
    this.#random = random;
  }

  async lease(options: Partial<LeaseOptions> = {}): Promise<Lease> {
    checkOptions(options, KNOWN_LEASE, "options");
    const { ttlMs, keepAlive = true, appLagMsMax = APP_LAG_MS_MAX, signal } = options;
    const chosen = options.id === undefined ? undefined : leaseIdOf(options.id);
    const { clock, settings } = this.#context;
    checkFlag(keepAlive, "keepAlive");
    checkNumber(appLagMsMax, "appLagMsMax", { min: APP_LAG_MS_MIN, integer: false });
    if (ttlMs === undefined) throw invalidArgument("ttlMs", "a lease has a time to live");
    checkNumber(ttlMs, "ttlMs", { min: 1 });
    if (keepAlive && ttlMs < settings.keptTtlMsMin)
      throw invalidArgument(
        "ttlMs",
        `a lease that is kept alive has at least ${settings.keptTtlMsMin} (three times heartbeatMs), not ${ttlMs}`,
      );
    if (keepAlive && this.#kept.size >= KEPT_LEASES_MAX) {
      throw new EngineError("OVERLOADED", `this engine keeps ${KEPT_LEASES_MAX} leases already`, {
        limit: "keptLeases",
        max: KEPT_LEASES_MAX,
        retryAfterMs: 1_000,
      });
    }
    const timeoutMs = this.#context.timeout(options.timeoutMs, signal);
    const until = clock.now() + timeoutMs;
    const slot = new HeldSlot();
    try {
      // Writes share a batch only if their limits are equal. So the grant gets the whole limit.
      const granted = await this.#grant(chosen, ttlMs, timeoutMs, signal);
      slot.raise(granted.sent, ttlMs);
      let { sent } = granted;
      if (slot.remainingMs(momentOf(clock)) < ttlMs / 3) {
        // The answer took long, perhaps because of a failover. Nobody relies on the lease yet, so
        // its time can begin again.
        sent = momentOf(clock);
        await this.#renew(granted.id, Math.max(1, until - clock.now()), signal);
        slot.raise(sent, ttlMs);
      }
      const lease = this.#hold({ id: granted.id, ttlMs, slot, sent, keepAlive, appLagMsMax });
      // The node must hear of the lease before the caller can block this thread. The await lets all
      // leases that were granted together leave in one message.
      await Promise.resolve();
      if (keepAlive) this.#context.calls.flush();
      return lease;
    } catch (error) {
      throw namingLimit(error, timeoutMs);
    }
  }

  async #grant(
    chosen: LeaseId | undefined,
    ttlMs: number,
    timeoutMs: number,
    signal: AbortSignal | undefined,
  ): Promise<{ readonly id: LeaseId; readonly sent: Moment }> {
    const { clock } = this.#context;
    for (let draw = 1; ; draw++) {
      const id = chosen ?? randomLeaseId(this.#random);
      const sent = momentOf(clock);
      try {
        // oxlint-disable-next-line no-await-in-loop -- another id only once this one is refused
        await this.#context.command({ signal, timeoutMs }, (batch) => batch.grantLease(id, ttlMs));
        return { id, sent };
      } catch (error) {
        if (chosen !== undefined || draw === DRAWS_MAX || !EngineError.is(error, "ALREADY_EXISTS")) throw error;
      }
    }
  }

  #hold(lease: {
    readonly id: LeaseId;
    readonly ttlMs: number;
    readonly slot: HeldSlot;
    readonly sent: Moment;
    readonly keepAlive: boolean;
    readonly appLagMsMax: number;
  }): Lease {
    const { id, ttlMs, slot, sent, keepAlive, appLagMsMax } = lease;
    const { calls, clock } = this.#context;
    const keep = keepAlive && !this.#context.ended ? calls.newId() : undefined;
    const held = new LocalLease({
      id,
      ttlMs,
      slot,
      clock,
      renew: (options) => this.renewSent(id, options),
      revoke: (options) => this.revoke(id, options),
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
    calls.tell({ kind: "keep", call: keep, lease: id, ttlMs, sentAt: sent.now, appLagMsMax, slot: slot.buffer, pulse: buffer });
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

  async list(options: CallOptions = {}): Promise<readonly LeaseId[]> {
    checkOptions(options, CALL_OPTIONS, "options");
    const timeoutMs = this.#context.timeout(options.timeoutMs, options.signal);
    const { call, reply } = this.#context.calls.leases(timeoutMs);
    const { count, idHigh, idLow } = await this.#context.cancellable(options.signal, call, reply);
    return Array.from({ length: count }, (_, at) => leaseFromWords(idHigh[at]!, idLow[at]!)!);
  }

  async get(id: LeaseId, options: CallOptions & { readonly keys?: boolean | undefined } = {}): Promise<LeaseInfo | undefined> {
    checkOptions(options, KNOWN_GET, "options");
    const { keys = false, signal } = options;
    checkFlag(keys, "keys");
    const lease = leaseIdOf(id);
    const { call, reply } = this.#context.calls.lease(lease, keys, this.#context.timeout(options.timeoutMs, signal));
    const { found } = await this.#context.cancellable(signal, call, reply);
    if (found === undefined) return undefined;
    const { ttlMs, remainingMs } = found;
    return { id: lease, ttlMs, remainingMs, keys: unpackLeaseKeys(found.keys, found.count).map((key) => new Uint8Array(key)) };
  }

  async renew(id: LeaseId, options: CallOptions = {}): Promise<{ readonly ttlMs: number }> {
    const { ttlMs } = await this.renewSent(leaseIdOf(id), options);
    return { ttlMs };
  }

  /** Does the same as renew(), and also returns the time at which the renewal was sent. */
  async renewSent(id: LeaseId, options: CallOptions): Promise<{ readonly ttlMs: number; readonly sent: Moment }> {
    checkOptions(options, CALL_OPTIONS, "options");
    const { signal } = options;
    const timeoutMs = this.#context.timeout(options.timeoutMs, signal);
    const sent = momentOf(this.#context.clock);
    return { ttlMs: await this.#renew(id, timeoutMs, signal), sent };
  }

  async #renew(id: LeaseId, timeoutMs: number, signal: AbortSignal | undefined): Promise<number> {
    const ttlMs = await this.#context.command(
      { signal, timeoutMs, isUrgent: true },
      (batch) => batch.renewLeases([id]),
      (result) => result.renewedTtlMs(0),
    );
    if (ttlMs === 0) throw new EngineError("NOT_FOUND", `there is no lease ${id}`, { what: "lease", id });
    return ttlMs;
  }

  async revoke(id: LeaseId, options: CallOptions = {}): Promise<void> {
    checkOptions(options, CALL_OPTIONS, "options");
    const { signal } = options;
    const lease = leaseIdOf(id);
    const timeoutMs = this.#context.timeout(options.timeoutMs, signal);
    await this.#context.command({ signal, timeoutMs }, (batch) => batch.revokeLease(lease));
  }
}
