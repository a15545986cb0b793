/**
 * Tracks a client's view of its node and cluster (state, leader and members), and reports changes
 * to subscribers and the log.
 */
import { AsyncResource } from "node:async_hooks";
import { EngineError, fromWire, type AnyEngineError } from "../../errors.ts";
import type { MembersState, NodeState, NodeStatus } from "../../protocol/messages.ts";
import { withMemberNames, withMemberNamesInFields } from "../../protocol/member-names.ts";
import type { ClientContext } from "../calls/client-context.ts";
import type { CallOptions } from "../kv.ts";
import type { Members, EngineState, LeaderInfo, Member } from "../cluster.ts";
import { TAKEOVER_WARNING_MS } from "../limits.ts";
import { type LogRecord, callLogger } from "../settings.ts";
import type { Timer } from "../../host/time/clock.ts";
import { LatestValue } from "./latest-value.ts";
import { OwnLeadership } from "./own-leadership.ts";

/**
 * The election after a leadership transfer normally takes milliseconds, so a warning is logged if
 * it takes this long.
 */
const TRANSFER_ELECTION_WARNING_MS = 1_000;
/** A node counts as ready for this long into such an election. A pair needs several syncs of the slow disk that has caused it. */
const LEADER_CHANGE_READY_MS = 2_000;

/** One per client. A remote client tracks the member that it is connected to. */
export class StatusTracker {
  readonly state: LatestValue<EngineState>;
  readonly leader: LatestValue<LeaderInfo | undefined>;
  readonly members: LatestValue<Members>;
  readonly ownLeadership: OwnLeadership;
  /** Called after each update from the node. */
  onUpdate: (() => void) | undefined;
  /** Receives the errors that would be logged if there were a logger. */
  onUnloggedError: ((message: string, fields: LogRecord["fields"]) => void) | undefined;
  /** Set once close() has asked the cluster to remove this member. */
  isLeaving = false;
  readonly #context: ClientContext;
  readonly #asyncResource = new AsyncResource("d-engine");
  #status: NodeStatus;
  /** Whether there has ever been a leader to lose. */
  #hadLeader = false;
  #isMembershipLogDue = false;
  #electionTimer: Timer | undefined;
  /** When the node last lost its leader. */
  #leaderLostAt: number | undefined;
  #wasTransfer = false;
  #wasReady = false;
  /** When the process that ran a ready node has ended, until its successor serves or fails. */
  #hostLostAt: number | undefined;

  constructor(context: ClientContext, status: NodeStatus) {
    this.#context = context;
    this.#status = status;
    this.ownLeadership = new OwnLeadership(context, () => this.#status);
    this.state = new LatestValue(toEngineState(status));
    this.leader = new LatestValue(toLeaderInfo(status));
    this.members = new LatestValue(toMembers(status.members, this.leader.value?.id));
  }

  /** The status last reported by the node. */
  get node(): NodeStatus {
    return this.#status;
  }

  /** False while the node is starting. A cluster always has a member, so an empty list means that too. */
  get knowsMembers(): boolean {
    const { members, isProvisional } = this.#status.members;
    return members.length > 0 && isProvisional !== true;
  }

  /** Time since the node lost its leader; 0 if it has one or never had one. */
  get leaderlessMs(): number {
    return this.#leaderLostAt === undefined ? 0 : this.#context.clock.now() - this.#leaderLostAt;
  }

  /** Whether a ready node has just entered a leadership transfer, or is taking over its pair. Either only delays its calls. */
  get isChangingLeader(): boolean {
    const isBrief = this.#wasTransfer || this.#status.isTakingOver === true;
    return this.#wasReady && isBrief && this.state.value.kind === "noQuorum" && this.leaderlessMs < LEADER_CHANGE_READY_MS;
  }

  /** Whether the node has just begun to move to another process of its directory, which only delays its calls too. */
  get isChangingHost(): boolean {
    return this.#hostLostAt !== undefined && this.#context.clock.now() < this.#hostLostAt + TAKEOVER_WARNING_MS;
  }

  /** Handles a status update from the node. Returns the error if the node has just failed. */
  onStatus(status: NodeStatus, isClosing: boolean): EngineError | undefined {
    const { state } = status;
    const previous = this.#status;
    this.#status = status;
    if (status.ready !== previous.ready) this.#leaderLostAt = status.ready ? undefined : this.#context.clock.now();
    // A leadership transfer starts an election and bumps the term immediately, whereas losing a
    // leader initially leaves the term unchanged.
    if (state.kind !== previous.state.kind) {
      this.#wasReady = previous.state.kind === "ready" && previous.isStalled !== true;
      this.#wasTransfer = status.term > previous.term;
      if (state.kind !== "starting" && state.kind !== "noQuorum") this.#hostLostAt = undefined;
      else if (this.#wasReady && state.kind === "starting" && state.phase === "locking")
        this.#hostLostAt = this.#context.clock.now();
    }
    const hasLostLeader =
      state.kind === "noQuorum" && status.leader === undefined && status.term === previous.term && this.#hadLeader;
    this.#hadLeader ||= status.leader !== undefined;
    let failure: EngineError | undefined;
    const isReported = !isClosing || state.kind === "closed";
    if (isReported && !isSameState(previous.state, state)) this.state.set(toEngineState(status));
    if (isReported && previous.state.kind !== state.kind) {
      const message = `state ${state.kind}`;
      if (state.kind === "failed") this.logStatus("error", message, { code: state.error.code, reason: state.error.message });
      else if (state.kind === "corrupt") this.logStatus("error", message, {});
      else if (state.kind === "full") this.logStatus("warn", message, { reason: state.error.message });
      // The last voter may seal the cluster and exit before a member that is leaving has learned of its removal.
      else if (state.kind !== "removed") this.logStatus(hasLostLeader && !this.isLeaving ? "warn" : "info", message, {});
      else if (this.isLeaving) this.logStatus("info", "left the cluster", {});
      else this.logStatus("warn", message, {});
      if (state.kind === "failed") failure = fromWire(state.error);
      this.#electionTimer?.cancel();
      if (state.kind === "noQuorum" && this.#hadLeader && !hasLostLeader) this.#checkElection();
    }
    if (previous.leader !== status.leader || (status.leader !== undefined && previous.term !== status.term)) {
      const fields = { term: status.term, leader: status.leader ?? "", self: status.leader === status.memberId };
      // A stopped node knows no leader, but the cluster may well have one.
      const hasStopped = state.kind === "closed" || state.kind === "failed";
      if (!hasStopped) this.logStatus("info", status.leader === undefined ? "no leader" : "leader", fields);
    }
    if (previous.members.index > 0 && previous.members.featureLevel < status.members.featureLevel)
      this.logStatus("info", "raised cluster feature level", { featureLevel: status.members.featureLevel });
    this.#publishCluster(toLeaderInfo(status));
    // watchMembers() has skipped this value so far.
    if (previous.members.isProvisional === true && this.knowsMembers) this.members.set(this.members.value);
    if (previous.members.index !== status.members.index || previous.clusterId !== status.clusterId)
      this.#isMembershipLogDue ||= previous.members.index > 0 && formatRoles(status.members) !== formatRoles(previous.members);
    // A member that catches up replays past memberships, which would read as current events.
    if (this.#isMembershipLogDue && status.hasCaughtUp === true) {
      this.#isMembershipLogDue = false;
      this.logStatus("info", "membership changed", { members: formatRoles(status.members) });
    }
    this.onUpdate?.();
    return failure;
  }

  /** The getters return the last published values, so each of their changes has an event. */
  #publishCluster(leader: LeaderInfo | undefined): void {
    const members = toMembers(this.#status.members, leader?.id);
    if (JSON.stringify(leader) !== JSON.stringify(this.leader.value)) this.leader.set(leader);
    if (JSON.stringify(members) !== JSON.stringify(this.members.value)) this.members.set(members);
  }

  #checkElection(): void {
    this.#electionTimer = this.#context.clock.setTimer(TRANSFER_ELECTION_WARNING_MS, () => {
      const { state, leader, term } = this.#status;
      if (state.kind === "noQuorum" && leader === undefined) this.logStatus("warn", "no new leader was elected", { term });
    });
    this.#electionTimer.unref?.();
  }

  /** Logs a change of the node's status, unless another client of the same node logs those. */
  logStatus(...record: Parameters<StatusTracker["log"]>): void {
    if (this.#context.settings.logsStatus !== false) this.log(...record);
  }

  /** Calls the log callback, with names in place of member IDs. Ignores any error from it. */
  log(level: LogRecord["level"], message: string, fields: LogRecord["fields"], isUrgent: boolean = level === "error"): void {
    const { log } = this.#context.settings;
    if (log === undefined) return isUrgent ? this.onUnloggedError?.(message, fields) : undefined;
    const { members } = this.#status.members;
    const record = { level, message: withMemberNames(message, members), fields: withMemberNamesInFields(fields, members) };
    // Run in the async context that opened the engine, not that of the call whose response just arrived.
    this.#asyncResource.runInAsyncScope(callLogger, undefined, log, record);
  }

  async readMembers(options: CallOptions = {}): Promise<Members> {
    const { members } = await this.#context.request<"members">(this.#context.checkCall(options), { kind: "members" });
    return toMembers(members, members.leader);
  }

  /** Reports a failure on behalf of a node whose thread has exited. */
  fail(error: EngineError): void {
    this.state.set({ kind: "failed", error: error as AnyEngineError });
    this.#publishCluster(undefined);
  }

  /** Ends all subscriptions. */
  close(): void {
    this.#electionTimer?.cancel();
    if (this.state.value.kind !== "closed") this.state.set({ kind: "closed" });
    if (this.leader.value !== undefined) this.#publishCluster(undefined);
    this.state.close();
    this.leader.close();
    this.members.close();
  }
}

/** A member names itself only once it serves, so that the leader's getters agree with that event. */
function toLeaderInfo({ leader, memberId, state, term, members }: NodeStatus): LeaderInfo | undefined {
  if (leader === undefined || (leader === memberId && state.kind !== "ready" && state.kind !== "full")) return undefined;
  const { name = "", clientAddresses = [] } = members.members.find(({ id }) => id === leader) ?? {};
  return { id: leader, name, term, clientAddresses };
}

function isSameState(previous: NodeState, next: NodeState): boolean {
  if (previous.kind === "starting" && next.kind === "starting") return previous.phase === next.phase;
  return previous.kind === next.kind;
}

function toEngineState(status: NodeStatus): EngineState {
  const { state } = status;
  if (state.kind === "failed") return { kind: "failed", error: fromWire(state.error) as AnyEngineError };
  if (state.kind === "full") return { kind: "full", error: fromWire(state.error) as EngineError<"NO_SPACE"> };
  return state;
}

function toMembers({ members, alive, index }: MembersState, leader: string | undefined): Members {
  const toMember = ({ id, name, peerAddress, clientAddresses, role, promotable }: MembersState["members"][number]): Member => {
    return { id, name, peerAddress, clientAddresses, role, promotable, isAlive: alive?.includes(id), isLeader: id === leader };
  };
  return { members: members.map(toMember), leader, index };
}

/** Returns a summary such as "n1 voter, n2 learner". */
function formatRoles({ members }: NodeStatus["members"]): string {
  return members
    .map(({ id, name, role }) => `${name || id} ${role}`)
    .toSorted()
    .join(", ");
}
