/**
 * Decides when a voter of a pair gives up on its peer and claims the tiebreaker (core/raft/tiebreak.ts). A false
 * alarm is safe, but leaves writes on one disk until the peer votes again. A winner that stops
 * before then takes the cluster with it, so a voter that is likely to stop lets its peer claim first.
 */
import type { MemberId } from "../../../core/raft/configuration.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { Tiebreak } from "../../../core/raft/tiebreak.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { hasTiebreaker } from "../voters.ts";
import type { PeerLiveness } from "../liveness/peer-liveness.ts";

/** A voter that may itself be the unreachable one delays its claim by this many election timeouts. Its peer claims after one. */
const TIEBREAK_YIELD_TIMEOUTS = 3;

export class TiebreakDetector {
  /** Whether the latest claim was against a peer that responded but acknowledged too slowly, rather than a silent one. */
  wasPeerStalled = false;
  /** Set once the replica has begun to close. */
  isClosing = false;
  /** Until when this member claims nothing, because its peer may be running with its twin. */
  twinUntil = 0;
  readonly #context: NodeContext;
  readonly #liveness: PeerLiveness;
  /** Since when this member has lacked a quorum that a claim would restore. */
  #neededSince: number | undefined;

  constructor(context: NodeContext, liveness: PeerLiveness) {
    this.#context = context;
    this.#liveness = liveness;
  }

  /** Whether the last check has found a need for a claim. The peer has then probably found one too. */
  get hasLostPeer(): boolean {
    return this.#neededSince !== undefined;
  }

  /** Returns the next claim that restores the quorum, unless this member should wait. */
  check(raft: Raft, now: number): Tiebreak | undefined {
    if (raft.hasCaughtUp) this.twinUntil = 0;
    const claim = this.#findClaim(raft, now);
    this.#neededSince = claim && (this.#neededSince ?? now);
    if (claim === undefined || now < this.twinUntil) return undefined;
    const { incoming, outgoing, tiebreaker } = raft.configuration;
    const pair = claim.tiebreaker === tiebreaker ? incoming : outgoing;
    const loser = pair.find((id) => id !== claim.winner)!;
    // As the winner, a closing replica would seal the cluster under a healthy one.
    if (this.isClosing && !this.#liveness.hasExited(loser)) return undefined;
    // If the peer accepts connections and this member does not, a platform is about to kill this one.
    const yields = this.isClosing || this.#liveness.isInboundBlocked(loser, now);
    const { electionTimeoutMs } = this.#context.options;
    return yields && now < this.#neededSince! + TIEBREAK_YIELD_TIMEOUTS * electionTimeoutMs ? undefined : claim;
  }

  #findClaim(raft: Raft, now: number): Tiebreak | undefined {
    this.#liveness.watchPair(raft, now);
    if (!hasTiebreaker(raft)) return undefined;
    const holdsUpCommits = (id: MemberId): boolean => raft.role === "leader" && this.#liveness.isStalling(id);
    const isAlive = (id: MemberId): boolean => id === raft.id || (this.#liveness.isPartnerAlive(id, now) && !holdsUpCommits(id));
    // Followers do not hear from each other, so only the leader knows whether it has a quorum.
    if (raft.role !== "leader" && raft.leader !== undefined && isAlive(raft.leader)) return undefined;
    const claim = raft.neededTiebreak(isAlive);
    const isSlow = (id: MemberId): boolean => holdsUpCommits(id) && this.#liveness.isPartnerAlive(id, now);
    if (claim !== undefined) this.wasPeerStalled = raft.configuration.incoming.some(isSlow);
    return claim;
  }
}
