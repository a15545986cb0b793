/** Decides when a member that has a leader and has caught up is nevertheless not ready. */
import type { Raft } from "../../core/raft/raft.ts";
import type { NodeContext } from "../context/node-context.ts";
import { RELEASE_READY_WAIT_TIMEOUTS } from "../limits.ts";
import type { FailureDomains } from "./changes/failure-domains.ts";
import type { LedgerLink } from "../../discovery/node/ledger-link.ts";
import type { OneWayLinks } from "./liveness/one-way-links.ts";

/** A replica delays its readiness by at most this many election timeouts until its pair is complete. That takes a few round trips. */
const PAIR_READY_WAIT_TIMEOUTS = 2;
/** A member is not ready if an entry takes this many election timeouts to be applied. A call times out after five, by default. */
const READY_STALL_TIMEOUTS = 4;

export class Readiness {
  readonly #context: NodeContext;
  readonly #ledger: LedgerLink;
  readonly #links: OneWayLinks;
  readonly #domains: FailureDomains;
  /** When this member caught up, or -Infinity once it is ready. Undefined while it has not caught up. */
  #waitingSince: number | undefined;
  /** The entry that is being timed, since when, and whether the previous one took too long. */
  #timedIndex = 0;
  #timedSince = 0;
  #wasSlow = false;

  constructor(context: NodeContext, ledger: LedgerLink, links: OneWayLinks, domains: FailureDomains) {
    this.#context = context;
    this.#ledger = ledger;
    this.#links = links;
    this.#domains = domains;
  }

  /** Returns whether this member's calls cannot reach its leader, or it is about to replace that leader. */
  isCutOff(raft: Raft, now: number): boolean {
    const { leader, configuration } = raft;
    if (leader === undefined || leader === raft.id) return false;
    const hasDeposed =
      configuration.tiebreaker !== undefined && raft.voters.incoming.length === 1 && raft.voters.incoming[0] === raft.id;
    return hasDeposed || this.#ledger.hasLostPeer || this.#links.isDeaf(leader, now);
  }

  /** Returns whether a write would take too long, because of a hung disk here or in the quorum, or a lag. Call this in every iteration. */
  isStalled({ knownIndex }: Raft, isCurrent: boolean, now: number): boolean {
    const { state, options } = this.#context;
    const isPending = isCurrent && state.appliedIndex < knownIndex;
    const isSlow =
      isPending && this.#timedIndex > 0 && now >= this.#timedSince + READY_STALL_TIMEOUTS * options.electionTimeoutMs;
    if (isPending && state.appliedIndex < this.#timedIndex) return isSlow || this.#wasSlow;
    this.#timedIndex = isPending ? knownIndex : 0;
    this.#timedSince = now;
    return (this.#wasSlow = isSlow);
  }

  /**
   * Once both replicas of a pair are ready, a platform may kill either, so each must be able to continue alone by then. So must
   * a new release. If the leader withholds a vote, the replica serves without one. Call this in every iteration.
   */
  awaitsPair(raft: Raft, hasCaughtUp: boolean, now: number): boolean {
    const { discovered, electionTimeoutMs } = this.#context.options;
    this.#waitingSince = hasCaughtUp ? (this.#waitingSince ?? now) : undefined;
    if (discovered?.clusterId === undefined || this.#waitingSince === undefined) return false;
    const isDue = now >= this.#waitingSince + PAIR_READY_WAIT_TIMEOUTS * electionTimeoutMs;
    if (!isDue && (awaitsVote(raft) || (raft.voters.incoming.length > 1 && this.#ledger.dependsOnSuspect(raft)))) return true;
    if (now < this.#waitingSince + RELEASE_READY_WAIT_TIMEOUTS * electionTimeoutMs && this.#domains.dependsOnOtherRelease(raft))
      return true;
    this.#waitingSince = Number.NEGATIVE_INFINITY;
    return false;
  }
}

/** A joint configuration still needs its outgoing voter, so the wait ends only with the entry that follows it. */
function awaitsVote({ id: self, configuration: { incoming, outgoing, learnersNext, members } }: Raft): boolean {
  const isDemoted = incoming.length === 1 && learnersNext.includes(self);
  const voters = outgoing.length > 0 && !isDemoted ? outgoing : incoming;
  if (voters.length !== 1 || voters[0] === self) return false;
  return incoming.includes(self) || members.some(({ id, promotable }) => id === self && promotable);
}
