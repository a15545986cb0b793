/**
 * Delays the readiness of a replica that has caught up, until it has its vote in a pair. Once both replicas of a pair are ready,
 * a platform may kill either, so each must be able to continue alone by then. So must a new release. If the leader withholds a
 * vote, the replica serves without one.
 *
 * A replica that defers its vote serves from the start, and only its health check waits.
 */
import type { Raft } from "../../../core/raft/raft.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { RELEASE_READY_WAIT_TIMEOUTS } from "../../limits.ts";
import type { LedgerLink } from "./ledger-link.ts";
import type { ReleasePairing } from "./release-pairing.ts";

/** A replica waits for at most this many election timeouts until its pair is complete. That takes a few round trips. */
const PAIR_READY_WAIT_TIMEOUTS = 2;

export class PairReadiness {
  /** As in NodeStatus. */
  awaitsVote = false;
  readonly #isDeferring: () => boolean;
  #hasDeferred: boolean;
  readonly #context: NodeContext;
  readonly #ledger: LedgerLink;
  readonly #releases: ReleasePairing;
  /** When this member caught up, or -Infinity once it is ready. Undefined while it has not caught up. */
  #waitingSince: number | undefined;

  constructor(context: NodeContext, ledger: LedgerLink, releases: ReleasePairing, isDeferring: () => boolean) {
    this.#isDeferring = isDeferring;
    this.#hasDeferred = isDeferring();
    this.#context = context;
    this.#ledger = ledger;
    this.#releases = releases;
  }

  /** Call this in every iteration. */
  isWaiting(raft: Raft, hasCaughtUp: boolean, now: number): boolean {
    // The waits count from the end of its probation.
    if (this.#isDeferring()) this.#waitingSince = undefined;
    const lacksVote = this.#lacksVote(raft, hasCaughtUp, now);
    // Once it has had its chance, it is a replica like any other, for example after it has lost a tiebreak.
    this.#hasDeferred &&= this.#isDeferring() || lacksVote || !hasCaughtUp;
    this.awaitsVote = lacksVote && this.#hasDeferred;
    return lacksVote && !this.#hasDeferred;
  }

  #lacksVote(raft: Raft, hasCaughtUp: boolean, now: number): boolean {
    const { discovered, electionTimeoutMs } = this.#context.options;
    this.#waitingSince = hasCaughtUp ? (this.#waitingSince ?? now) : undefined;
    if (discovered?.clusterId === undefined || this.#waitingSince === undefined) return false;
    const mayWaitForPair = now < this.#waitingSince + PAIR_READY_WAIT_TIMEOUTS * electionTimeoutMs;
    if (mayWaitForPair && (awaitsVote(raft) || this.#awaitsNewTiebreaker(raft))) return true;
    const mayWaitForRelease = now < this.#waitingSince + RELEASE_READY_WAIT_TIMEOUTS * electionTimeoutMs;
    if (mayWaitForRelease && this.#releases.dependsOnOtherRelease(raft)) return true;
    this.#waitingSince = Number.NEGATIVE_INFINITY;
    return false;
  }

  #awaitsNewTiebreaker(raft: Raft): boolean {
    return raft.voters.incoming.length > 1 && this.#ledger.dependsOnPossibleClaim(raft);
  }
}

/** A joint configuration still needs its outgoing voter, so the wait ends only with the entry that follows it. */
function awaitsVote({ id: self, configuration: { incoming, outgoing, learnersNext, members } }: Raft): boolean {
  const isDemoted = incoming.length === 1 && learnersNext.includes(self);
  const voters = outgoing.length > 0 && !isDemoted ? outgoing : incoming;
  if (voters.length !== 1 || voters[0] === self) return false;
  return incoming.includes(self) || members.some(({ id, promotable }) => id === self && promotable);
}
