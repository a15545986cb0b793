/**
 * Places the voters so that the cluster survives the loss of a whole failure domain. Members report theirs to the voters.
 *
 *   - While two releases overlap, each of them is a failure domain, and gets one vote (release-pairing.ts).
 *   - Otherwise the leader swaps a voter with a learner whose availability zone has at least two voters fewer. Every swap
 *     makes the spread more even, so the swaps end. Members that declare no zone are left alone.
 *   - A learner reports nothing during its probation, and so takes the vote of no healthy voter.
 *   - A leader whose process has been told to stop transfers the leadership, once, to a voter that has not.
 */
import type { MemberId } from "../../../core/raft/configuration.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { decodePlacement, encodePlacement, type MemberPlacement } from "../../frames/member-frames.ts";
import { RELEASE_READY_WAIT_TIMEOUTS } from "../../limits.ts";
import { isConfigurationSettled, promotableLearners, proposeVoters } from "../voters.ts";
import type { PeerLiveness } from "../liveness/peer-liveness.ts";
import type { MembershipPolicy } from "../discovery/membership-policy.ts";

interface Dependencies {
  readonly liveness: PeerLiveness;
  readonly policy: MembershipPolicy;
  /** Whether this node has started without a cluster. */
  readonly isNew: boolean;
  isBackupLagging(): boolean;
}

export class FailureDomains implements PolledComponent {
  readonly #context: NodeContext;
  readonly #dependencies: Dependencies;
  #own: MemberPlacement;
  /** What the connected peers have reported. */
  readonly #reported = new Map<MemberId, MemberPlacement>();
  #reportedIndex = 0;
  #reportAt = 0;
  #checkAt = 0;
  #wantsTransfer = false;

  constructor(context: NodeContext, dependencies: Dependencies) {
    this.#context = context;
    this.#dependencies = dependencies;
    const { zone, release } = context.options;
    this.#own = { zone, release, isNew: dependencies.isNew, isStopping: false, startedAt: context.environment.clock.now() };
  }

  /** During its probation, a learner can get only a vacant vote. Afterward, the leader waits to learn its release. */
  seeksVote(id: MemberId, now: number): boolean {
    const { options, raft } = this.#context;
    if (options.discovered === undefined || this.#reported.has(id)) return true;
    return raft!.configuration.incoming.length === 1 || this.#dependencies.policy.probation.remainingMs(id, now) > 0;
  }

  prepareToStop(): void {
    if (this.#own.isStopping) return;
    const { environment, options } = this.#context;
    this.#own = { ...this.#own, isStopping: true };
    this.#wantsTransfer = true;
    this.#reportAt = 0;
    // Voters that were signaled at the same time say so meanwhile.
    this.#checkAt = environment.clock.now() + options.heartbeatMs;
  }

  onPlacement(from: MemberId, frame: Uint8Array, now: number): void {
    const known = this.#reported.get(from);
    const { uptimeMs = now - this.#own.startedAt, ...placement } = decodePlacement(frame);
    this.#reported.set(from, { ...placement, startedAt: known?.startedAt ?? now - uptimeMs });
    if (known !== undefined) return;
    // The peer may have been unable to receive the last report.
    this.#reportAt = this.#checkAt = 0;
  }

  /** The next connection may be with another run of the peer. */
  onConnectionChanged(peer: MemberId): void {
    this.#reported.delete(peer);
    this.#reportAt = 0;
  }

  isIdle(raft: Raft): boolean {
    const { discovered, zone } = this.#context.options;
    const hasDomains = discovered !== undefined || zone !== undefined || this.#reported.size > 0 || this.#own.isStopping;
    return raft.leader === undefined || raft.configuration.members.length === 1 || !hasDomains;
  }

  deadline(raft: Raft): number {
    return raft.role === "leader" ? Math.min(this.#reportAt, this.#checkAt) : this.#reportAt;
  }

  poll(raft: Raft, now: number): void {
    const { options, phase } = this.#context;
    if (raft.configurationIndex !== this.#reportedIndex) this.#dependencies.policy.releases.onConfiguration(raft);
    if (now >= this.#reportAt || raft.configurationIndex !== this.#reportedIndex) this.#report(raft, now);
    if (raft.role !== "leader" || now < this.#checkAt) return;
    // A new replica is not ready until its release has a vote.
    this.#checkAt = now + (raft.configuration.learners.length > 0 ? options.heartbeatMs : options.electionTimeoutMs);
    if (phase !== "open" || !raft.ready || !isConfigurationSettled(raft)) return;
    if (this.#wantsTransfer && this.#transferBeforeStop(raft, now)) return;
    const overlap = this.#dependencies.policy.releases.findOverlap(raft, now);
    if (overlap === undefined) return this.#balanceZones(raft, now);
    const step = this.#dependencies.policy.releases.formPair(raft, overlap, now);
    // A transfer that fails holds back writes for an election timeout, so it is not repeated at once.
    if (step === "transfer") this.#checkAt = now + RELEASE_READY_WAIT_TIMEOUTS * options.electionTimeoutMs;
  }

  /** Returns whether a transfer has started. It is not repeated, because a failed one holds back writes. */
  #transferBeforeStop(raft: Raft, now: number): boolean {
    const { liveness, isBackupLagging } = this.#dependencies;
    const stays = (id: MemberId): boolean => this.placementOf(id)?.isStopping !== true;
    const target = raft.configuration.incoming.find((id) => stays(id) && liveness.isPromotable(raft, id, now));
    if (target === undefined || isBackupLagging() || raft.transferLeadership(target) !== undefined) return false;
    this.#wantsTransfer = false;
    return true;
  }

  #report({ id: self, configuration: { members, incoming }, configurationIndex }: Raft, now: number): void {
    const { options, send } = this.#context;
    this.#reportAt = now + options.electionTimeoutMs;
    this.#reportedIndex = configurationIndex;
    const { startedAt, ...placement } = this.#own;
    const { liveness, policy } = this.#dependencies;
    policy.isDeferringVote &&= !incoming.includes(self) && policy.probation.remainingMs(self, now) > 0;
    if (policy.isDeferringVote) return;
    for (const { id } of members) {
      const isEitherVoter = incoming.includes(self) || incoming.includes(id);
      if (id !== self && isEitherVoter && liveness.isConnected(id))
        send(id, "urgent", encodePlacement({ ...placement, uptimeMs: Math.floor(now - startedAt) }));
    }
  }

  placementOf(id: MemberId | undefined): MemberPlacement | undefined {
    return id === this.#context.identity.memberId ? this.#own : this.#reported.get(id!);
  }

  #balanceZones(raft: Raft, now: number): void {
    const { liveness, policy } = this.#dependencies;
    const { incoming } = raft.configuration;
    // A cluster that has lost a voter is the autopilot's concern.
    if (!incoming.every((id) => liveness.isActive(raft, id))) return;
    const zoneOf = (id: MemberId): string | undefined => this.placementOf(id)?.zone;
    const votersWith = (id: MemberId): number => incoming.filter((voter) => zoneOf(voter) === zoneOf(id)).length;
    const leastCrowdedFirst = (ids: readonly MemberId[]): readonly MemberId[] =>
      ids.filter((id) => zoneOf(id) !== undefined).sort((a, b) => votersWith(a) - votersWith(b));
    const demoted = leastCrowdedFirst(incoming.filter((id) => id !== raft.id)).at(-1);
    const candidates = promotableLearners(raft).filter((id) => liveness.isPromotable(raft, id, now));
    const [promoted] = leastCrowdedFirst(candidates.filter((id) => policy.probation.remainingMs(id, now) === 0));
    if (demoted === undefined || promoted === undefined || votersWith(demoted) - votersWith(promoted) < 2) return;
    const voters = incoming.map((id) => (id === demoted ? promoted : id));
    if (!proposeVoters(raft, voters)) return;
    const fields = { from: zoneOf(demoted)!, to: zoneOf(promoted)! };
    this.#context.log("info", "moving a vote to a zone that has fewer voters", fields);
  }
}
