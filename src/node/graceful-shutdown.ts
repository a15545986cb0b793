/**
 * Decides when a closing node may stop.
 *
 *   1. It waits for any member that is replacing a lost one. Stopping before that member can vote
 *      might cost the quorum, and losing this disk too might then lose acknowledged writes.
 *      It also waits for the frames of the features' services to reach its peers.
 *   2. A leader transfers leadership, so that the others need not wait for an election timeout.
 */
import type { Raft } from "../core/raft/raft.ts";
import { isReplacing } from "./membership/changes/member-changes.ts";

export class GracefulShutdown {
  /** When the current step gives up, on the node's clock. */
  deadline: number;
  readonly #transferMs: number;
  #isTransferring = false;

  /** The first step gets half of `timeoutMs`, and the second a quarter. */
  constructor(now: number, timeoutMs: number, electionTimeoutMs: number) {
    this.deadline = now + timeoutMs / 2;
    // Raft aborts a transfer after an election timeout, so waiting longer gains nothing.
    this.#transferMs = Math.min(timeoutMs / 4, electionTimeoutMs);
  }

  /** Called once per iteration. Returns true when the node may stop. */
  poll(raft: Raft | undefined, now: number, isSendingMessages: boolean): boolean {
    if (raft === undefined) return true;
    if (!this.#isTransferring) {
      if (now < this.deadline && (isSendingMessages || (raft.isVoter() && isReplacing(raft.configuration)))) return false;
      if (raft.role !== "leader" || raft.configuration.incoming.length === 1) return true;
      if (raft.transferLeadership(undefined) !== undefined) return true;
      this.#isTransferring = true;
      this.deadline = now + this.#transferMs;
    }
    return now >= this.deadline || raft.role !== "leader";
  }
}
