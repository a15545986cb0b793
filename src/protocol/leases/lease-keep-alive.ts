/**
 * Renews the application's kept-alive leases on the node's thread, so that a busy application does
 * not lose them. All leases that are nearly due share one renewal command, which goes through the
 * log like any write and therefore survives failover.
 *
 * A lease is considered lost at its holder's own deadline, or when the cluster reports it gone. It
 * is not renewed while the application's thread has been stalled for longer than its holder allows.
 *
 * A lease is visited only when something is due for it or when it can join an outgoing command, so
 * the cost of an iteration scales with those leases and not with the total.
 */
import { assert } from "../../core/assert.ts";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { RENEWED_LEASES_MAX, SUSPENSION_MS } from "../../core/limits.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import type { Clock } from "../../host/time/clock.ts";
import { AppHeartbeat } from "./application-heartbeat.ts";
import type { CallId, FromNode, ToNode } from "../messages.ts";
import { DeadlineHeap, type DeadlineItem } from "../../core/deadline-heap.ts";
import { LeaseDeadline, readClocks, type ClockReading } from "./lease-deadline.ts";
import { LeadershipKeepAlive, type ConfirmLeadership } from "./leadership-keep-alive.ts";
import type { InternalWrite } from "../internal-write.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import { KEEP_ALIVE_CHECK_MS_MIN } from "../limits.ts";

/**
 * Fraction of the TTL, from when the last renewal was sent, after which a lease is renewed. The
 * rest leaves time for retries.
 */
const LEASE_RENEW_TTL_FRACTION = 1 / 3;
/**
 * Fraction of the TTL after which a lease piggybacks on another's renewal, so that leases of
 * similar age converge into one batch.
 */
const LEASE_PIGGYBACK_TTL_FRACTION = 1 / 6;
/** Fraction of the TTL to wait before retrying a failed renewal. */
const LEASE_RETRY_TTL_FRACTION = 1 / 12;

export type KeepAliveCall = ToNode & { readonly kind: "keepAlive" };
export type LeaseKeepAliveCall = Extract<KeepAliveCall, { readonly lease: string }>;

/** A lease's entry in one of the manager's heaps. */
interface HeapEntry extends DeadlineItem {
  readonly keepAlive: KeepAlive;
}

class KeepAlive {
  readonly call: CallId;
  readonly lease: string;
  readonly ttlMs: number;
  readonly maxAppLagMs: number;
  readonly slot: LeaseDeadline;
  readonly appHeartbeat: AppHeartbeat;
  readonly caller: Caller | undefined;
  dueAt = 0;
  isInFlight = false;
  /** The next time to check the lease: when it is due for renewal, or at its holder's deadline. */
  readonly check: HeapEntry = { keepAlive: this, deadline: 0, heapIndex: -1 };
  /**
   * The earliest time at which the lease can join another's renewal. Not in a heap while a renewal
   * is in flight.
   */
  readonly piggyback: HeapEntry = { keepAlive: this, deadline: 0, heapIndex: -1 };

  constructor({ call, lease, ttlMs, maxAppLagMs, slot, pulse, caller }: LeaseKeepAliveCall) {
    this.caller = caller;
    this.call = call;
    this.lease = lease;
    this.ttlMs = ttlMs;
    this.maxAppLagMs = maxAppLagMs;
    this.slot = new LeaseDeadline(slot);
    this.appHeartbeat = new AppHeartbeat(pulse);
  }
}

export interface KeepAliveManagerOptions {
  readonly clock: Clock;
  write(write: InternalWrite): void;
  post(message: FromNode): void;
  readonly confirmLeadership?: ConfirmLeadership | undefined;
}

/** One per node, for all of its callers' kept-alive leases. */
export class KeepAliveManager {
  readonly #options: KeepAliveManagerOptions;
  readonly #keepAlives = new Map<number, KeepAlive>();
  readonly #leadership: LeadershipKeepAlive;
  readonly #checks = new DeadlineHeap<HeapEntry>();
  readonly #piggybacks = new DeadlineHeap<HeapEntry>();
  /** The shortest TTL seen since the manager was last empty. */
  #shortestTtlMs = Number.POSITIVE_INFINITY;
  /** Offset of the wall clock from the monotonic clock when they last agreed. */
  #wallOffset = 0;
  #nextPumpAt = Number.POSITIVE_INFINITY;
  #isStopped = false;

  constructor(options: KeepAliveManagerOptions) {
    this.#options = options;
    this.#leadership = new LeadershipKeepAlive(options.clock, options.confirmLeadership);
  }

  get count(): number {
    return this.#keepAlives.size + this.#leadership.count;
  }

  /** The next time that pump() has work. */
  get nextAt(): number {
    return Math.min(this.#nextPumpAt, this.#leadership.nextAt);
  }

  add(call: KeepAliveCall): void {
    if (this.#isStopped) return;
    if ("term" in call) return this.#leadership.add(call);
    const keepAlive = new KeepAlive(call);
    if (this.#keepAlives.size === 0) this.#hasWallClockMoved();
    this.#keepAlives.set(keepAlive.call, keepAlive);
    this.#shortestTtlMs = Math.min(this.#shortestTtlMs, keepAlive.ttlMs);
    this.#scheduleRenewal(keepAlive, call.sentAt + keepAlive.ttlMs * LEASE_RENEW_TTL_FRACTION);
  }

  /** Stops renewing the lease. An in-flight renewal may still take effect. */
  release(call: CallId): void {
    this.#leadership.release(call);
    const keepAlive = this.#keepAlives.get(call);
    if (keepAlive !== undefined) this.#remove(keepAlive);
  }

  #remove(keepAlive: KeepAlive): void {
    this.#keepAlives.delete(keepAlive.call);
    this.#checks.remove(keepAlive.check);
    this.#piggybacks.remove(keepAlive.piggyback);
    if (this.#keepAlives.size === 0) this.#shortestTtlMs = Number.POSITIVE_INFINITY;
    assert(this.#piggybacks.size <= this.#checks.size, "every lease that awaits renewal is also watched for expiry");
  }

  /** Reports all leases to their holders as lost, because the node no longer knows their state. */
  markAllLost(): void {
    this.#leadership.markAllLost();
    for (const keepAlive of [...this.#keepAlives.values()]) this.#markLost(keepAlive);
  }

  /** Stops all renewals when the node stops. The holders' deadlines then run out. */
  stop(): void {
    this.#isStopped = true;
    this.#leadership.markAllLost();
    for (const keepAlive of this.#keepAlives.values()) this.#remove(keepAlive);
    this.#nextPumpAt = Number.POSITIVE_INFINITY;
  }

  /** Renews the leases that are due. Returns whether there is anything to send. */
  pump(iterationNow: number): boolean {
    this.#leadership.pump(iterationNow);
    const hasClockJumped = this.#keepAlives.size > 0 && this.#hasWallClockMoved();
    if (iterationNow < this.#nextPumpAt && !hasClockJumped) return false;
    const clocks = readClocks(this.#options.clock);
    const { now } = clocks;
    if (hasClockJumped) this.#recheckAll(now);
    let hasDue = false;
    for (let check = this.#checks.first; check !== undefined && check.deadline <= now; check = this.#checks.first) {
      const { keepAlive } = check;
      const remainingMs = keepAlive.slot.remainingMs(clocks);
      if (remainingMs === 0) {
        this.#markLost(keepAlive);
        continue;
      }
      const isDue = !keepAlive.isInFlight && keepAlive.dueAt <= now;
      if (isDue && isAppResponsive(keepAlive, now)) {
        hasDue = true;
        // The lease may have been skipped while its application was stalled.
        if (keepAlive.piggyback.deadline > now) this.#piggybacks.schedule(keepAlive.piggyback, now);
      }
      // The lease of a stalled application stays due, and is rechecked until the application runs
      // again.
      const dueMs = isDue ? keepAlive.ttlMs * LEASE_RETRY_TTL_FRACTION : keepAlive.dueAt - now;
      this.#checks.schedule(check, now + Math.max(1, keepAlive.isInFlight ? remainingMs : Math.min(remainingMs, dueMs)));
    }
    if (hasDue) this.#renew(clocks);
    const { first } = this.#checks;
    if (first === undefined) this.#nextPumpAt = Number.POSITIVE_INFINITY;
    else this.#nextPumpAt = Math.max(first.deadline, now + Math.min(KEEP_ALIVE_CHECK_MS_MIN, this.#shortestTtlMs / 32));
    return hasDue;
  }

  /**
   * Returns whether the wall clock has shifted against the monotonic clock, which indicates a
   * suspend or a clock adjustment.
   */
  #hasWallClockMoved(): boolean {
    const { clock } = this.#options;
    const offset = clock.wallNow() - clock.now();
    if (Math.abs(offset - this.#wallOffset) <= SUSPENSION_MS) return false;
    this.#wallOffset = offset;
    return true;
  }

  /**
   * Finds the leases that expired during a suspend and renews all others immediately. No local
   * clock reveals the pause of a virtual machine that was stopped externally: its wall clock is
   * adjusted afterward, and only the cluster knows whether its leases expired.
   */
  #recheckAll(now: number): void {
    for (const keepAlive of this.#keepAlives.values()) {
      if (!keepAlive.isInFlight) keepAlive.dueAt = now;
      this.#checks.schedule(keepAlive.check, now);
    }
  }

  /** Marks the lease as having no renewal in flight, with the next due at the given time. */
  #scheduleRenewal(keepAlive: KeepAlive, dueAt: number): void {
    keepAlive.isInFlight = false;
    keepAlive.dueAt = dueAt;
    this.#checks.schedule(keepAlive.check, dueAt);
    const earlyMs = keepAlive.ttlMs * (LEASE_RENEW_TTL_FRACTION - LEASE_PIGGYBACK_TTL_FRACTION);
    this.#piggybacks.schedule(keepAlive.piggyback, dueAt - earlyMs);
    this.#nextPumpAt = Math.min(this.#nextPumpAt, dueAt);
  }

  #renew(sentAt: ClockReading): void {
    const { now } = sentAt;
    const renewed: KeepAlive[] = [];
    let timeoutMs = Number.POSITIVE_INFINITY;
    for (let due = this.#piggybacks.first; due !== undefined && due.deadline <= now; due = this.#piggybacks.first) {
      const { keepAlive } = due;
      assert(!keepAlive.isInFlight, "a lease has at most one renewal in flight");
      if (!isAppResponsive(keepAlive, now)) {
        this.#piggybacks.schedule(keepAlive.piggyback, now + Math.max(1, keepAlive.ttlMs * LEASE_RETRY_TTL_FRACTION));
        continue;
      }
      this.#piggybacks.remove(due);
      keepAlive.isInFlight = true;
      const remainingMs = keepAlive.slot.remainingMs(sentAt);
      this.#checks.schedule(keepAlive.check, now + Math.max(1, remainingMs));
      timeoutMs = Math.min(timeoutMs, remainingMs);
      renewed.push(keepAlive);
      if (renewed.length === RENEWED_LEASES_MAX) break;
    }
    // A command has a single caller. Usually all leases belong to the application.
    const byCaller = Map.groupBy(renewed, ({ caller }) => caller?.text);
    for (const leases of byCaller.values()) this.#send(leases, sentAt, timeoutMs);
  }

  #send(renewed: readonly KeepAlive[], sentAt: ClockReading, timeoutMs: number): void {
    const batch = new CommandBatch();
    batch.renewLeases(renewed.map(({ lease }) => lease));
    const { caller } = renewed[0]!;
    if (caller !== undefined) batch.setCaller(caller);
    this.#options.write({
      record: batch.finish(),
      commands: 1,
      // By the time this timeout expires, the leases can no longer be relied on anyway.
      timeoutMs: Math.max(1, timeoutMs),
      done: (results) => this.#onRenewed(renewed, sentAt, results),
      failed: () => this.#onFailed(renewed),
    });
  }

  #onRenewed(renewed: readonly KeepAlive[], sentAt: ClockReading, results: Uint8Array): void {
    const reader = new ResultReader(results);
    if (!reader.next()) return this.#onFailed(renewed);
    // A lease that its holder is no longer permitted to renew is lost, as if it had expired.
    if (reader.rejection !== undefined && reader.rejection.code !== "writeDenied") return this.#onFailed(renewed);
    for (const [position, keepAlive] of renewed.entries()) {
      if (this.#keepAlives.get(keepAlive.call) !== keepAlive) continue;
      const ttlMs = reader.renewedTtlMs(position);
      if (ttlMs === 0) {
        this.#markLost(keepAlive);
        continue;
      }
      keepAlive.slot.extend(sentAt, ttlMs);
      this.#scheduleRenewal(keepAlive, sentAt.now + ttlMs * LEASE_RENEW_TTL_FRACTION);
    }
  }

  /** The node had no leader or was overloaded. Retries the renewal until the holder's deadline. */
  #onFailed(renewed: readonly KeepAlive[]): void {
    if (this.#isStopped) return;
    const { now } = readClocks(this.#options.clock);
    for (const keepAlive of renewed) {
      if (this.#keepAlives.get(keepAlive.call) === keepAlive)
        this.#scheduleRenewal(keepAlive, now + keepAlive.ttlMs * LEASE_RETRY_TTL_FRACTION);
    }
  }

  #markLost(keepAlive: KeepAlive): void {
    keepAlive.slot.markLost();
    this.#remove(keepAlive);
    this.#options.post({ kind: "lost", call: keepAlive.call });
  }
}

function isAppResponsive(keepAlive: KeepAlive, now: number): boolean {
  return keepAlive.appHeartbeat.lagMs(now) <= keepAlive.maxAppLagMs;
}
