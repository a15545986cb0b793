/**
 * Transfers leadership away from a leader whose own disk is slow or full.
 *
 * Entries can commit without the leader's disk, so a slow leader would accumulate entries that only its
 * followers have persisted. The size of that backlog is limited, and at the limit all writes would stall. A
 * leader with a full disk rejects writes that others have space for.
 *
 * A disk is slow only in comparison with another voter's. If all are slow, as when they share a storage
 * system, a transfer only adds an election, and the next leader would repeat it.
 *
 * The target is the voter with the longest log. If that does not help, the leader retries with
 * backoff, because the other disks may be no better. It stays leader while a majority of disks are
 * full, since no other leader could do more.
 */
import type { Raft } from "../../core/raft/raft.ts";
import { nextBackoff } from "../../host/time/backoff.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { PolledComponent } from "../context/node-component.ts";
import type { RaftOutput } from "../consensus/raft-output.ts";
import type { SpaceAlarms } from "../membership/integrity/space-alarms.ts";

/**
 * A leader's disk is slow if a write takes an election timeout, and this many times as long as on another voter.
 * Equal disks differ by less: a write that waits for a new segment and a store commit takes about six syncs.
 */
const SLOW_DISK_PEER_FACTOR = 8;
/** The backoff between transfers, in election timeouts. A healthy period as long as the maximum resets it. */
const SLOW_DISK_BACKOFF_TIMEOUTS_MIN = 2;
const SLOW_DISK_BACKOFF_TIMEOUTS_MAX = 64;

export class SlowDiskTransfer implements PolledComponent {
  readonly #context: NodeContext;
  readonly #output: RaftOutput;
  readonly #spaceAlarms: SpaceAlarms;
  #nextAttemptAt = 0;
  #backoffTimeouts = SLOW_DISK_BACKOFF_TIMEOUTS_MIN;

  constructor(context: NodeContext, output: RaftOutput, spaceAlarms: SpaceAlarms) {
    this.#context = context;
    this.#output = output;
    this.#spaceAlarms = spaceAlarms;
  }

  /** Whether this disk is full while others have space. */
  get #isFull(): boolean {
    return this.#context.storage.full && this.#spaceAlarms.usedBytes === undefined;
  }

  /** When the oldest in-flight write will show that this disk is slow. */
  get #slowAt(): number {
    const { writingSince, peerWriteMs } = this.#output;
    return writingSince + Math.max(this.#context.options.electionTimeoutMs, SLOW_DISK_PEER_FACTOR * peerWriteMs);
  }

  isIdle(raft: Raft): boolean {
    return raft.role !== "leader" && this.#backoffTimeouts === SLOW_DISK_BACKOFF_TIMEOUTS_MIN;
  }

  poll(raft: Raft, now: number): void {
    const { options, phase } = this.#context;
    const { electionTimeoutMs } = options;
    if (raft.role === "leader") this.#output.timePeerWrites(raft, now);
    if (now < this.#slowAt && !this.#isFull) {
      // Reset the backoff once the disk has been healthy for long enough.
      if (
        this.#backoffTimeouts > SLOW_DISK_BACKOFF_TIMEOUTS_MIN &&
        now >= this.#nextAttemptAt + SLOW_DISK_BACKOFF_TIMEOUTS_MAX * electionTimeoutMs
      )
        this.#backoffTimeouts = SLOW_DISK_BACKOFF_TIMEOUTS_MIN;
      return;
    }
    if (raft.role !== "leader" || phase !== "open" || now < this.#nextAttemptAt) return;
    if (raft.transferLeadership(undefined) !== undefined) {
      this.#nextAttemptAt = now + electionTimeoutMs; // No other member can take over.
      return;
    }
    this.#nextAttemptAt = now + this.#backoffTimeouts * electionTimeoutMs;
    this.#backoffTimeouts = nextBackoff(this.#backoffTimeouts, SLOW_DISK_BACKOFF_TIMEOUTS_MIN, SLOW_DISK_BACKOFF_TIMEOUTS_MAX);
  }

  deadline(raft: Raft): number {
    if (raft.role !== "leader") return Number.POSITIVE_INFINITY;
    return Math.max(this.#isFull ? 0 : this.#slowAt, this.#nextAttemptAt);
  }
}
