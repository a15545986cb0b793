/**
 * Watches a cluster in which this replica has no leader, and fences it if it has vanished and the options allow that. It compares
 * no timestamps: silence is a heartbeat number that this process has seen unchanged, on its own monotonic clock.
 */
import { assert } from "../../core/assert.ts";
import type { LogRecord } from "../../client/settings.ts";
import type { Clock } from "../../host/time/clock.ts";
import { LEADER_SILENCE_MS } from "../limits.ts";
import type { GenerationClaim, HeartbeatRecord, Ledger } from "./ledger.ts";

/** At most this much of the time between two polls of the heartbeats counts as silence. Polls are two seconds apart. */
const LEADER_WATCH_GAP_MS_MAX = 5_000;
/** A successor waits this long after the fence, so that leaderless survivors notice it and offer their copies. */
const FENCE_SURVIVOR_WAIT_MS = 5_000;
/**
 * After a cluster lease, it waits this long instead, for the holders of locks that it knows nothing of. That is three
 * times the default TTL. The locks that it does know of stay held for their full TTL. Recording the longest TTL
 * instead would let one long-lived key delay a recovery for days.
 */
const FENCE_LOCK_WAIT_MS = 30_000;
/** A synchronous backup has every write and every lock, so only the read leases are left, which last half a second. */
const FENCE_READ_LEASE_WAIT_MS = 600;

export type ClusterPhase =
  /** There is recent evidence of a leader, or the watch has only begun. */
  | "running"
  /** There is none, but only an operator may replace the cluster. */
  | "vanished"
  /** It has ended. Its survivors offer their copies, and its locks run out. */
  | "fenced"
  /** A successor may start. */
  | "replaceable";

/** Returns whether the cluster will never commit again. */
export function hasEnded(phase: ClusterPhase): boolean {
  return phase === "fenced" || phase === "replaceable";
}

/**
 * Returns whether a cluster with automatic recovery has promised its lease on another server than this one. It may not move that
 * lease here, because a successor could still fence it there, and no quorum connects the two servers.
 */
export function isLeasedElsewhere(
  heartbeat: HeartbeatRecord | undefined,
  generation: Pick<GenerationClaim, "epoch">,
  { epoch, recoversAutomatically }: { readonly epoch: string | undefined; readonly recoversAutomatically: boolean },
): boolean {
  // A failover may have lost all heartbeats.
  const leasedIn = heartbeat === undefined ? recoversAutomatically && generation.epoch : heartbeat.isLeased && heartbeat.epoch;
  return typeof leasedIn === "string" && leasedIn !== epoch;
}

export interface LeaderWatchOptions {
  /** Returns the ledger, bound to the epoch in which this replica last saw it. */
  getLedger(): Ledger;
  readonly clusterId: string;
  readonly clock: Clock;
  /** Returns the reasons for which this replica may end the cluster, once it has vanished. */
  getFencePolicy(): FencePolicy;
  log(record: LogRecord): void;
}

export interface FencePolicy {
  /** An operator has named it. */
  readonly isAbandoned?: boolean;
  /** It serves only under the cluster lease, and this replica accepts the loss of its last writes. */
  readonly recovers?: boolean;
  /**
   * Its backup is synchronous, and this replica can read that. One with a member's data directory is "patient", because it may
   * yet form a quorum.
   */
  readonly resumes?: "promptly" | "patiently" | undefined;
}

export class LeaderWatch {
  /** When a peer or a new heartbeat last showed a leader. */
  evidenceAt: number = Number.NEGATIVE_INFINITY;
  /** The newest heartbeat at the last poll. */
  heartbeat: HeartbeatRecord | undefined;
  /** Whether a heartbeat has been added since the first poll. */
  hasSeenHeartbeat = false;
  readonly #options: LeaderWatchOptions;
  /** The newest heartbeat, or 0, and since when every poll has found it. */
  #seen: { readonly number: number; since: number } | undefined;
  #polledAt = 0;
  /** When the silence that the last poll has found will be long enough. */
  #vanishesAt = 0;
  #fence: { readonly seenAt: number } | undefined;

  constructor(options: LeaderWatchOptions) {
    this.#options = options;
  }

  get isFenced(): boolean {
    return this.#fence !== undefined;
  }

  /** Whether it was fenced while its backup was synchronous, and no failover can have lost anything since. */
  get isResumable(): boolean {
    return this.isFenced && this.#synchronous !== undefined;
  }

  /** A promise that was made on another server may have been withdrawn there. */
  get #synchronous(): HeartbeatRecord["synchronous"] {
    return this.#isInEpoch ? this.heartbeat?.synchronous : undefined;
  }

  get #isInEpoch(): boolean {
    return this.heartbeat?.epoch === this.#options.getLedger().epoch;
  }

  /** The time since this replica saw the fence. */
  get fencedMs(): number {
    return this.#fence === undefined ? 0 : this.#options.clock.now() - this.#fence.seenAt;
  }

  /** Shortens the delay before the next poll if the phase is due to change sooner. */
  limitDelay(delayMs: number): number {
    const dueAt = this.#fence === undefined ? this.#vanishesAt : this.#fence.seenAt + this.#fenceWaitMs;
    const remainingMs = Math.ceil(dueAt - this.#options.clock.now());
    return remainingMs > 0 ? Math.min(delayMs, remainingMs) : delayMs;
  }

  onLeader(): void {
    this.evidenceAt = this.#options.clock.now();
  }

  /** Rejects as the ledger does. */
  async poll(): Promise<ClusterPhase> {
    if (this.#fence !== undefined) return this.fencedMs < this.#fenceWaitMs ? "fenced" : "replaceable";
    try {
      return await this.#pollHeartbeats();
    } catch (error) {
      // The leader may have been unable to reach the bucket too, and must get its chance afterward.
      this.#seen = undefined;
      throw error;
    }
  }

  get #fenceWaitMs(): number {
    if (this.isResumable) return FENCE_READ_LEASE_WAIT_MS;
    return this.heartbeat!.isLeased ? FENCE_LOCK_WAIT_MS : FENCE_SURVIVOR_WAIT_MS;
  }

  async #pollHeartbeats(): Promise<ClusterPhase> {
    const { clusterId, clock, log } = this.#options;
    const ledger = this.#options.getLedger();
    const startedAt = clock.now();
    const newest = await this.#readNewest(ledger);
    if (this.#fence !== undefined) return "fenced";
    const { number = 0, isLeased = false, startMs = 0 } = newest ?? {};
    // A long gap between two polls may have been an outage of the bucket, in which the leader could not write either.
    if (this.#seen !== undefined) this.#seen.since += Math.max(0, clock.now() - this.#polledAt - LEADER_WATCH_GAP_MS_MAX);
    this.#polledAt = clock.now();
    if (this.#seen?.number !== number) {
      if (this.#seen !== undefined) this.onLeader();
      this.#seen = { number, since: clock.now() };
    }
    const { isAbandoned, recovers, resumes } = this.#options.getFencePolicy();
    const synchronous = resumes && this.#synchronous;
    const silenceMs = (resumes === "promptly" ? synchronous?.silenceMs : undefined) ?? LEADER_SILENCE_MS;
    this.#vanishesAt = Math.max(this.#seen.since, this.evidenceAt) + silenceMs + startMs;
    if (startedAt < this.#vanishesAt) return "running";
    const mayFence = isAbandoned === true || synchronous !== undefined || (recovers === true && isLeased && this.#isInEpoch);
    if (!mayFence) return "vanished";
    assert(newest?.term !== "fence", "a cluster is fenced once");
    const durableIndexes = synchronous && newest?.durableIndexes;
    const fence = { number: number + 1, term: "fence", isLeased, synchronous, durableIndexes, epoch: ledger.epoch } as const;
    const isCreated = await ledger.addHeartbeat(clusterId, fence);
    // The fence counts only if it is the newest record. Old ones are deleted, so a paused writer can reuse a number.
    await this.#readNewest(ledger);
    if (this.#fence === undefined) return "running";
    /**
     * @message fenced a cluster that has had no leader for too long
     * The old cluster has been barred from serving, so that a successor can start. Find out why its replicas vanished, and
     * check the log that follows for any loss.
     */
    const message = "fenced a cluster that has had no leader for too long";
    if (isCreated) log({ level: this.isResumable ? "warn" : "error", message, fields: { cluster: clusterId } });
    return "fenced";
  }

  async #readNewest(ledger: Ledger): Promise<HeartbeatRecord | undefined> {
    const { clusterId, clock } = this.#options;
    const newest = await ledger.readNewestHeartbeat(clusterId);
    // A concurrent poll has found the fence.
    if (this.#fence !== undefined) return this.heartbeat;
    this.hasSeenHeartbeat ||= this.heartbeat !== undefined && this.heartbeat.number !== newest?.number;
    this.heartbeat = newest;
    if (newest?.term === "fence") this.#fence = { seenAt: clock.now() };
    return newest;
  }
}
