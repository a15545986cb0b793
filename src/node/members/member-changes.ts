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
import { MEMBERS_MAX } from "../../core/raft/configuration-codec.ts";
import type { Configuration, MemberId, MemberRecord } from "../../core/raft/configuration.ts";
import { isJoint, type ClusterChange, type ConfigurationChange, type MemberChange } from "../../core/raft/membership.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { EngineError, toWire } from "../../errors.ts";
import { sharePlace } from "../../host/address.ts";
import type { CallId } from "../context/boundary.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { PendingCalls, TurnPart } from "../context/node-part.ts";
import type { FeatureLevels } from "./feature-levels.ts";
import { RollCalls } from "./roll-calls.ts";
import {
  decodeChangeMember,
  decodeChangeRefused,
  decodeRepaired,
  encodeChangeMember,
  encodeChangeRefused,
  encodeRepaired,
} from "../frames/member-frames.ts";
import { isActive } from "./member-activity.ts";

/** Maximum number of pending requests from local callers. */
const CHANGES_MAX = 64;
/** Maximum lag, in entries, of a learner being promoted. Writes would otherwise wait for it. */
const LAG_ENTRIES_MAX = 1_000;
/** An ID that no caller uses. */
const OWN_CALL: CallId = 0;
/** Retry delay after one of this node's own changes is rejected. */
const OWN_RETRY_MS = 5_000;
/** Learners are promoted automatically up to this many voters. More would increase write latency. */
const VOTERS_MAX = 5;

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
  askAt: number;
  wasAsked: boolean;
  /** The reason for the last rejection, if any. */
  refusal?: string;
}

/** One per node. */
export class MemberChanges implements TurnPart, PendingCalls {
  readonly #context: NodeContext;
  readonly #levels: FeatureLevels;
  readonly #rollCalls: RollCalls;
  readonly #pending = new Map<CallId, PendingChange>();
  readonly #repair: (raft: Raft) => boolean;
  readonly #placeOf: (id: MemberId) => string | undefined;

  /**
   * `repair` starts repairing this member's data and returns true if it is correct. `placeOf`
   * returns the address that a member itself advertised.
   */
  constructor(
    context: NodeContext,
    parts: {
      readonly levels: FeatureLevels;
      readonly repair: (raft: Raft) => boolean;
      readonly placeOf: (id: MemberId) => string | undefined;
    },
  ) {
    this.#context = context;
    this.#rollCalls = new RollCalls(context);
    this.#levels = parts.levels;
    this.#repair = parts.repair;
    this.#placeOf = parts.placeOf;
  }

  add(request: { readonly call: CallId; readonly change: ClusterChange; readonly timeoutMs: number }, now: number): void {
    const { call, change, timeoutMs } = request;
    if (this.#pending.size >= CHANGES_MAX) {
      const details = { limit: "membership changes", max: CHANGES_MAX, retryAfterMs: this.#context.options.electionTimeoutMs };
      const error = new EngineError("OVERLOADED", `too many pending membership changes (limit ${CHANGES_MAX})`, details);
      this.#context.post({ kind: "failed", call, error: toWire(error) });
      return;
    }
    const settle = (error: EngineError | undefined): void =>
      this.#context.post(error === undefined ? { kind: "memberChanged", call } : { kind: "failed", call, error: toWire(error) });
    this.#pending.set(call, { change, settle, timeoutMs, deadline: now + timeoutMs, askAt: 0, wasAsked: false });
  }

  /** Requests a change on this node's own behalf. There is at most one at a time, and it has no timeout. */
  addOwn(change: MemberChange, settle: PendingChange["settle"]): void {
    const deadline = Number.POSITIVE_INFINITY;
    this.#pending.set(OWN_CALL, { change, settle, timeoutMs: deadline, deadline, askAt: 0, wasAsked: false });
  }

  cancel(call: CallId): void {
    this.#pending.delete(call);
  }

  isIdle(raft: Raft): boolean {
    return this.#pending.size === 0 && (raft.role !== "leader" || raft.configuration.learners.length === 0);
  }

  poll(raft: Raft, now: number): void {
    if (raft.role === "leader") promoteLearners(raft, this.#rollCalls);
    for (const [call, pending] of this.#pending) {
      if (isSettled(raft) && isFulfilled(raft.configuration, pending.change)) {
        this.#done(call);
      } else if (now >= pending.askAt && canAsk(raft, pending.change)) this.#ask(call, pending, raft, now);
    }
  }

  #ask(call: CallId, pending: PendingChange, raft: Raft, now: number): void {
    const { options, bootId, send } = this.#context;
    const { leader, configuration } = raft;
    pending.askAt = now + options.heartbeatMs;
    if (pending.change.what === "repair") return this.#askRepair(call, pending.change, raft);
    if (leader !== raft.id) {
      pending.wasAsked = true;
      const frame = encodeChangeMember({ bootId, request: call, change: pending.change });
      const asked = configuration.members.filter(({ id }) => (leader === undefined ? id !== raft.id : id === leader));
      for (const { id } of asked) send(id, "urgent", frame);
      return;
    }
    const refusal = this.#propose(raft, pending.change);
    if (refusal === undefined) pending.wasAsked = true;
    else this.#refuse(call, refusal);
  }

  /** Only the member itself knows whether its data is correct. */
  #askRepair(call: CallId, change: MemberChange, raft: Raft): void {
    const { id } = change;
    if (raft.configuration.members.every((member) => member.id !== id)) return this.#refuse(call, `member ${id} not found`);
    this.#pending.get(call)!.wasAsked = true;
    if (id !== raft.id) {
      const { send, bootId } = this.#context;
      send(id, "urgent", encodeChangeMember({ bootId, request: call, change }));
    } else if (this.#repair(raft)) this.#done(call);
  }

  #done(call: CallId): void {
    const pending = this.#pending.get(call);
    this.#pending.delete(call);
    pending?.settle(undefined);
  }

  onRepaired(frame: Uint8Array): void {
    const repaired = decodeRepaired(frame);
    if (repaired?.bootId === this.#context.bootId) this.#done(repaired.request);
  }

  /** Handles a change that another member forwarded for one of its callers. */
  onChangeMember(from: MemberId, frame: Uint8Array, raft: Raft): void {
    const asked = decodeChangeMember(frame);
    if (asked === undefined) return;
    const { bootId, request, change } = asked;
    if (change.what === "repair") {
      if (change.id === raft.id && this.#repair(raft)) this.#context.send(from, "urgent", encodeRepaired({ bootId, request }));
      return;
    }
    if (raft.role !== "leader") {
      const hasMoved = change.what === "update" && change.id === from;
      if (hasMoved && raft.leader !== undefined) this.#context.send(raft.leader, "urgent", encodeChangeMember(asked));
      return;
    }
    const reason = this.#propose(raft, change);
    if (reason === undefined) return;
    this.#context.send(from, "urgent", encodeChangeRefused({ bootId, request, reason }));
  }

  #propose(raft: Raft, change: ClusterChange): string | undefined {
    if (!raft.ready || !isSettled(raft) || isFulfilled(raft.configuration, change)) return undefined;
    if (change.what === "update") return this.#proposeAddress(raft, change);
    return change.what === "finishUpgrade"
      ? this.#levels.propose(raft, change.featureLevel)
      : propose(raft, change, this.#rollCalls);
  }

  /**
   * Members may have swapped addresses, so an address counts as free if its recorded owner reports
   * being elsewhere.
   */
  #proposeAddress(raft: Raft, { id, peerAddress }: MemberChange & { readonly what: "update" }): string | undefined {
    const { members } = raft.configuration;
    if (members.every((member) => member.id !== id)) return `member ${id} not found`;
    const isThere = (member: MemberRecord): boolean =>
      sharePlace(this.#placeOf(member.id) || member.peerAddress, member.peerAddress);
    const taken = takenBy(members.filter(isThere), peerAddress, id);
    if (taken !== undefined) return taken;
    // The quorum is unchanged, so no roll call is needed. If the leader cannot propose yet, the
    // request is resent.
    raft.proposeAddresses(id, { peerAddress });
    return undefined;
  }

  onRefused(frame: Uint8Array): void {
    const refused = decodeChangeRefused(frame);
    if (refused?.bootId === this.#context.bootId && this.#pending.has(refused.request))
      this.#refuse(refused.request, refused.reason);
  }

  deadline(raft: Raft): number {
    let at = Number.POSITIVE_INFINITY;
    // A new leader triggers an iteration automatically.
    for (const { askAt, change } of this.#pending.values()) if (canAsk(raft, change)) at = Math.min(at, askAt);
    return at;
  }

  expire(now: number): number {
    let next = Number.POSITIVE_INFINITY;
    for (const [call, { deadline, timeoutMs, wasAsked }] of this.#pending) {
      if (now < deadline) {
        next = Math.min(next, deadline);
        continue;
      }
      const message = `the membership change was not committed within ${timeoutMs} ms${wasAsked ? "; it may still commit" : ""}`;
      const details = { timeoutMs, waitedFor: wasAsked ? "quorum" : "leader" } as const;
      this.#fail(call, new EngineError("TIMEOUT", message, details, { mayHaveApplied: wasAsked }));
    }
    return next;
  }

  failAll(make: (mayHaveApplied: boolean) => EngineError): void {
    for (const [call, { wasAsked }] of this.#pending) this.#fail(call, make(wasAsked));
  }

  #refuse(call: CallId, reason: string): void {
    const what =
      this.#pending.get(call)?.change.what === "finishUpgrade" ? "cannot finish the upgrade" : "membership change rejected";
    const error = new EngineError("REFUSED", `${what}: ${reason}`, { reason });
    const own = call === OWN_CALL ? this.#pending.get(call) : undefined;
    if (own === undefined) return this.#fail(call, error);
    // The cause may be temporary. For example, another member may vacate the address that this one
    // now has.
    own.askAt = this.#context.environment.clock.now() + OWN_RETRY_MS;
    if (own.refusal !== reason) own.settle(error);
    own.refusal = reason;
  }

  #fail(call: CallId, error: EngineError): void {
    const pending = this.#pending.get(call);
    this.#pending.delete(call);
    pending?.settle(error);
  }
}

/** Without a leader, a member can only announce its own move. */
function canAsk(raft: Raft, change: ClusterChange): boolean {
  return raft.leader !== undefined || (change.what === "update" && change.id === raft.id);
}

/** Returns whether the current configuration is committed and no change is in progress. */
export function isSettled(raft: Raft): boolean {
  return raft.commitIndex >= raft.configurationIndex && !isJoint(raft.configuration);
}

function isFulfilled({ incoming, learners, members, featureLevel }: Configuration, change: ClusterChange): boolean {
  if (change.what === "finishUpgrade") return featureLevel >= change.featureLevel;
  const { what, id } = change;
  const has = (wanted: MemberId): boolean => members.some((member) => member.id === wanted);
  // Only the member itself can confirm a repair.
  if (what === "repair") return false;
  if (what === "remove") return !has(id);
  if (what === "replace") return !has(id) && has(change.by);
  if (what === "update") return members.some((member) => member.id === id && member.peerAddress === change.peerAddress);
  if (what === "add") return has(id) || members.some((member) => isAddedAs(member, change));
  return (what === "promote" ? incoming : learners).includes(id);
}

/**
 * Proposes the change on a leader with no other change in progress. Returns the reason if it is
 * rejected, or undefined if it is accepted or must wait.
 */
function propose(
  raft: Raft,
  change: Exclude<MemberChange, { readonly what: "update" }>,
  rollCalls: RollCalls,
): string | undefined {
  const { configuration } = raft;
  const { what, id } = change;
  // Repairs are sent to the member itself.
  if (what === "repair") return undefined;
  if (what === "add") return add(raft, change);
  if (configuration.members.every((member) => member.id !== id)) return `member ${id} not found`;
  if (what === "replace" && !configuration.learners.includes(change.by)) return `learner ${change.by} not found`;
  const next = changed(configuration, change);
  if (next.voters.length === 0) return `${id} is the only voter`;
  const promoted = what === "promote" ? id : what === "replace" ? change.by : undefined;
  if (promoted !== undefined && !hasCaughtUp(raft, promoted)) return `learner ${promoted} has not caught up`;
  const reached = next.voters.filter((voter) => isActive(raft, voter)).length;
  if (2 * reached <= next.voters.length) return `only ${reached} of the ${next.voters.length} resulting voters are reachable`;
  if (!rollCalls.isAnswered(raft, next.voters)) return undefined;
  // A departing leader transfers leadership first, so that the others need not wait for an
  // election. The request is then resent, and the new leader proposes the change.
  const hasMoved = (): boolean => raft.proposalRefusal() === "transferring" || raft.transferLeadership(undefined) === undefined;
  if (!next.voters.includes(raft.id) && hasMoved()) return undefined;
  raft.proposeConfiguration(next);
  return undefined;
}

type Addition = MemberChange & { readonly what: "add" };

/** Returns whether an identical request already added this member and no process has claimed it yet. */
export function isAddedAs(member: MemberRecord, { peerAddress, promotable }: Omit<Addition, "what" | "id">): boolean {
  return member.incarnation === "" && member.peerAddress === peerAddress && member.promotable === promotable;
}

function add(raft: Raft, { id, peerAddress, promotable }: Addition): string | undefined {
  const { incoming, learners, members } = raft.configuration;
  const refusal = takenBy(members, peerAddress);
  if (refusal !== undefined) return refusal;
  if (members.length >= MEMBERS_MAX) return `too many members (limit ${MEMBERS_MAX})`;
  const added: MemberRecord = { id, name: "", peerAddress, clientAddresses: [], incarnation: "", promotable, isAdded: true };
  raft.proposeConfiguration({ voters: incoming, learners: [...learners, id], members: [...members, added] });
  return undefined;
}

/** Returns a rejection naming another member that uses one of the address's endpoints, if any. */
function takenBy(members: readonly MemberRecord[], peerAddress: string, own?: MemberId): string | undefined {
  const taken = members.find((member) => member.id !== own && sharePlace(member.peerAddress, peerAddress));
  return taken === undefined ? undefined : `member ${taken.name || taken.id} already exists at ${taken.peerAddress}`;
}

function changed(
  { incoming, learners, members }: Configuration,
  change: Exclude<MemberChange, { readonly what: "add" | "update" | "repair" }>,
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
    members: members.flatMap((member) =>
      isOther(member.id) ? [member] : what === "remove" ? [] : [{ ...member, promotable: false }],
    ),
  };
}

/** Returns whether a new member is replacing a lost one. Until that completes, both have the same name. */
export function isReplacing({ members }: Configuration): boolean {
  return members.some(({ name }, at) => name !== "" && members.findIndex((other) => other.name === name) < at);
}

export function hasCaughtUp(raft: Raft, id: MemberId): boolean {
  const progress = raft.progressOf(id);
  return progress?.active === true && progress.state === "replicate" && progress.matchIndex + LAG_ENTRIES_MAX >= raft.lastIndex;
}

/**
 * Promotes promotable learners that have caught up, provided that the resulting number of voters is
 * odd. An even number needs more acknowledgments and tolerates no more failures than one voter
 * fewer, so it arises only at an operator's request. A learner with the same name as a voter
 * replaces that voter, whose disk was lost.
 */
function promoteLearners(raft: Raft, rollCalls: RollCalls): void {
  const { learners, incoming, members } = raft.configuration;
  if (learners.length === 0 || !raft.ready || !isSettled(raft)) return;
  const ready: MemberId[] = [];
  for (const { id: by, name, promotable, isAdded } of members) {
    if (!hasCaughtUp(raft, by) || !learners.includes(by)) continue;
    const lost = members.find((member) => member.name === name && member.id !== by);
    if (lost === undefined) {
      if (promotable && isAdded === true) {
        propose(raft, { what: "promote", id: by }, rollCalls);
        return;
      }
      if (promotable) ready.push(by);
    } else if (!isActive(raft, lost.id)) {
      raft.proposeConfiguration(changed(raft.configuration, { what: "replace", id: lost.id, by }));
      return;
    }
  }
  let voters = Math.min(VOTERS_MAX, incoming.length + ready.length);
  if (voters % 2 === 0) voters--;
  const promoted = ready.slice(0, Math.max(0, voters - incoming.length));
  if (promoted.length === 0) return;
  raft.proposeConfiguration({
    voters: [...incoming, ...promoted],
    learners: learners.filter((id) => !promoted.includes(id)),
    members: members.map((member) => (promoted.includes(member.id) ? { ...member, promotable: false } : member)),
  });
}
