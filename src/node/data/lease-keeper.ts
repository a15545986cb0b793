/**
 * Renews the leases that this node's application keeps. That happens in the node's thread, so that
 * a busy application does not lose them. All leases that are about due are renewed by one command.
 * It goes through the log like any write, and so survives failovers.
 *
 * A lease is given up at its holder's own deadline, or when the members say that it is gone. It is
 * not renewed while the application's thread has not run for longer than its holder allows.
 *
 * Each lease is looked at when something is due for it, or when a command leaves that it can join.
 * So the work of a turn grows with those leases, not with all.
 */
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { RENEWED_LEASES_MAX } from "../../core/kv/limits.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import { SUSPENSION_MS } from "../../core/raft/options.ts";
import type { Clock } from "../../host/clock.ts";
import { AppPulse } from "./application-pulse.ts";
import type { CallId, FromNode, ToNode } from "../context/boundary.ts";
import { DeadlineHeap, type Timed } from "./deadline-heap.ts";
import { HeldSlot, momentOf, type Moment } from "./lease-deadline.ts";
import type { OwnWrite } from "../context/replicated-state.ts";
import type { Caller } from "../../core/kv/accounts/caller.ts";

/** A lease is renewed when this part of its time to live has passed since its last renewal left. */
const RENEW_AT = 1 / 3;
/**
 * A lease for which this part has passed is renewed together with one that is due. So leases of the
 * same age come to be renewed together.
 */
const JOIN_AT = 1 / 6;
/** After a failed renewal, the next attempt comes after this part of the time to live. */
const RETRY_AFTER = 1 / 12;

export type KeepCall = ToNode & { readonly kind: "keep" };

/** The leases are looked at no more often than this. */
const LOOKS_APART_MS = 20;

/** The place of a lease in one of the keeper's heaps. */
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
  /**
   * When the lease must be looked at, at the latest: when it is due, or at its holder's deadline.
   */
  readonly look: KeptPlace;
  /**
   * Says from when on the lease can be renewed together with others. It is in no heap while a
   * renewal is under way.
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

/** Each node has one, for all leases that its callers keep. */
export class Keeper {
  readonly #options: KeeperOptions;
  readonly #kept = new Map<number, Kept>();
  readonly #looks = new DeadlineHeap<KeptPlace>();
  readonly #joins = new DeadlineHeap<KeptPlace>();
  /** The shortest time to live of all leases since there was none. */
  #shortestMs = Number.POSITIVE_INFINITY;
  /** How far the wall clock was ahead of the monotonic one when they last agreed. */
  #wallOffset = 0;
  #nextAt = Number.POSITIVE_INFINITY;
  #isStopped = false;

  constructor(options: KeeperOptions) {
    this.#options = options;
  }

  get count(): number {
    return this.#kept.size;
  }

  /** When pump() has something to do next. */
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

  /** The lease is not renewed any more. A renewal that is under way may still take effect. */
  release(call: CallId): void {
    const kept = this.#kept.get(call);
    if (kept !== undefined) this.#forget(kept);
  }

  #forget(kept: Kept): void {
    this.#kept.delete(kept.call);
    this.#looks.remove(kept.look);
    this.#joins.remove(kept.join);
    if (this.#kept.size === 0) this.#shortestMs = Number.POSITIVE_INFINITY;
  }

  /** The node does not know how the leases stand. Their holders are told that they are lost. */
  loseAll(): void {
    for (const kept of [...this.#kept.values()]) this.#lose(kept);
  }

  /** The node ends. Nothing is renewed any more, and the holders' deadlines run out. */
  stop(): void {
    this.#isStopped = true;
    for (const kept of this.#kept.values()) this.#forget(kept);
    this.#nextAt = Number.POSITIVE_INFINITY;
  }

  /** Renews the leases that are due. Returns true if something is to be sent. */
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
        // The lease may have been passed over while its application did not run.
        if (kept.join.deadline > now) this.#joinAt(kept, now);
      }
      // A lease whose application does not run stays due. It is looked at until the application
      // runs again.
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
   * Tells whether the wall clock has moved against the monotonic one. Then the machine was
   * suspended, or somebody has set the wall clock.
   */
  #hasWallClockMoved(): boolean {
    const { clock } = this.#options;
    const offset = clock.wallNow() - clock.now();
    if (Math.abs(offset - this.#wallOffset) <= SUSPENSION_MS) return false;
    this.#wallOffset = offset;
    return true;
  }

  /**
   * Finds the leases that a suspension has ended, and renews all others at once. There is one pause
   * that no clock of the machine shows: that of a virtual machine that was stopped from outside.
   * Its wall clock is set afterwards, and only the members know whether its leases have ended
   * meanwhile.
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

  /** No renewal is under way for the lease, and the next one is due at that time. */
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
    // One command has one caller. Most often all leases are the application's.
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
      // After that time nobody could rely on the lease any more.
      timeoutMs: Math.max(1, timeoutMs),
      done: (results) => this.#onRenewed(renewed, sent, results),
      failed: () => this.#onFailed(renewed),
    });
  }

  #onRenewed(renewed: readonly Kept[], sent: Moment, results: Uint8Array): void {
    const reader = new ResultReader(results);
    if (!reader.next()) return this.#onFailed(renewed);
    // A lease that its holder may not renew any more is lost, as one that has ended.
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

  /**
   * The node had no leader, or too much to do. The renewal is tried again until the holder's
   * deadline.
   */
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
