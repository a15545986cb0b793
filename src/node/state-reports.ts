/** Reports the node's status to the caller's thread whenever it changes. */
import { assert } from "../core/assert.ts";
import type { Shortage } from "../core/kv/commands/no-space.ts";
import type { MemberId } from "../core/raft/configuration.ts";
import type { Raft } from "../core/raft/raft.ts";
import type { Role } from "../core/raft/ready.ts";
import { toWire } from "../errors.ts";
import type { MembersState, NodeState, NodeStatus } from "./context/boundary.ts";
import type { NodeContext, LifePhase } from "./context/node-context.ts";
import type { Membership } from "./members/membership.ts";
import type { Quota } from "./stored/quota.ts";

/** The inputs to the last status. */
interface Told {
  readonly phase: LifePhase | undefined;
  readonly removed: boolean;
  readonly started: boolean;
  readonly role: Role;
  readonly term: number | undefined;
  readonly leader: MemberId | undefined;
  readonly inTerm: boolean;
  readonly hasCaughtUp: boolean;
  readonly servesReads: boolean;
  readonly configurationIndex: number;
  readonly isCommitted: boolean;
  readonly shortage: Shortage | undefined;
  readonly hasWrongData: boolean;
  readonly fullMembers: readonly MemberId[];
  readonly corruptMembers: readonly MemberId[];
  readonly linkProblems: readonly string[];
  readonly isAuthEnabled: boolean;
}

/** The components that the status is derived from. Each array is replaced on every change. */
interface StatusParts {
  readonly space: Quota;
  readonly membership: Pick<Membership, "links" | "divergedMembers" | "wasRemoved">;
  readonly reads: { readonly hasCaughtUp: boolean };
}

export class StatusReport {
  readonly #context: NodeContext;
  readonly #parts: StatusParts;
  #told: Told = {
    phase: undefined,
    removed: false,
    started: false,
    role: "follower",
    term: undefined,
    leader: undefined,
    inTerm: false,
    hasCaughtUp: false,
    servesReads: false,
    configurationIndex: 0,
    isCommitted: false,
    shortage: undefined,
    hasWrongData: false,
    fullMembers: [],
    corruptMembers: [],
    linkProblems: [],
    isAuthEnabled: false,
  };
  #status: NodeStatus | undefined;
  #configurationKey = -1;
  #members: MembersState = { members: [], leader: undefined, index: 0, featureLevel: 1 };
  #removed = false;
  #replaces = false;
  #lastLeader: MemberId | undefined;
  #leaderChanges = 0;

  constructor(context: NodeContext, parts: StatusParts) {
    this.#context = context;
    this.#parts = parts;
  }

  /** Whether the cluster has removed this member, which is permanent. */
  get isRemoved(): boolean {
    return this.#removed;
  }

  /** The status as of the last refresh(), which must have been called. */
  get status(): NodeStatus {
    return this.#status!;
  }

  /** Number of new leaders seen. */
  get leaderChanges(): number {
    return this.#leaderChanges;
  }

  get members(): MembersState {
    return this.#members;
  }

  /** Sends the status if it has changed. Called once per iteration. */
  refresh(): void {
    const { raft, phase } = this.#context;
    const configurationIndex = raft?.configurationIndex ?? 0;
    const inTerm = raft !== undefined && raft.leader !== undefined && raft.termAt(raft.commitIndex) === raft.term;
    const servesReads = this.#told.servesReads || this.#parts.reads.hasCaughtUp;
    const hasCaughtUp = inTerm && raft.hasCaughtUp && servesReads;
    const leader = raft?.leader;
    const role = raft?.role ?? "follower";
    const isCommitted = raft !== undefined && raft.commitIndex >= configurationIndex;
    const { space, membership } = this.#parts;
    const { links } = membership;
    const shortage = space.refusal?.of;
    const { fullMembers } = space;
    const corruptMembers = membership.divergedMembers;
    const linkProblems = links.texts;
    const isAuthEnabled = this.#context.state.kv?.accounts.isEnabled === true;
    const hasWrongData = this.#context.identity.hasWrongData === true;
    if (raft !== undefined && !this.#removed) this.#removed = membership.wasRemoved(raft);
    const told = this.#told;
    // This runs on every iteration and rarely finds a change, so it allocates nothing until it
    // does.
    if (
      told.phase === phase &&
      told.removed === this.#removed &&
      told.started === (raft !== undefined) &&
      told.role === role &&
      told.term === raft?.term &&
      told.leader === leader &&
      told.inTerm === inTerm &&
      told.hasCaughtUp === hasCaughtUp &&
      told.servesReads === servesReads &&
      told.configurationIndex === configurationIndex &&
      told.isCommitted === isCommitted &&
      told.shortage === shortage &&
      told.hasWrongData === hasWrongData &&
      told.fullMembers === fullMembers &&
      told.corruptMembers === corruptMembers &&
      told.linkProblems === linkProblems &&
      told.isAuthEnabled === isAuthEnabled
    ) {
      return;
    }
    this.#told = {
      phase,
      removed: this.#removed,
      started: raft !== undefined,
      role,
      term: raft?.term,
      leader,
      inTerm,
      hasCaughtUp,
      servesReads,
      configurationIndex,
      isCommitted,
      shortage,
      hasWrongData,
      fullMembers,
      corruptMembers,
      linkProblems,
      isAuthEnabled,
    };
    if (leader !== undefined && leader !== this.#lastLeader) {
      this.#lastLeader = leader;
      this.#leaderChanges++;
    }
    const { identity, options, transport } = this.#context;
    if (raft !== undefined && raft.commitIndex >= configurationIndex && this.#configurationKey !== configurationIndex) {
      this.#configurationKey = configurationIndex;
      const { incoming, outgoing, members } = raft.configuration;
      // The earliest configurations in a joined member's log do not include it.
      const hasJoined = raft.commitIndex >= (identity.joinedIndex ?? 0);
      this.#removed ||= hasJoined && members.every(({ id }) => id !== identity.memberId);
      // Until this member can vote, another lost disk could cause quorum loss.
      this.#replaces =
        members.some(({ id, name }) => name === identity.name && id !== identity.memberId) &&
        (outgoing.length > 0 || !incoming.includes(identity.memberId));
      this.#members = membersOf(raft);
    }
    // A restarted member learns the commit index only from a leader. Until then it lists the members of its log.
    if (raft !== undefined && this.#configurationKey < 0) this.#members = membersOf(raft);
    this.#members = { ...this.#members, leader };
    assert(raft === undefined || raft.term >= (told.term ?? 0), "the reported term never decreases");
    assert(role !== "leader" || leader === raft?.id, "a leader reports itself as the leader");
    this.#status = {
      state: this.#state(inTerm),
      name: identity.name,
      memberId: identity.memberId,
      // Until this member is active, another bootstrap may supersede the one that it holds.
      clusterId: identity.phase === "active" ? identity.clusterId : "",
      role:
        role === "preCandidate" ? "candidate" : role === "follower" && raft !== undefined && !raft.isVoter() ? "learner" : role,
      term: raft?.term ?? 0,
      leader,
      ready: inTerm && phase === "open",
      hasCaughtUp: servesReads,
      members: this.#members,
      durable: !options.unsafeNoFsync && options.directory !== undefined,
      listening: transport?.listening,
      peerAddress: options.peer?.advertise,
      fullMembers,
      corruptMembers,
      linkProblems,
      unreachableMembers: links.unreachable,
      isAuthEnabled,
    };
    this.#context.post({ kind: "status", status: this.#status });
  }

  #state(inTerm: boolean): NodeState {
    const { phase, failure, raft } = this.#context;
    if (phase === "closed") return { kind: "closed" };
    if (this.#removed) return { kind: "removed" };
    if (failure !== undefined) return { kind: "failed", error: toWire(failure) };
    if (raft === undefined || this.#replaces) return { kind: "starting", phase: "joining", progress: 0 };
    if (this.#context.identity.hasWrongData === true) return { kind: "corrupt" };
    if (!inTerm) return { kind: "noQuorum" };
    const { space } = this.#parts;
    if (space.refusal !== undefined) return { kind: "full", error: toWire(space.error()) };
    return this.#told.hasCaughtUp ? { kind: "ready" } : { kind: "starting", phase: "catchingUp", progress: 0 };
  }
}

function membersOf({ configuration, configurationIndex: index, leader }: Raft): MembersState {
  const { incoming, outgoing, members, featureLevel } = configuration;
  const roleOf = (id: MemberId): "voter" | "learner" => (incoming.includes(id) || outgoing.includes(id) ? "voter" : "learner");
  return { members: members.map((member) => ({ ...member, role: roleOf(member.id) })), leader, index, featureLevel };
}
