/**
 * Holds what a member remembers between messages for its elections (Raft 5.2): its deadlines, the
 * time for which it refuses votes, and the votes of its present campaign.
 */
import type { MemberId } from "./configuration.ts";

/** The part of a member's state that belongs to elections. */
export class ElectionState {
  /** The time at which a follower or candidate starts a campaign. */
  deadline = 0;
  /** The present election timeout. It is drawn between T and 2T for each role and each leader. */
  timeoutMs = 0;
  /**
   * The time before which this member grants no vote and no pre-vote (Raft 6, thesis 4.2.3).
   *
   * It is set when this member hears from a leader. It is also set at the start, because the
   * member may have heard from a leader just before it stopped. Leader leases rest on this
   * promise, so the time is never made earlier.
   */
  stickyUntil: number;
  /** The answers to the present campaign. Only answers of voters are kept. */
  readonly votes: Map<MemberId, boolean> = new Map();
  /** It is true if the leader asked this member for the present campaign. */
  transfer = false;

  constructor(stickyUntil: number) {
    this.stickyUntil = stickyUntil;
  }
}
