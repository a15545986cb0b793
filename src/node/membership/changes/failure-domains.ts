/**
 * Places the voters so that the cluster survives the loss of a whole failure domain. Members report theirs to the voters.
 *
 *   - While two releases overlap, a platform may kill either. No majority survives that, but a pair with one voter in each
 *     does, so the other members become learners (releases.ts).
 *   - Otherwise the leader swaps a voter with a learner whose availability zone has at least two voters fewer. Every swap
 *     makes the spread more even, so the swaps end. Members that declare no zone are left alone.
 */
import type { MemberId } from "../../../core/raft/configuration.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { decodePlacement, encodePlacement, type PlacementFrame } from "../../frames/member-frames.ts";
import { RELEASE_READY_WAIT_TIMEOUTS } from "../../limits.ts";
import type { LedgerLink } from "../../../discovery/node/ledger-link.ts";
import { isMemberActive, isPromotable } from "../liveness/member-activity.ts";
import { isConfigurationSettled, promotableLearners, proposeVoters } from "../voters.ts";
import type { PeerLiveness } from "../liveness/peer-liveness.ts";
import type { Probation } from "../../../discovery/node/probation.ts";
import { findOverlap, type Overlap } from "../../../discovery/node/releases.ts";

type Placement = Omit<PlacementFrame, "uptimeMs"> & { readonly startedAt: number };

interface Dependencies {
  readonly liveness: PeerLiveness;
  readonly probation: Probation;
  readonly ledger: LedgerLink;
  /** Whether this node has started without a cluster. */
  readonly isNew: boolean;
}

export class FailureDomains implements PolledComponent {
  readonly #context: NodeContext;
  readonly #dependencies: Dependencies;
  readonly #own: Placement;
  /** What the connected peers have reported. */
  readonly #reported = new Map<MemberId, Placement>();
  #reportedIndex = 0;
  #reportAt = 0;
  #checkAt = 0;

  constructor(context: NodeContext, dependencies: Dependencies) {
    this.#context = context;
    this.#dependencies = dependencies;
    const { zone, release } = context.options;
    this.#own = { zone, release, isNew: dependencies.isNew, startedAt: context.environment.clock.now() };
  }

  onPlacement(from: MemberId, frame: Uint8Array, now: number): void {
    if (this.#reported.has(from)) return;
    const { uptimeMs = now - this.#own.startedAt, ...placement } = decodePlacement(frame);
    this.#reported.set(from, { ...placement, startedAt: now - uptimeMs });
    // The peer may have been unable to receive the last report.
    this.#reportAt = this.#checkAt = 0;
  }

  /** The next connection may be with another run of the peer. */
  onConnectionChanged(peer: MemberId): void {
    this.#reported.delete(peer);
    this.#reportAt = 0;
  }

  /** Returns whether the leader must keep to a pair of voters. */
  needsPair(raft: Raft, now: number): boolean {
    // The other voter may have died with its whole release or zone. A learner that has died with it would then complete a dead majority.
    const { incoming } = raft.configuration;
    const hasLostPartner =
      incoming.length === 2 && incoming.some((id) => id !== raft.id && !this.#dependencies.liveness.isConnected(id));
    return hasLostPartner || this.#findOverlap(raft, now) !== undefined;
  }

  /** Returns whether the cluster would stop if the platform now killed all releases but this member's. */
  dependsOnOtherRelease(raft: Raft): boolean {
    const { incoming, members } = raft.configuration;
    const mayVote = incoming.includes(raft.id) || members.some(({ id, promotable }) => id === raft.id && promotable);
    if (this.#own.release === undefined || !mayVote || !this.#dependencies.ledger.canBreakTies) return false;
    if (!isConfigurationSettled(raft) || this.#placementOf(raft.leader) === undefined) return true;
    const matches = incoming.flatMap((id) => this.#placementOf(id) ?? []).map(({ release }) => release === this.#own.release);
    return matches.includes(false) && !(incoming.length === 2 && matches.includes(true));
  }

  isIdle(raft: Raft): boolean {
    const { discovered, zone } = this.#context.options;
    const hasDomains = discovered !== undefined || zone !== undefined || this.#reported.size > 0;
    return raft.leader === undefined || raft.configuration.members.length === 1 || !hasDomains;
  }

  deadline(raft: Raft): number {
    return raft.role === "leader" ? Math.min(this.#reportAt, this.#checkAt) : this.#reportAt;
  }

  poll(raft: Raft, now: number): void {
    const { options, phase } = this.#context;
    if (now >= this.#reportAt || raft.configurationIndex !== this.#reportedIndex) this.#report(raft, now);
    if (raft.role !== "leader" || now < this.#checkAt) return;
    // A new replica is not ready until its release has a vote.
    this.#checkAt = now + (raft.configuration.learners.length > 0 ? options.heartbeatMs : options.electionTimeoutMs);
    if (phase !== "open" || !raft.ready || !isConfigurationSettled(raft)) return;
    const overlap = this.#findOverlap(raft, now);
    if (overlap !== undefined) this.#pairReleases(raft, overlap, now);
    else this.#balanceZones(raft, now);
  }

  #report({ id: self, configuration: { members, incoming }, configurationIndex }: Raft, now: number): void {
    const { options, send } = this.#context;
    this.#reportAt = now + options.electionTimeoutMs;
    this.#reportedIndex = configurationIndex;
    const { startedAt, ...placement } = this.#own;
    for (const { id } of members)
      if (id !== self && (incoming.includes(self) || incoming.includes(id)) && this.#dependencies.liveness.isConnected(id))
        send(id, "urgent", encodePlacement({ ...placement, uptimeMs: Math.floor(now - startedAt) }));
  }

  #placementOf(id: MemberId | undefined): Placement | undefined {
    return id === this.#context.identity.memberId ? this.#own : this.#reported.get(id!);
  }

  #findCandidates(raft: Raft, now: number): readonly MemberId[] {
    return promotableLearners(raft).filter((id) => isPromotable(raft, id, this.#dependencies.liveness, now));
  }

  #findOverlap(raft: Raft, now: number): Overlap | undefined {
    const { ledger, probation } = this.#dependencies;
    if (!ledger.canBreakTies) return undefined;
    const { incoming } = raft.configuration;
    const members = [...incoming, ...this.#findCandidates(raft, now)].flatMap((id) => {
      const placement = this.#placementOf(id);
      if (placement === undefined) return [];
      // Starting times are weak evidence, so they neither cut a probation short nor undo the replacement of a voter.
      const isSurplus = incoming.includes(id) ? incoming.length <= 2 : probation.remainingMs(id, now) === 0;
      return [{ ...placement, id, isNewcomer: placement.isNew && isSurplus }];
    });
    return findOverlap(members, now, this.#context.options.electionTimeoutMs);
  }

  #pairReleases(raft: Raft, { older, newer }: Overlap, now: number): void {
    const { incoming, members } = raft.configuration;
    const isFit = (id: MemberId): boolean =>
      id === raft.id ||
      (incoming.length === 2 && incoming.includes(id)) ||
      isPromotable(raft, id, this.#dependencies.liveness, now);
    // Different zones matter most, then keeping the leader, and then keeping the other voters.
    const rank = (pair: readonly MemberId[]): number =>
      4 * new Set(pair.map((id) => this.#placementOf(id)!.zone ?? this.#own.zone)).size +
      2 * Number(pair.includes(raft.id)) +
      pair.filter((id) => incoming.includes(id)).length / 2;
    const pairs = older.filter(isFit).flatMap((old) => newer.filter(isFit).map((id) => [old, id]));
    const [pair] = pairs.sort((a, b) => rank(b) - rank(a));
    if (pair === undefined || (incoming.length === 2 && pair.every((id) => incoming.includes(id)))) return;
    const nextLeader = pair.includes(raft.id) ? undefined : pair.find((id) => incoming.includes(id));
    if (nextLeader !== undefined) {
      raft.transferLeadership(nextLeader);
      // A transfer that fails holds back writes for an election timeout.
      this.#checkAt = now + RELEASE_READY_WAIT_TIMEOUTS * this.#context.options.electionTimeoutMs;
      return;
    }
    // A leader that must make way first gives a vote to its successor.
    const partner = older.includes(raft.id) ? pair[1]! : pair[0]!;
    if (!proposeVoters(raft, [raft.id, partner])) return;
    const fields = { partner: members.find(({ id }) => id === partner)!.name };
    this.#context.log("info", "two releases overlap; giving each of them one vote", fields);
  }

  #balanceZones(raft: Raft, now: number): void {
    const { incoming } = raft.configuration;
    // A cluster that has lost a voter is the autopilot's concern.
    if (!incoming.every((id) => isMemberActive(raft, id))) return;
    const zoneOf = (id: MemberId): string | undefined => this.#placementOf(id)?.zone;
    const votersWith = (id: MemberId): number => incoming.filter((voter) => zoneOf(voter) === zoneOf(id)).length;
    const leastCrowdedFirst = (ids: readonly MemberId[]): readonly MemberId[] =>
      ids.filter((id) => zoneOf(id) !== undefined).sort((a, b) => votersWith(a) - votersWith(b));
    const demoted = leastCrowdedFirst(incoming.filter((id) => id !== raft.id)).at(-1);
    const [promoted] = leastCrowdedFirst(
      this.#findCandidates(raft, now).filter((id) => this.#dependencies.probation.remainingMs(id, now) === 0),
    );
    if (demoted === undefined || promoted === undefined || votersWith(demoted) - votersWith(promoted) < 2) return;
    const voters = incoming.map((id) => (id === demoted ? promoted : id));
    if (!proposeVoters(raft, voters)) return;
    const fields = { from: zoneOf(demoted)!, to: zoneOf(promoted)! };
    this.#context.log("info", "moving a vote to a zone that has fewer voters", fields);
  }
}
