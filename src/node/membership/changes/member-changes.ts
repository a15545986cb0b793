/**
 * Handles membership changes requested through any member, and promotes learners automatically.
 * Requests to finish an upgrade take the same path.
 *
 * A request states the desired outcome instead of a step, so it is idempotent. The member that
 * received it keeps resending it to the leader until its own committed configuration matches. The
 * leader validates it each time and responds only to reject it.
 *
 *   1. B is asked to remove C. It forwards the request to leader A, which proposes a configuration
 *      without C.
 *   2. A fails. D becomes leader, with or without that configuration in its log.
 *   3. B resends the request to D. If C is already gone, nothing happens. Otherwise D proposes the
 *      same change.
 *
 * A member that has moved may not hear from any leader until the others learn its new address:
 *
 *   1. B and C restart at new addresses while A stays put. A connects to both, because both dialed
 *      it.
 *   2. B is elected with A's vote. B and C know only each other's old addresses.
 *   3. C therefore broadcasts its move, and A relays it to B.
 */
import { assert } from "../../../core/assert.ts";
import { MEMBERS_MAX } from "../../../core/limits.ts";
import type { Configuration, MemberId, MemberRecord } from "../../../core/raft/configuration.ts";
import type { ClusterChange, ConfigurationChange, MemberChange } from "../../../core/raft/membership.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import { EngineError, toWire, overLimitError } from "../../../errors.ts";
import { endpointsOverlap, isSameListener } from "../../../host/network/address.ts";
import type { CallId } from "../../../protocol/messages.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { expireDue, type PendingCalls, type PolledComponent } from "../../context/node-component.ts";
import type { FeatureLevels } from "./feature-levels.ts";
import {
  decodeChangeMember,
  encodeChangeMember,
  repairedFrame,
  changeRejectedFrame,
  CHANGE_REJECTION_LENGTH_MAX,
} from "../../frames/member-frames.ts";
import type { PeerLiveness } from "../liveness/peer-liveness.ts";
import { hasCaughtUp, isConfigurationSettled } from "../voters.ts";
import type { Call } from "../../../protocol/call-table.ts";
import { isMemberRejectionKind, MEMBER_REJECTIONS, type MemberRejection } from "../../../protocol/member-rejections.ts";
import { INTERNAL_CHANGE_RETRY_MS } from "../../limits.ts";
import type { MembershipPolicy } from "../discovery/membership-policy.ts";

/** Maximum number of pending membership changes from local callers. */
export const MEMBER_CHANGES_MAX = 64;
/** An ID that no caller uses. */
const INTERNAL_CALL: CallId = 0;

interface PendingChange {
  readonly change: ClusterChange;
  /**
   * Called once, with the error if the change was not made. For this node's own changes, several
   * rejections may be reported first.
   */
  readonly settle: (error: EngineError | undefined) => void;
  readonly timeoutMs: number;
  readonly deadline: number;
  /** When to resend the request to the leader. */
  resendAt: number;
  wasSent: boolean;
  /** The reason for the last rejection, if any. */
  rejection?: string;
}

interface Dependencies {
  readonly levels: FeatureLevels;
  readonly liveness: PeerLiveness;
  readonly ledger: MembershipPolicy["ledger"];
  readonly probation: MembershipPolicy["probation"];
  readonly departures: MembershipPolicy["departures"];
  readonly isBackupLagging: () => boolean;
  needsPair(raft: Raft, now: number): boolean;
  seeksVote(id: MemberId, now: number): boolean;
  /** Starts repairing this member's data. Returns true if it is correct. */
  repair(raft: Raft): boolean;
  /** Returns the address that a member itself advertised. */
  advertisedAddress(id: MemberId): string | undefined;
}

export class MemberChanges implements PolledComponent, PendingCalls {
  readonly #context: NodeContext;
  readonly #dependencies: Dependencies;
  readonly #pending = new Map<CallId, PendingChange>();

  constructor(context: NodeContext, dependencies: Dependencies) {
    this.#context = context;
    this.#dependencies = dependencies;
  }

  add({ call, change, timeoutMs }: Call<"changeMember">, now: number): void {
    const { options, post } = this.#context;
    const settle = (error: EngineError | undefined): void =>
      post(error === undefined ? { kind: "memberChanged", call } : { kind: "failed", call, error: toWire(error) });
    if (this.#pending.size >= MEMBER_CHANGES_MAX) {
      const message = `too many pending membership changes (limit ${MEMBER_CHANGES_MAX})`;
      return settle(overLimitError(message, "membership changes", MEMBER_CHANGES_MAX, options.electionTimeoutMs));
    }
    this.#pending.set(call, { change, settle, timeoutMs, deadline: now + timeoutMs, resendAt: 0, wasSent: false });
  }

  /** Requests a change on this node's own behalf. There is at most one at a time, and it has no timeout. */
  addInternal(change: MemberChange, settle: PendingChange["settle"]): void {
    const deadline = Number.POSITIVE_INFINITY;
    this.#pending.set(INTERNAL_CALL, { change, settle, timeoutMs: deadline, deadline, resendAt: 0, wasSent: false });
  }

  cancel(call: CallId): void {
    this.#pending.delete(call);
  }

  isIdle(raft: Raft): boolean {
    return this.#pending.size === 0 && (raft.role !== "leader" || raft.configuration.learners.length === 0);
  }

  poll(raft: Raft, now: number): void {
    if (raft.role === "leader") this.#promoteLearners(raft, now);
    for (const [call, pending] of this.#pending) {
      if (isConfigurationSettled(raft) && isFulfilled(raft.configuration, pending.change)) {
        this.#settle(call);
      } else if (now >= pending.resendAt && canSubmit(raft, pending.change)) this.#submit(call, pending, raft, now);
    }
  }

  /** Promotes the learners that probation.ts selects. One with a voter's name replaces that voter, whose disk was lost. */
  #promoteLearners(raft: Raft, now: number): void {
    const { liveness, probation } = this.#dependencies;
    const { learners, incoming, members } = raft.configuration;
    if (learners.length === 0 || !raft.ready || !isConfigurationSettled(raft)) return;
    const candidates: MemberId[] = [];
    for (const { id: by, name, peerAddress, promotable, isAdded, isStopped } of members) {
      if (!learners.includes(by) || peerAddress === "" || !liveness.isPromotable(raft, by, now)) continue;
      const replaced = members.find((member) => member.name === name && member.id !== by);
      if (replaced === undefined) {
        const isOwedVote = isStopped === true || (promotable && isAdded === true);
        if (isOwedVote) return void proposeChange(raft, { what: "promote", id: by }, liveness, now);
        if (promotable && this.#dependencies.seeksVote(by, now)) candidates.push(by);
      } else if (!liveness.isResponding(raft, replaced.id)) {
        return void raft.proposeConfiguration(applyChange(raft.configuration, { what: "replace", id: replaced.id, by }));
      } else if (this.#context.options.discovered !== undefined && (replaced.id === raft.id || hasCaughtUp(raft, replaced.id))) {
        // The member with that name was only silent. Discovery makes the newcomer join again, under a name of its own.
        return void raft.proposeConfiguration(applyChange(raft.configuration, { what: "remove", id: by }));
      }
    }
    const promoted = candidates.length === 0 ? [] : probation.select(raft, candidates, now);
    if (promoted.length === 0 || (incoming.length + promoted.length > 2 && this.#dependencies.needsPair(raft, now))) return;
    assert(
      promoted.every((id) => candidates.includes(id)),
      "only a learner that is fit to vote is promoted automatically",
    );
    raft.proposeConfiguration({
      voters: [...incoming, ...promoted],
      learners: learners.filter((id) => !promoted.includes(id)),
      members: members.map((member) => (promoted.includes(member.id) ? { ...member, promotable: false } : member)),
    });
  }

  #submit(call: CallId, pending: PendingChange, raft: Raft, now: number): void {
    const { options, bootId, send } = this.#context;
    const { leader, configuration } = raft;
    pending.resendAt = now + options.heartbeatMs;
    if (pending.change.what === "repair") return this.#requestRepair(call, pending.change, raft);
    if (leader !== raft.id) {
      pending.wasSent = true;
      const frame = encodeChangeMember({ bootId, request: call, change: pending.change });
      const recipients = configuration.members.filter(({ id }) => (leader === undefined ? id !== raft.id : id === leader));
      for (const { id } of recipients) send(id, "urgent", frame);
      return;
    }
    const rejection = this.#propose(raft, pending.change, pending.deadline);
    if (rejection === undefined) pending.wasSent = true;
    else this.#reject(call, rejection);
  }

  /** Only the member itself knows whether its data is correct. */
  #requestRepair(call: CallId, change: MemberChange, raft: Raft): void {
    const { id } = change;
    if (raft.configuration.members.every((member) => member.id !== id))
      return this.#reject(call, MEMBER_REJECTIONS.memberNotFound(id));
    this.#pending.get(call)!.wasSent = true;
    if (id !== raft.id) {
      const { send, bootId } = this.#context;
      send(id, "urgent", encodeChangeMember({ bootId, request: call, change }));
    } else if (this.#dependencies.repair(raft)) this.#settle(call);
  }

  onRepaired(frame: Uint8Array): void {
    const repaired = repairedFrame.decode(frame);
    if (repaired?.bootId === this.#context.bootId) this.#settle(repaired.request);
  }

  /** Handles a change that another member forwarded for one of its callers. */
  onChangeMember(from: MemberId, frame: Uint8Array, raft: Raft): void {
    const decoded = decodeChangeMember(frame);
    if (decoded === undefined) return;
    const { bootId, request, change } = decoded;
    if (change.what === "repair") {
      if (change.id === raft.id && this.#dependencies.repair(raft))
        this.#context.send(from, "urgent", repairedFrame.encode({ bootId, request }));
      return;
    }
    if (raft.role !== "leader") {
      const hasMoved = change.what === "update" && change.id === from;
      if (hasMoved && raft.leader !== undefined) this.#context.send(raft.leader, "urgent", encodeChangeMember(decoded));
      return;
    }
    if (request === INTERNAL_CALL && change.what === "update" && this.#isRunningElsewhere(change)) return;
    const rejection = this.#propose(raft, change);
    if (rejection === undefined) return;
    const reason = rejection.reason.slice(0, CHANGE_REJECTION_LENGTH_MAX);
    this.#context.send(from, "urgent", changeRejectedFrame.encode({ bootId, request, reason, kind: rejection.kind }));
  }

  /** Handles a move that a member reported without having a peer connection. It repeats the report. */
  onMoved(raft: Raft, id: MemberId, peerAddress: string): void {
    const change = { what: "update", id, peerAddress } as const;
    if (this.#isRunningElsewhere(change)) return;
    if (raft.role === "leader") this.#propose(raft, change);
    else if (raft.leader !== undefined)
      this.#context.send(raft.leader, "urgent", encodeChangeMember({ bootId: 0, request: INTERNAL_CALL, change }));
  }

  /** A copy of a member's data directory must not take the address of the running original (twins.ts). */
  #isRunningElsewhere({ id, peerAddress }: MemberChange & { readonly what: "update" }): boolean {
    const isRunning = id === this.#context.identity.memberId || this.#dependencies.liveness.isConnected(id);
    return isRunning && this.#dependencies.advertisedAddress(id) !== peerAddress;
  }

  #propose(raft: Raft, change: ClusterChange, deadline = Number.POSITIVE_INFINITY): MemberRejection | undefined {
    if (!raft.ready || !isConfigurationSettled(raft) || isFulfilled(raft.configuration, change)) return undefined;
    if (change.what === "update") return this.#proposeAddress(raft, change);
    if (change.what === "leave") return this.#dependencies.departures.propose(raft, change, deadline);
    return change.what === "finishUpgrade"
      ? this.#dependencies.levels.propose(raft, change.featureLevel)
      : proposeChange(raft, change, this.#dependencies.liveness, this.#context.environment.clock.now());
  }

  /**
   * Members may have swapped addresses, so an address counts as free if the member recorded there reports
   * being elsewhere.
   */
  #proposeAddress(raft: Raft, { id, peerAddress }: MemberChange & { readonly what: "update" }): MemberRejection | undefined {
    const { members } = raft.configuration;
    if (members.every((member) => member.id !== id)) return MEMBER_REJECTIONS.memberNotFound(id);
    const isDialOnly = members.some((member) => member.id === id && member.peerAddress === "") && id !== raft.id;
    if (isDialOnly && this.#dependencies.advertisedAddress(id) !== peerAddress)
      return { reason: `member ${id} does not listen at ${peerAddress}` };
    const isSame = this.#context.options.discovered === undefined ? endpointsOverlap : isSameListener;
    const isRival = (member: MemberRecord): boolean =>
      isSame(member.peerAddress, peerAddress) &&
      isSame(this.#dependencies.advertisedAddress(member.id) || member.peerAddress, member.peerAddress);
    const conflict = findAddressConflict(members.filter(isRival), peerAddress, id);
    if (conflict !== undefined) return conflict;
    // The quorum is unchanged, so no liveness check is needed. If the leader cannot propose yet, the
    // request is resent.
    raft.proposeAddresses(id, { peerAddress });
    return undefined;
  }

  onRejected(frame: Uint8Array): void {
    const rejected = changeRejectedFrame.decode(frame);
    if (rejected?.bootId !== this.#context.bootId || !this.#pending.has(rejected.request)) return;
    const { request, reason, kind } = rejected;
    this.#reject(request, isMemberRejectionKind(kind) ? { reason, kind } : { reason });
  }

  deadline(raft: Raft): number {
    let earliest = Number.POSITIVE_INFINITY;
    // A new leader triggers an iteration automatically.
    for (const { resendAt, change } of this.#pending.values())
      if (canSubmit(raft, change)) earliest = Math.min(earliest, resendAt);
    return earliest;
  }

  expire(now: number): number {
    return expireDue(this.#pending, now, (call, { timeoutMs, wasSent }) => {
      const message = `the membership change was not committed within ${timeoutMs} ms${wasSent ? "; it may still commit" : ""}`;
      const details = { timeoutMs, waitedFor: wasSent ? "quorum" : "leader" } as const;
      this.#settle(call, new EngineError("TIMEOUT", message, details, { mayHaveApplied: wasSent }));
    });
  }

  failAll(createError: (mayHaveApplied: boolean) => EngineError): void {
    for (const [call, { wasSent }] of this.#pending) this.#settle(call, createError(wasSent));
  }

  #reject(call: CallId, rejection: MemberRejection): void {
    const { reason } = rejection;
    const summary =
      this.#pending.get(call)?.change.what === "finishUpgrade" ? "cannot finish the upgrade" : "membership change rejected";
    const error = new EngineError("REJECTED", `${summary}: ${reason}`, rejection);
    const internal = call === INTERNAL_CALL ? this.#pending.get(call) : undefined;
    if (internal === undefined) return this.#settle(call, error);
    // The cause may be temporary. For example, another member may give up the address that this one
    // now has.
    const { clock } = this.#context.environment;
    internal.resendAt = clock.now() + INTERNAL_CHANGE_RETRY_MS;
    if (internal.rejection !== reason) internal.settle(error);
    internal.rejection = reason;
  }

  #settle(call: CallId, error?: EngineError): void {
    const pending = this.#pending.get(call);
    this.#pending.delete(call);
    pending?.settle(error);
  }
}

/** Without a leader, a member can only announce its own move. */
function canSubmit(raft: Raft, change: ClusterChange): boolean {
  return raft.leader !== undefined || (change.what === "update" && change.id === raft.id);
}

function isFulfilled({ incoming, learners, members, featureLevel, isSealed }: Configuration, change: ClusterChange): boolean {
  if (change.what === "finishUpgrade") return featureLevel >= change.featureLevel;
  const { what, id } = change;
  const hasMember = (memberId: MemberId): boolean => members.some((member) => member.id === memberId);
  // Only the member itself can confirm a repair.
  if (what === "repair") return false;
  if (what === "remove") return !hasMember(id);
  if (what === "leave")
    return isSealed === true || (!incoming.includes(id) && members.every((member) => member.id !== id || !member.promotable));
  if (what === "replace") return !hasMember(id) && hasMember(change.by);
  if (what === "update") return members.some((member) => member.id === id && member.peerAddress === change.peerAddress);
  if (what === "add") return hasMember(id) || members.some((member) => isAddedAs(member, change));
  return (what === "promote" ? incoming : learners).includes(id);
}

/**
 * Proposes the change on a leader with no other change in progress. Returns the reason if it is
 * rejected, or undefined if it is accepted or must wait.
 */
function proposeChange(
  raft: Raft,
  change: Exclude<MemberChange, { readonly what: "update" | "leave" }>,
  liveness: PeerLiveness,
  now: number,
): MemberRejection | undefined {
  const { configuration } = raft;
  const { what, id } = change;
  assert(isConfigurationSettled(raft), "one membership change is in progress at a time");
  // Repairs are sent to the member itself.
  if (what === "repair") return undefined;
  if (what === "add") return proposeAddition(raft, change);
  if (configuration.members.every((member) => member.id !== id)) return MEMBER_REJECTIONS.memberNotFound(id);
  if (what === "replace" && !configuration.learners.includes(change.by)) return { reason: `learner ${change.by} not found` };
  const nextConfiguration = applyChange(configuration, change);
  if (nextConfiguration.voters.length === 0) return MEMBER_REJECTIONS.onlyVoter(id);
  const promoted = what === "promote" ? id : what === "replace" ? change.by : undefined;
  if (configuration.members.some((member) => member.id === promoted && member.peerAddress === ""))
    return { reason: `learner ${promoted} does not listen for peers, so it cannot vote` };
  if (promoted !== undefined && !hasCaughtUp(raft, promoted)) return MEMBER_REJECTIONS.notCaughtUp(promoted);
  const reachable = nextConfiguration.voters.filter(
    (voter) => liveness.isActive(raft, voter) && !liveness.isStopping(voter, now),
  ).length;
  if (2 * reachable <= nextConfiguration.voters.length)
    return MEMBER_REJECTIONS.noQuorum(reachable, nextConfiguration.voters.length);
  if (!liveness.confirmQuorum(raft, nextConfiguration.voters)) return undefined;
  // A departing leader transfers leadership first, so that the others need not wait for an
  // election. The request is then resent, and the new leader proposes the change.
  const tryTransfer = (): boolean =>
    raft.proposalRejection() === "transferring" || raft.transferLeadership(undefined) === undefined;
  if (!nextConfiguration.voters.includes(raft.id) && tryTransfer()) return undefined;
  raft.proposeConfiguration(nextConfiguration);
  return undefined;
}

type Addition = MemberChange & { readonly what: "add" };

/** Returns whether an identical request already added this member and no process has claimed it yet. */
export function isAddedAs(member: MemberRecord, { peerAddress, promotable }: Omit<Addition, "what" | "id">): boolean {
  return member.incarnation === "" && member.peerAddress === peerAddress && member.promotable === promotable;
}

function proposeAddition(raft: Raft, { id, peerAddress, promotable }: Addition): MemberRejection | undefined {
  const { incoming, learners, members } = raft.configuration;
  const rejection = findAddressConflict(members, peerAddress);
  if (rejection !== undefined) return rejection;
  if (members.length >= MEMBERS_MAX) return { reason: `too many members (limit ${MEMBERS_MAX})` };
  const added: MemberRecord = { id, name: "", peerAddress, clientAddresses: [], incarnation: "", promotable, isAdded: true };
  raft.proposeConfiguration({ voters: incoming, learners: [...learners, id], members: [...members, added] });
  return undefined;
}

/** Returns a rejection naming another member that uses one of the address's endpoints, if any. */
function findAddressConflict(
  members: readonly MemberRecord[],
  peerAddress: string,
  exceptId?: MemberId,
): MemberRejection | undefined {
  const conflicting = members.find((member) => member.id !== exceptId && endpointsOverlap(member.peerAddress, peerAddress));
  return conflicting === undefined
    ? undefined
    : MEMBER_REJECTIONS.addressInUse(conflicting.name || conflicting.id, conflicting.peerAddress);
}

function applyChange(
  { incoming, learners, members }: Configuration,
  change: Exclude<MemberChange, { readonly what: "add" | "update" | "repair" | "leave" }>,
): ConfigurationChange {
  const { what, id } = change;
  const isOther = (other: MemberId): boolean => other !== id;
  if (what === "replace") {
    const { by } = change;
    const voters = incoming.map((voter) => (voter === id ? by : voter));
    return {
      voters,
      learners: learners.filter((learner) => isOther(learner) && !voters.includes(learner)),
      members: members
        .filter((member) => isOther(member.id))
        .map((member) => (member.id === by ? { ...member, promotable: member.promotable && !voters.includes(by) } : member)),
    };
  }
  return {
    voters: what === "promote" ? [...incoming, id] : incoming.filter(isOther),
    learners: what === "demote" ? [...learners, id] : learners.filter(isOther),
    // A demoted member is not promoted again automatically.
    members: members
      .filter((member) => what !== "remove" || isOther(member.id))
      .map((member) => (isOther(member.id) ? member : { ...member, promotable: false })),
  };
}

/** Returns whether a new member is replacing a lost one. Until that completes, both have the same name. */
export function isReplacing({ members }: Configuration): boolean {
  return members.some(({ name }, position) => name !== "" && members.findIndex((other) => other.name === name) < position);
}
