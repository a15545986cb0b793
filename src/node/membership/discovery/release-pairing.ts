/**
 * Keeps the cluster available while two releases overlap. A platform may kill either. No majority survives that, but a pair with
 * one voter in each does, so the other members become learners.
 */
import { assert } from "../../../core/assert.ts";
import type { MemberId } from "../../../core/raft/configuration.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { NodeContext } from "../../context/node-context.ts";
import type { MemberPlacement } from "../../frames/member-frames.ts";
import type { PeerLiveness } from "../liveness/peer-liveness.ts";
import { isConfigurationSettled, promotableLearners, proposeVoters } from "../voters.ts";
import type { LedgerLink } from "./ledger-link.ts";
import type { Probation } from "./probation.ts";
import { findOverlap, type Overlap } from "./release-overlap.ts";

/** A member's zone and release, and when its process started on this node's clock. */
interface Dependencies {
  readonly liveness: PeerLiveness;
  readonly probation: Probation;
  readonly ledger: LedgerLink;
  /** Returns undefined for a peer that has not reported its placement (failure-domains.ts). */
  readonly placementOf: (id: MemberId | undefined) => MemberPlacement | undefined;
}

export class ReleasePairing {
  readonly #context: NodeContext;
  readonly #dependencies: Dependencies;
  /** See ReleaseMember.isEstablished. */
  #established: readonly MemberId[] = [];

  constructor(context: NodeContext, dependencies: Dependencies) {
    this.#context = context;
    this.#dependencies = dependencies;
  }

  /** Call it in every role, so that a new leader decides alike. */
  onConfiguration({ configuration: { incoming, members } }: Raft): void {
    const isEstablished = (id: MemberId): boolean =>
      this.#established.includes(id) || (incoming.length > 2 && incoming.includes(id));
    this.#established = members.map(({ id }) => id).filter(isEstablished);
  }

  /** Returns whether the leader must keep to a pair of voters. */
  needsPair(raft: Raft, now: number): boolean {
    const { liveness } = this.#dependencies;
    const { incoming } = raft.configuration;
    // The other voter may have died with its whole release or zone. A learner from there would complete a dead majority.
    const hasLostPartner = incoming.length === 2 && incoming.some((id) => id !== raft.id && !liveness.isConnected(id));
    return hasLostPartner || this.findOverlap(raft, now) !== undefined;
  }

  /** Returns whether the cluster would stop if the platform now killed all releases but this member's. */
  dependsOnOtherRelease(raft: Raft): boolean {
    const { ledger, placementOf } = this.#dependencies;
    const { release: ownRelease } = this.#context.options;
    const { incoming, members } = raft.configuration;
    const mayVote = incoming.includes(raft.id) || members.some(({ id, promotable }) => id === raft.id && promotable);
    if (ownRelease === undefined || !mayVote || !ledger.canBreakTies) return false;
    if (!isConfigurationSettled(raft) || placementOf(raft.leader) === undefined) return true;
    const releases = incoming.flatMap((id) => placementOf(id) ?? []).map(({ release }) => release);
    const isInPair = incoming.length === 2 && releases.includes(ownRelease);
    return !isInPair && releases.some((release) => release !== ownRelease);
  }

  /** Returns the members of two releases that could form a pair, or undefined if there are none. */
  findOverlap(raft: Raft, now: number): Overlap | undefined {
    const { ledger, liveness, probation, placementOf } = this.#dependencies;
    if (!ledger.canBreakTies) return undefined;
    const { incoming } = raft.configuration;
    const candidates = promotableLearners(raft).filter((id) => liveness.isPromotable(raft, id, now));
    const members = [...incoming, ...candidates].flatMap((id) => {
      const placement = placementOf(id);
      if (placement === undefined) return [];
      // Starting times are weak evidence, so they neither cut a probation short nor undo the replacement of a voter.
      const mayStartRelease = incoming.includes(id) ? incoming.length <= 2 : probation.remainingMs(id, now) === 0;
      return [
        { ...placement, id, isNewcomer: placement.isNew && mayStartRelease, isEstablished: this.#established.includes(id) },
      ];
    });
    return findOverlap(members, now, this.#context.options.electionTimeoutMs);
  }

  /** Takes one step toward a pair with one voter in each release, and returns which. */
  formPair(raft: Raft, overlap: Overlap, now: number): "none" | "transfer" | "proposal" {
    const { incoming, members } = raft.configuration;
    const pair = this.#choosePair(raft, overlap, now);
    if (pair === undefined || (incoming.length === 2 && pair.every((id) => incoming.includes(id)))) return "none";
    const nextLeader = pair.includes(raft.id) ? undefined : pair.find((id) => incoming.includes(id));
    if (nextLeader !== undefined) {
      raft.transferLeadership(nextLeader);
      return "transfer";
    }
    // A leader that must make way first gives a vote to its successor.
    const [older, newer] = pair;
    assert(older !== newer, "a member belongs to one release");
    const partner = overlap.older.includes(raft.id) ? newer : older;
    if (!proposeVoters(raft, [raft.id, partner])) return "none";
    const fields = { partner: members.find(({ id }) => id === partner)!.name };
    this.#context.log("info", "two releases overlap; giving each of them one vote", fields);
    return "proposal";
  }

  /** Returns a member of the older release and one of the newer. */
  #choosePair(raft: Raft, { older, newer }: Overlap, now: number): readonly [MemberId, MemberId] | undefined {
    const { liveness, placementOf } = this.#dependencies;
    const { zone: ownZone } = this.#context.options;
    const { incoming } = raft.configuration;
    const isFit = (id: MemberId): boolean =>
      id === raft.id || (incoming.length === 2 && incoming.includes(id)) || liveness.isPromotable(raft, id, now);
    // Different zones matter most, then keeping the leader, and then keeping the other voters.
    const rank = (pair: readonly MemberId[]): number => {
      const zones = new Set(pair.map((id) => placementOf(id)!.zone ?? ownZone));
      const voters = pair.filter((id) => incoming.includes(id));
      return 4 * zones.size + 2 * Number(pair.includes(raft.id)) + voters.length / 2;
    };
    const pairs = older.filter(isFit).flatMap((old) => newer.filter(isFit).map((id) => [old, id] as const));
    return pairs.sort((a, b) => rank(b) - rank(a))[0];
  }
}
