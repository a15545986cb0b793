/**
 * A leader whose own disk is slow or full gives leadership away.
 *
 * Entries can be committed without the leader's disk. So a leader with a slow disk would go on,
 * with ever more entries that only the others have. That number is bounded, and at the bound nobody
 * could write. A leader with a full disk refuses writes for which others have space.
 *
 * It asks the voter with the longest log to lead. If that does not help, it asks again, less and
 * less often, because the other disks may be no better. While the disks of a majority are full it
 * stays, because no leader could do more.
 */
import type { Raft } from "../../core/raft/raft.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { TurnPart } from "../context/node-part.ts";
import type { RaftOutput } from "../consensus/raft-output.ts";
import type { FullMembers } from "../members/full-members.ts";

/**
 * The pause between two attempts, in election timeouts. It doubles from the first value to the
 * second.
 */
const PAUSE_MIN = 2;
const PAUSE_MAX = 64;

export class SlowDiskHandover implements TurnPart {
  readonly #context: NodeContext;
  readonly #output: RaftOutput;
  readonly #fullMembers: FullMembers;
  #nextAt = 0;
  #pause = PAUSE_MIN;

  constructor(context: NodeContext, output: RaftOutput, fullMembers: FullMembers) {
    this.#context = context;
    this.#output = output;
    this.#fullMembers = fullMembers;
  }

  /** Tells whether this disk is full and others have space. */
  get #isFull(): boolean {
    return this.#context.storage.full && this.#fullMembers.usedBytes === undefined;
  }

  isIdle(raft: Raft): boolean {
    return raft.role !== "leader" && this.#pause === PAUSE_MIN;
  }

  poll(raft: Raft, now: number): void {
    const { options, phase } = this.#context;
    const { electionTimeoutMs } = options;
    // The sum must be the same as in deadline(), down to rounding. Otherwise the timer would fire
    // again and again, and find nothing to do.
    const isSlow = now >= this.#output.writingSince + electionTimeoutMs;
    if (!isSlow && !this.#isFull) {
      // The disk was well for long enough. The next trouble counts as the first.
      if (this.#pause > PAUSE_MIN && now >= this.#nextAt + PAUSE_MAX * electionTimeoutMs) this.#pause = PAUSE_MIN;
      return;
    }
    if (raft.role !== "leader" || phase !== "open" || now < this.#nextAt) return;
    if (raft.transferLeadership(undefined) !== undefined) {
      this.#nextAt = now + electionTimeoutMs; // Nobody is there who could lead.
      return;
    }
    this.#nextAt = now + this.#pause * electionTimeoutMs;
    this.#pause = Math.min(PAUSE_MAX, this.#pause * 2);
  }

  deadline(raft: Raft): number {
    if (raft.role !== "leader") return Number.POSITIVE_INFINITY;
    const slowAt = this.#output.writingSince + this.#context.options.electionTimeoutMs;
    return Math.max(this.#isFull ? 0 : slowAt, this.#nextAt);
  }
}
