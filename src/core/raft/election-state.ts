/**
 * A member's election state (Raft 5.2): its deadlines, the period during which it rejects vote
 * requests, and the votes in its current campaign.
 */
import type { MemberId } from "./configuration.ts";

export class ElectionState {
  /** The time at which a follower or candidate starts a campaign. */
  deadline = 0;
  /** The current election timeout, randomized between T and 2T on each change of role or leader. */
  timeoutMs = 0;
  /**
   * The time before which this member grants no vote or pre-vote (Raft 6, thesis 4.2.3).
   *
   * It is set whenever the member hears from a leader, and also at startup, because the member may
   * have heard from a leader just before it stopped. Leader leases depend on this promise, so the
   * time never moves backward.
   */
  stickyUntil: number;
  /** The responses to the current campaign, from voters only. */
  readonly votes: Map<MemberId, boolean> = new Map();
  /** Whether the leader requested the current campaign as a leadership transfer. */
  transfer = false;

  constructor(stickyUntil: number) {
    this.stickyUntil = stickyUntil;
  }
}
