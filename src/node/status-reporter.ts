/** Reports the node's status to the caller's thread whenever it changes. */
import { assert } from "../core/assert.ts";
import type { MemberId } from "../core/raft/configuration.ts";
import type { Raft } from "../core/raft/raft.ts";
import { noSpaceError, toWire } from "../errors.ts";
import type { MembersState, NodeState, NodeStatus } from "../protocol/messages.ts";
import type { NodeContext } from "./context/node-context.ts";
import type { Membership } from "./membership/membership.ts";
import type { Quota } from "./persistence/quota.ts";
import { FEATURE_LEVEL_MIN } from "../core/feature-levels.ts";

/** Compares a sequence of values with those of the previous pass, without allocating. */
class ChangeDetector {
  readonly #values: unknown[] = Array.from({ length: 32 });
  #at = 0;
  #hasChanged = true;

  observe(value: unknown): void {
    const at = this.#at++;
    if (this.#values[at] === value) return;
    this.#values[at] = value;
    this.#hasChanged = true;
  }

  /** Ends a pass. Returns whether it was the first, or differed from the previous one. */
  finish(): boolean {
    const hasChanged = this.#hasChanged;
    this.#at = 0;
    this.#hasChanged = false;
    return hasChanged;
  }
}

/** The components that the status is derived from. Each array is replaced on every change. */
interface StatusSources {
  readonly quota: Quota;
  readonly spaceAlarms: { readonly fullPeers: readonly MemberId[] };
  readonly membership: Pick<
    Membership,
    "peerProblems" | "divergedMembers" | "wasRemoved" | "ledger" | "liveness" | "reportedLiveness" | "readiness" | "pairReadiness"
  >;
  /** Returns the node's clock in the current iteration. */
  readonly now: () => number;
  readonly reads: { readonly hasCaughtUp: boolean };
  readonly exclusions: { isInMaintenance(member: MemberId): boolean };
  readonly snapshots: { readonly lacksSpace: boolean };
}

export class StatusReporter {
  /** Number of new leaders seen. */
  leaderChanges = 0;
  members: MembersState = { members: [], leader: undefined, index: 0, featureLevel: FEATURE_LEVEL_MIN };
  readonly #context: NodeContext;
  readonly #sources: StatusSources;
  #caughtUpRevision: number | undefined;
  readonly #inputs = new ChangeDetector();
  #status: NodeStatus | undefined;
  #reportedConfigurationIndex = -1;
  #removed = false;
  #isReplacing = false;
  #isViewCurrent = false;
  #lastLeader: MemberId | undefined;

  constructor(context: NodeContext, sources: StatusSources) {
    this.#context = context;
    this.#sources = sources;
  }

  /**
   * Records the current revision as the one at which this node caught up, unless one is recorded already. Call it before applying
   * a local write, which comes after every entry that was committed before the node started.
   */
  recordCaughtUpRevision(): number {
    return (this.#caughtUpRevision ??= this.#context.state.revision);
  }

  /** Whether the cluster has removed this member, which is permanent. */
  get isRemoved(): boolean {
    return this.#removed;
  }

  /** The status as of the last refresh(), which must have been called. */
  get status(): NodeStatus {
    return this.#status!;
  }

  /** Sends the status if it has changed. Called once per iteration. */
  refresh(): void {
    const { raft, phase } = this.#context;
    const configurationIndex = raft?.configurationIndex ?? 0;
    const { quota, membership, reads } = this.#sources;
    const now = this.#sources.now();
    const hasCommittedInTerm =
      raft?.leader !== undefined && raft.termAt(raft.commitIndex) === raft.term && !membership.readiness.isCutOff(raft, now);
    const servesReads = this.#status?.hasCaughtUp === true || reads.hasCaughtUp;
    // Until the entry that adds it arrives, a new member lists everybody as a learner.
    const isCurrent = hasCommittedInTerm && this.#hasAppliedLog(raft) && servesReads && raft.configuration.incoming.length > 0;
    const hasCaughtUp = raft !== undefined && !membership.pairReadiness.isWaiting(raft, isCurrent, now) && isCurrent;
    const { awaitsVote } = membership.pairReadiness;
    const isStalled = raft !== undefined && membership.readiness.isStalled(raft, isCurrent, now);
    const isTakingOver = !hasCommittedInTerm && raft !== undefined && membership.liveness.hasPartnerExited(raft);
    const leader = raft?.leader;
    const role = raft?.role ?? "follower";
    const isCommitted = raft !== undefined && raft.commitIndex >= configurationIndex;
    const isHeldUpByDisk = raft !== undefined && this.#isHeldUpByDisk(raft);
    const spaceAlarms = this.#sources.spaceAlarms.fullPeers;
    const corruptMembers = membership.divergedMembers;
    const peerProblems = membership.peerProblems.messages;
    const { alivePeers, downPeers, silentPeers, hasTriedPeers } = membership.reportedLiveness;
    const isInMaintenance = raft !== undefined && this.#sources.exclusions.isInMaintenance(raft.id);
    const { kv } = this.#context.state;
    const isAuthEnabled = kv.authStore.isEnabled;
    const { requests: ledgerRequests, problem: ledgerProblem } = membership.ledger;
    if (raft !== undefined && !this.#removed) this.#removed = membership.wasRemoved(raft);
    // This runs on every iteration and rarely finds a change, so it allocates nothing until it does.
    const inputs = this.#inputs;
    inputs.observe(phase);
    inputs.observe(this.#removed);
    inputs.observe(role);
    inputs.observe(raft?.term);
    inputs.observe(leader);
    inputs.observe(hasCommittedInTerm);
    inputs.observe(hasCaughtUp);
    inputs.observe(servesReads);
    inputs.observe(isStalled);
    inputs.observe(isTakingOver);
    inputs.observe(awaitsVote);
    inputs.observe(configurationIndex);
    inputs.observe(isCommitted);
    inputs.observe(quota.rejection?.of);
    inputs.observe(isHeldUpByDisk);
    inputs.observe(this.#context.identity.isDiverged === true);
    inputs.observe(spaceAlarms);
    inputs.observe(corruptMembers);
    inputs.observe(peerProblems);
    inputs.observe(alivePeers);
    inputs.observe(downPeers);
    inputs.observe(silentPeers);
    inputs.observe(isInMaintenance);
    inputs.observe(hasTriedPeers);
    inputs.observe(isAuthEnabled);
    inputs.observe(ledgerRequests);
    inputs.observe(ledgerProblem);
    if (!inputs.finish()) return;
    if (leader !== undefined && leader !== this.#lastLeader) {
      this.#lastLeader = leader;
      this.leaderChanges++;
    }
    const { identity, options, transport } = this.#context;
    if (isCommitted && this.#reportedConfigurationIndex !== configurationIndex) {
      this.#reportedConfigurationIndex = configurationIndex;
      const { incoming, outgoing, members } = raft.configuration;
      // The earliest configurations in a joined member's log do not include it.
      const hasJoined = raft.commitIndex >= (identity.joinedIndex ?? 0);
      this.#removed ||= hasJoined && members.every(({ id }) => id !== identity.memberId);
      // Until this member can vote, another lost disk could cause quorum loss.
      this.#isReplacing =
        members.some(({ id, name }) => name === identity.name && id !== identity.memberId) &&
        (outgoing.length > 0 || !incoming.includes(identity.memberId));
      this.members = toMembersState(raft);
    }
    // A restarted member learns the commit index only from a leader. Until then it lists the members of its log.
    if (raft !== undefined && this.#reportedConfigurationIndex < 0) this.members = toMembersState(raft);
    // A starting member has yet to hear from its peers.
    const knowsRoles = (isCurrent && isCommitted) || hasReplayedJoin(this.members, identity.joinedIndex);
    this.#isViewCurrent ||= knowsRoles && (hasTriedPeers || this.members.members.length === 1);
    this.members = { ...this.members, leader, alive: [identity.memberId, ...alivePeers], isProvisional: !this.#isViewCurrent };
    assert(raft === undefined || raft.term >= (this.#status?.term ?? 0), "the reported term never decreases");
    assert(role !== "leader" || leader === raft?.id, "a leader reports itself as the leader");
    const ancestorId = options.discovered?.ancestorId;
    this.#status = {
      state: this.#state({ hasCommittedInTerm, hasCaughtUp, isHeldUpByDisk }),
      name: identity.name,
      memberId: identity.memberId,
      // Until this member is active, another bootstrap may supersede the one that it holds.
      clusterId: identity.phase === "active" ? identity.clusterId : "",
      role:
        role === "preCandidate" ? "candidate" : role === "follower" && raft !== undefined && !raft.isVoter() ? "learner" : role,
      term: raft?.term ?? 0,
      leader,
      ready: hasCommittedInTerm && phase === "open",
      hasCaughtUp: servesReads,
      caughtUpRevision: servesReads ? this.recordCaughtUpRevision() : undefined,
      members: this.members,
      durable: !options.unsafeNoFsync && options.directory !== undefined,
      listening: transport?.listening,
      peerAddress: options.peer?.advertise,
      spaceAlarms,
      corruptMembers,
      peerProblems,
      peerProblemCodes: membership.peerProblems.codes,
      unreachableMembers: membership.peerProblems.unreachable,
      ...(downPeers.length === 0 ? {} : { downPeers }),
      ...(silentPeers.length === 0 ? {} : { silentPeers }),
      ...(isInMaintenance ? { isInMaintenance } : {}),
      electionTimeoutMs: options.electionTimeoutMs,
      isAuthEnabled,
      ...(raft?.configuration.isSealed === true ? { isSealed: true } : {}),
      ...(ancestorId === undefined ? {} : { ancestorId }),
      ...(isStalled ? { isStalled } : {}),
      ...(awaitsVote ? { awaitsVote } : {}),
      ...(isTakingOver ? { isTakingOver } : {}),
      ...(ledgerRequests === undefined ? {} : { ledgerRequests }),
      ...(ledgerProblem === undefined ? {} : { ledgerProblem }),
    };
    this.#context.post({ kind: "status", status: this.#status });
  }

  /** A member can become the leader once it has the log, which may be long before it has applied it. */
  #hasAppliedLog(raft: Raft): boolean {
    return raft.role === "leader" ? raft.termAt(this.#context.state.appliedIndex) === raft.term : raft.hasCaughtUp;
  }

  /** Returns whether this member's disk, rather than a missing quorum, keeps it from reaching the current term. */
  #isHeldUpByDisk({ id, leader }: Raft): boolean {
    const { full, reserveBytes } = this.#context.storage;
    if (full && reserveBytes === 0) return true;
    return (full || this.#sources.snapshots.lacksSpace) && leader !== undefined && leader !== id;
  }

  #state(facts: Readonly<Record<"hasCommittedInTerm" | "hasCaughtUp" | "isHeldUpByDisk", boolean>>): NodeState {
    const { hasCommittedInTerm, hasCaughtUp, isHeldUpByDisk } = facts;
    const { phase, failure, raft, storage } = this.#context;
    if (phase === "closed") return { kind: "closed" };
    if (this.#removed) return { kind: "removed" };
    if (failure !== undefined) return { kind: "failed", error: toWire(failure) };
    if (raft === undefined || this.#isReplacing) return { kind: "starting", phase: "joining", progress: 0 };
    if (this.#context.identity.isDiverged === true) return { kind: "corrupt" };
    if (isHeldUpByDisk) return { kind: "full", error: toWire(noSpaceError("disk", storage.diskBytes, storage.diskBytes)) };
    if (!hasCommittedInTerm) return { kind: "noQuorum" };
    const { quota } = this.#sources;
    // Health checks treat an exhausted quota as ready, so report it only after catching up. Report a full disk at once, because
    // it may be what keeps the node from catching up.
    if (quota.rejection !== undefined && (hasCaughtUp || quota.rejection.of === "disk"))
      return { kind: "full", error: toWire(quota.error()) };
    return hasCaughtUp ? { kind: "ready" } : { kind: "starting", phase: "catchingUp", progress: 0 };
  }
}

/** A new member lists only learners at first, and then replays past memberships. */
function hasReplayedJoin({ members, index }: MembersState, joinedIndex = 0): boolean {
  return index >= joinedIndex && members.some(({ role }) => role === "voter");
}

function toMembersState({ configuration, configurationIndex: index, leader }: Raft): MembersState {
  const { incoming, outgoing, members, featureLevel } = configuration;
  const roleOf = (id: MemberId): "voter" | "learner" => (incoming.includes(id) || outgoing.includes(id) ? "voter" : "learner");
  return { members: members.map((member) => ({ ...member, role: roleOf(member.id) })), leader, index, featureLevel };
}
