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
import { RENEWED_LEASES_MAX } from "../../core/kv/limits.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import { SUSPENSION_MS } from "../../core/raft/options.ts";
import type { Clock } from "../../host/clock.ts";
import { AppPulse } from "./application-pulse.ts";
import type { CallId, FromNode, ToNode } from "../context/boundary.ts";
import { DeadlineHeap, type Timed } from "./deadline-heap.ts";
import { HeldSlot, momentOf, type Moment } from "./lease-deadline.ts";
import type { OwnWrite } from "../context/internal-write.ts";
import type { Caller } from "../../core/kv/accounts/caller.ts";

/** Fraction of the TTL, from when the last renewal was sent, after which a lease is renewed. */
const RENEW_AT = 1 / 3;
/**
 * Fraction of the TTL after which a lease piggybacks on another's renewal, so that leases of
 * similar age converge into one batch.
 */
const JOIN_AT = 1 / 6;
/** Fraction of the TTL to wait before retrying a failed renewal. */
const RETRY_AFTER = 1 / 12;

export type KeepCall = ToNode & { readonly kind: "keep" };

/** Minimum interval between checks of the leases. */
const LOOKS_APART_MS = 20;

/** A lease's entry in one of the keeper's heaps. */
interface KeptPlace extends Timed {
  readonly kept: Kept;
}

class Kept {
  readonly call: CallId;
  readonly lease: string;
  readonly ttlMs: number;
  readonly appLagMsMax: number;
  readonly slot: HeldSlot;
  readonly pulse: AppPulse;
  readonly caller: Caller | undefined;
  dueAt = 0;
  isUnderWay = false;
  /** The next time to check the lease: when it is due for renewal, or at its holder's deadline. */
  readonly look: KeptPlace;
  /**
   * The earliest time at which the lease can join another's renewal. Not in a heap while a renewal
   * is in flight.
   */
  readonly join: KeptPlace;

  constructor({ call, lease, ttlMs, appLagMsMax, slot, pulse, caller }: KeepCall) {
    this.caller = caller;
    this.call = call;
    this.lease = lease;
    this.ttlMs = ttlMs;
    this.appLagMsMax = appLagMsMax;
    this.slot = new HeldSlot(slot);
    this.pulse = new AppPulse(pulse);
    this.look = { kept: this, deadline: 0, heapAt: -1 };
    this.join = { kept: this, deadline: 0, heapAt: -1 };
  }
}

export interface KeeperOptions {
  readonly clock: Clock;
  write(write: OwnWrite): void;
  post(message: FromNode): void;
}

/** One per node, for all of its callers' kept-alive leases. */
export class Keeper {
  readonly #options: KeeperOptions;
  readonly #kept = new Map<number, Kept>();
  readonly #looks = new DeadlineHeap<KeptPlace>();
  readonly #joins = new DeadlineHeap<KeptPlace>();
  /** The shortest TTL seen since the keeper was last empty. */
  #shortestMs = Number.POSITIVE_INFINITY;
  /** Offset of the wall clock from the monotonic clock when they last agreed. */
  #wallOffset = 0;
  #nextAt = Number.POSITIVE_INFINITY;
  #isStopped = false;

  constructor(options: KeeperOptions) {
    this.#options = options;
  }

  get count(): number {
    return this.#kept.size;
  }

  /** The next time that pump() has work. */
  get nextAt(): number {
    return this.#nextAt;
  }

  keep(call: KeepCall): void {
    if (this.#isStopped) return;
    const kept = new Kept(call);
    if (this.#kept.size === 0) this.#hasWallClockMoved();
    this.#kept.set(kept.call, kept);
    this.#shortestMs = Math.min(this.#shortestMs, kept.ttlMs);
    this.#await(kept, call.sentAt + kept.ttlMs * RENEW_AT);
  }

  /** Stops renewing the lease. An in-flight renewal may still take effect. */
  release(call: CallId): void {
    const kept = this.#kept.get(call);
    if (kept !== undefined) this.#forget(kept);
  }

  #forget(kept: Kept): void {
    this.#kept.delete(kept.call);
    this.#looks.remove(kept.look);
    this.#joins.remove(kept.join);
    if (this.#kept.size === 0) this.#shortestMs = Number.POSITIVE_INFINITY;
    assert(this.#joins.size <= this.#looks.size, "every lease that awaits renewal is also watched for expiry");
  }

  /** Reports all leases to their holders as lost, because the node no longer knows their state. */
  loseAll(): void {
    for (const kept of [...this.#kept.values()]) this.#lose(kept);
  }

  /** Stops all renewals when the node stops. The holders' deadlines then run out. */
  stop(): void {
    this.#isStopped = true;
    for (const kept of this.#kept.values()) this.#forget(kept);
    this.#nextAt = Number.POSITIVE_INFINITY;
  }

  /** Renews the leases that are due. Returns whether there is anything to send. */
  pump(turnNow: number): boolean {
    const isInDoubt = this.#kept.size > 0 && this.#hasWallClockMoved();
    if (turnNow < this.#nextAt && !isInDoubt) return false;
    const moment = momentOf(this.#options.clock);
    const { now } = moment;
    if (isInDoubt) this.#doubtAll(now);
    let hasDue = false;
    for (let look = this.#looks.first; look !== undefined && look.deadline <= now; look = this.#looks.first) {
      const { kept } = look;
      const remainingMs = kept.slot.remainingMs(moment);
      if (remainingMs === 0) {
        this.#lose(kept);
        continue;
      }
      const isDue = !kept.isUnderWay && kept.dueAt <= now;
      if (isDue && isAlive(kept, now)) {
        hasDue = true;
        // The lease may have been skipped while its application was stalled.
        if (kept.join.deadline > now) this.#joinAt(kept, now);
      }
      // The lease of a stalled application stays due, and is rechecked until the application runs
      // again.
      const dueMs = isDue ? kept.ttlMs * RETRY_AFTER : kept.dueAt - now;
      this.#lookAt(kept, now + Math.max(1, kept.isUnderWay ? remainingMs : Math.min(remainingMs, dueMs)));
    }
    if (hasDue) this.#renew(moment);
    const { first } = this.#looks;
    if (first === undefined) this.#nextAt = Number.POSITIVE_INFINITY;
    else this.#nextAt = Math.max(first.deadline, now + Math.min(LOOKS_APART_MS, this.#shortestMs / 32));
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
  #doubtAll(now: number): void {
    for (const kept of this.#kept.values()) {
      if (!kept.isUnderWay) kept.dueAt = now;
      this.#lookAt(kept, now);
    }
  }

  #lookAt({ look }: Kept, at: number): void {
    this.#looks.remove(look);
    look.deadline = at;
    this.#looks.add(look);
  }

  /** Marks the lease as having no renewal in flight, with the next due at the given time. */
  #await(kept: Kept, dueAt: number): void {
    kept.isUnderWay = false;
    kept.dueAt = dueAt;
    this.#lookAt(kept, dueAt);
    this.#joinAt(kept, dueAt - kept.ttlMs * (RENEW_AT - JOIN_AT));
    this.#nextAt = Math.min(this.#nextAt, dueAt);
  }

  #joinAt({ join }: Kept, at: number): void {
    this.#joins.remove(join);
    join.deadline = at;
    this.#joins.add(join);
  }

  #renew(sent: Moment): void {
    const { now } = sent;
    const renewed: Kept[] = [];
    let timeoutMs = Number.POSITIVE_INFINITY;
    for (let join = this.#joins.first; join !== undefined && join.deadline <= now; join = this.#joins.first) {
      const { kept } = join;
      assert(!kept.isUnderWay, "a lease has at most one renewal in flight");
      if (!isAlive(kept, now)) {
        this.#joinAt(kept, now + Math.max(1, kept.ttlMs * RETRY_AFTER));
        continue;
      }
      this.#joins.remove(join);
      kept.isUnderWay = true;
      const remainingMs = kept.slot.remainingMs(sent);
      this.#lookAt(kept, now + Math.max(1, remainingMs));
      timeoutMs = Math.min(timeoutMs, remainingMs);
      renewed.push(kept);
      if (renewed.length === RENEWED_LEASES_MAX) break;
    }
    // A command has a single caller. Usually all leases belong to the application.
    const byCaller = new Map<string | undefined, Kept[]>();
    for (const kept of renewed) {
      if (byCaller.get(kept.caller?.text)?.push(kept) === undefined) byCaller.set(kept.caller?.text, [kept]);
    }
    for (const ofCaller of byCaller.values()) this.#send(ofCaller, sent, timeoutMs);
  }

  #send(renewed: readonly Kept[], sent: Moment, timeoutMs: number): void {
    const batch = new CommandBatch();
    batch.renewLeases(renewed.map(({ lease }) => lease));
    const { caller } = renewed[0]!;
    if (caller !== undefined) batch.calledBy(caller);
    this.#options.write({
      record: batch.finish(),
      commands: 1,
      // After this the lease can no longer be relied on anyway.
      timeoutMs: Math.max(1, timeoutMs),
      done: (results) => this.#onRenewed(renewed, sent, results),
      failed: () => this.#onFailed(renewed),
    });
  }

  #onRenewed(renewed: readonly Kept[], sent: Moment, results: Uint8Array): void {
    const reader = new ResultReader(results);
    if (!reader.next()) return this.#onFailed(renewed);
    // A lease that its holder is no longer permitted to renew is lost, as if it had expired.
    if (reader.refusal !== undefined && reader.refusal.code !== "writeDenied") return this.#onFailed(renewed);
    for (const [place, kept] of renewed.entries()) {
      if (this.#kept.get(kept.call) !== kept) continue;
      const ttlMs = reader.renewedTtlMs(place);
      if (ttlMs === 0) {
        this.#lose(kept);
        continue;
      }
      kept.slot.raise(sent, ttlMs);
      this.#await(kept, sent.now + ttlMs * RENEW_AT);
    }
  }

  /** The node had no leader or was overloaded. Retries the renewal until the holder's deadline. */
  #onFailed(renewed: readonly Kept[]): void {
    if (this.#isStopped) return;
    const { now } = momentOf(this.#options.clock);
    for (const kept of renewed) {
      if (this.#kept.get(kept.call) === kept) this.#await(kept, now + kept.ttlMs * RETRY_AFTER);
    }
  }

  #lose(kept: Kept): void {
    kept.slot.lose();
    this.#forget(kept);
    this.#options.post({ kind: "lost", call: kept.call });
  }
}

function isAlive(kept: Kept, now: number): boolean {
  return kept.pulse.lagMs(now) <= kept.appLagMsMax;
}
