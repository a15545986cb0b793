/**
 * A member's election state (Raft 5.2): its deadlines, the period during which it rejects vote
 * requests, and the votes in its current campaign.
 */
import type { MemberId } from "./configuration.ts";

/** The staggered campaign schedule that followers use after losing their leader (election-timer.ts). */
export interface Stagger {
  /** The lost leader's term. */
  readonly term: number;
  /** The interval between the campaigns of two members. */
  readonly stepMs: number;
  /** Until this time, a failed pre-vote is retried once every other member has had a chance to campaign. */
  readonly retryUntil: number;
}

export class ElectionState {
  /** The time at which a follower or candidate starts a campaign. */
  deadline = 0;
  /** The current election timeout, randomized between T and 2T on each change of role or leader. */
  timeoutMs = 0;
  /**
   * The time before which this member grants no vote or pre-vote (Raft 6, thesis 4.2.3).
   *
   * It is set whenever the member hears from a leader, and also at startup, because the member may
   * have heard from a leader just before it stopped. It is lowered to `promisedUntil` if the leader
   * appears to be down.
   */
  stickyUntil: number;
  /**
   * The time before which this member neither votes nor campaigns, whatever happens to its
   * connections. Leader leases depend on this promise, so the time never moves backward.
   */
  promisedUntil: number;
  /** When this member last changed its term or vote. */
  votedAt = 0;
  /** Set from a broken connection to the leader until the next contact with a leader. */
  stagger: Stagger | undefined;
  /** The responses to the current campaign, from voters only. */
  readonly votes: Map<MemberId, boolean> = new Map();
  /** Whether the leader requested the current campaign as a leadership transfer. */
  transfer = false;

  constructor(promisedUntil: number) {
    this.stickyUntil = promisedUntil;
    this.promisedUntil = promisedUntil;
  }
}
