/**
 * Watches a cluster in which this replica has no leader, and fences it if it has vanished and the options allow that
 * (docs/decisions/131-fence-a-cluster-through-its-heartbeats.md). It compares no timestamps: silence is a heartbeat
 * number that this process has seen unchanged, on its own monotonic clock.
 */
import { assert } from "../../core/assert.ts";
import type { LogRecord } from "../../client/settings.ts";
import type { Clock } from "../../host/clock.ts";
import { LEADER_SILENCE_MS } from "../limits.ts";
import type { HeartbeatRecord, Ledger } from "./ledger.ts";

/** At most this much of the time between two polls of the heartbeats counts as silence. Polls are two seconds apart. */
const LEADER_WATCH_GAP_MS_MAX = 5_000;
/** A successor waits this long after the fence, so that leaderless survivors notice it and offer their copies. */
const FENCE_SURVIVOR_WAIT_MS = 5_000;
/**
 * After a cluster lease, it waits this long instead, for the holders of locks that it knows nothing of. That is three
 * times the default TTL. The locks that it does know of stay held for their full TTL.
 */
const FENCE_LOCK_WAIT_MS = 30_000;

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

export interface LeaderWatchOptions {
  readonly ledger: Ledger;
  readonly clusterId: string;
  readonly clock: Clock;
  /** Returns whether this replica may end the cluster once it has vanished. */
  mayFence(isLeased: boolean): boolean;
  log(record: LogRecord): void;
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
  #fence: { readonly seenAt: number; readonly waitMs: number } | undefined;

  constructor(options: LeaderWatchOptions) {
    this.#options = options;
  }

  get isFenced(): boolean {
    return this.#fence !== undefined;
  }

  /** The time since this replica saw the fence. */
  get fencedMs(): number {
    return this.#fence === undefined ? 0 : this.#options.clock.now() - this.#fence.seenAt;
  }

  onLeader(): void {
    this.evidenceAt = this.#options.clock.now();
  }

  /** Rejects as the ledger does. */
  async poll(): Promise<ClusterPhase> {
    if (this.#fence !== undefined) return this.fencedMs < this.#fence.waitMs ? "fenced" : "replaceable";
    try {
      return await this.#pollHeartbeats();
    } catch (error) {
      // The leader may have been unable to reach the bucket too, and must get its chance afterward.
      this.#seen = undefined;
      throw error;
    }
  }

  async #pollHeartbeats(): Promise<ClusterPhase> {
    const { ledger, clusterId, clock, log } = this.#options;
    const startedAt = clock.now();
    const newest = await this.#readNewest();
    if (this.#fence !== undefined) return "fenced";
    const { number = 0, isLeased = false } = newest ?? {};
    // A long gap between two polls may have been an outage of the bucket, in which the leader could not write either.
    if (this.#seen !== undefined) this.#seen.since += Math.max(0, clock.now() - this.#polledAt - LEADER_WATCH_GAP_MS_MAX);
    this.#polledAt = clock.now();
    if (this.#seen?.number !== number) {
      if (this.#seen !== undefined) this.onLeader();
      this.#seen = { number, since: clock.now() };
    }
    if (startedAt < Math.max(this.#seen.since, this.evidenceAt) + LEADER_SILENCE_MS) return "running";
    if (!this.#options.mayFence(isLeased)) return "vanished";
    assert(newest?.term !== "fence", "a cluster is fenced once");
    const isCreated = await ledger.addHeartbeat(clusterId, { number: number + 1, term: "fence", isLeased });
    // The fence counts only if it is the newest record.
    await this.#readNewest();
    if (this.#fence === undefined) return "running";
    if (isCreated)
      log({ level: "error", message: "fenced a cluster that has had no leader for too long", fields: { cluster: clusterId } });
    return "fenced";
  }

  async #readNewest(): Promise<HeartbeatRecord | undefined> {
    const { ledger, clusterId, clock } = this.#options;
    const newest = await ledger.readHeartbeat(clusterId, await ledger.listHeartbeats(clusterId));
    this.hasSeenHeartbeat ||= this.heartbeat !== undefined && this.heartbeat.number !== newest?.number;
    this.heartbeat = newest;
    if (newest?.term === "fence")
      this.#fence = { seenAt: clock.now(), waitMs: newest.isLeased ? FENCE_LOCK_WAIT_MS : FENCE_SURVIVOR_WAIT_MS };
    return newest;
  }
}
