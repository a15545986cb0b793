/**
 * Decides when a member that has a leader and has caught up is nevertheless not ready, because its calls would not complete.
 * With discovery, it also waits for its vote (pair-readiness.ts).
 */
import { lacksVoters } from "../../core/raft/membership.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { LeaderProbe } from "./liveness/leader-probe.ts";
import type { PeerLiveness } from "./liveness/peer-liveness.ts";
import type { MembershipPolicy } from "./discovery/membership-policy.ts";

/** A member is not ready if an entry takes this many election timeouts to be applied. A call times out after five, by default. */
const READY_STALL_TIMEOUTS = 4;

export class Readiness {
  readonly #context: NodeContext;
  readonly #ledger: MembershipPolicy["ledger"];
  readonly #liveness: PeerLiveness;
  readonly #probe: LeaderProbe;
  /** The entry that is being timed, since when, and whether the previous one took too long. */
  #timedIndex = 0;
  #timedSince = 0;
  #wasSlow = false;

  constructor(context: NodeContext, ledger: MembershipPolicy["ledger"], liveness: PeerLiveness, probe: LeaderProbe) {
    this.#probe = probe;
    this.#context = context;
    this.#ledger = ledger;
    this.#liveness = liveness;
  }

  /** Returns whether this member's calls cannot reach its leader, or it is about to replace that leader. */
  isCutOff(raft: Raft, now: number): boolean {
    const { leader, configuration } = raft;
    if (leader === undefined || leader === raft.id) return false;
    const { incoming: voters } = raft.voters;
    const hasWonTiebreak = configuration.tiebreaker !== undefined && voters.length === 1 && voters[0] === raft.id;
    return hasWonTiebreak || this.#ledger.hasLostPeer || this.#liveness.isOutboundBlocked(leader, now);
  }

  /** Returns whether a write would take too long, because of a hung disk or a lag. Call this in every iteration. */
  isStalled(raft: Raft, isCurrent: boolean, now: number): boolean {
    // An idle leader has no entry that could show this.
    if (isCurrent && raft.role === "leader" && raft.lacksClusterLease) return true;
    if (isCurrent && lacksVoters(raft.configuration)) return true;
    if (isCurrent && raft.role !== "leader" && this.#probe.isFailing) return true;
    const { knownIndex } = raft;
    const { state, options } = this.#context;
    const isPending = isCurrent && state.appliedIndex < knownIndex;
    const isSlow =
      isPending && this.#timedIndex > 0 && now >= this.#timedSince + READY_STALL_TIMEOUTS * options.electionTimeoutMs;
    if (isPending && state.appliedIndex < this.#timedIndex) return isSlow || this.#wasSlow;
    this.#timedIndex = isPending ? knownIndex : 0;
    this.#timedSince = now;
    this.#wasSlow = isSlow;
    return isSlow;
  }
}
