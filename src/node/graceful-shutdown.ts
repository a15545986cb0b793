/**
 * Decides when a closing node may stop.
 *
 *   1. It waits for any member that is replacing a lost one. Stopping before that member can vote
 *      might cost the quorum, and losing this disk too might then lose acknowledged writes.
 *      It also waits for the frames of the features' services to reach its peers.
 *   2. If it may return without its disk, it waits until the voters that stay can do without it (vote-handover.ts).
 *   3. A leader transfers leadership, so that the others need not wait for an election timeout.
 */
import type { Raft } from "../core/raft/raft.ts";
import { isReplacing } from "./membership/changes/member-changes.ts";
import type { VoteHandover } from "./membership/changes/vote-handover.ts";

export class GracefulShutdown {
  /** When the current step gives up, on the node's clock. */
  deadline: number;
  readonly #handover: VoteHandover;
  readonly #handoverMs: number;
  readonly #transferMs: number;
  #step: "wait" | "handOver" | "transfer" = "wait";

  /** The first step gets half of `timeoutMs`, the second what is left of that but at least an eighth, and the third a quarter. */
  constructor(handover: VoteHandover, now: number, timeoutMs: number, electionTimeoutMs: number) {
    this.#handover = handover;
    this.deadline = now + timeoutMs / 2;
    this.#handoverMs = timeoutMs / 8;
    // Raft aborts a transfer after an election timeout, so waiting longer gains nothing.
    this.#transferMs = Math.min(timeoutMs / 4, electionTimeoutMs);
  }

  /** Called once per iteration. Returns true when the node may stop. */
  poll(raft: Raft | undefined, now: number, isSendingMessages: boolean): boolean {
    if (raft === undefined) return true;
    if (this.#step === "wait") {
      if (now < this.deadline && (isSendingMessages || (raft.isVoter() && isReplacing(raft.configuration)))) return false;
      this.#step = "handOver";
      this.deadline = Math.max(this.deadline, now + this.#handoverMs);
    }
    if (this.#step === "handOver") {
      if (!this.#handover.requestStop(raft, now) && now < this.deadline) return false;
      if (raft.role !== "leader" || raft.configuration.incoming.length === 1) return true;
      if (raft.transferLeadership(undefined) !== undefined) return true;
      this.#step = "transfer";
      this.deadline = now + this.#transferMs;
    }
    return now >= this.deadline || raft.role !== "leader";
  }
}
