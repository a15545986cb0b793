/**
 * Changes who takes part in the cluster, on the request of callers of any member, and promotes
 * learners by itself. Requests to finish an upgrade take the same way.
 *
 * A request says what a member is to be, and not which step to take. So it can be repeated. The
 * member that was asked repeats it to the leader until its own committed configuration agrees. The
 * leader judges it each time, and only a refusal needs an answer.
 *
 *   1. B is asked to remove C. It tells the leader A, which proposes a configuration without C.
 *   2. A is lost. D leads, and its log may have that configuration or not.
 *   3. B tells D. If C is gone, nothing happens. Otherwise D proposes the same.
 *
 * A member that has moved may hear of no leader until the others know its new address:
 *
 *   1. B and C start again at other addresses, and A is where it was. A connects to both, because
 *      both have called it.
 *   2. B is elected by A. B and C have only each other's old addresses.
 *   3. So C tells everybody that it has moved. A passes that on to B.
 */
import { MEMBERS_LEVEL } from "../../core/levels.ts";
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

/** How many requests of this node's callers can be under way. */
const CHANGES_MAX = 64;
/** A learner that lacks more entries than this is not promoted, because writes would wait for it. */
const LAG_ENTRIES_MAX = 1_000;
/** No caller has this id. */
const OWN_CALL: CallId = 0;
/** A change that this node itself wants, and that was refused, is asked for again after this time. */
const OWN_RETRY_MS = 5_000;
/** Learners are promoted by themselves up to this number of voters. More would make writes slower. */
const VOTERS_MAX = 5;

/** A member that was new at level 1 could not go back to the earlier version with the others. */
export const NOT_UPGRADED =
  "the cluster takes new members only after its upgrade is finished (`d-engine upgrade finish`); remove members that are lost first";

interface PendingChange {
  readonly change: ClusterChange;
  /**
   * Called with the error if the change was not made. It is called once, but a change that this node
   * itself wants may be refused several times before.
   */
  readonly settle: (error: EngineError | undefined) => void;
  readonly timeoutMs: number;
  readonly deadline: number;
  /** When the leader is told again. */
  askAt: number;
  wasAsked: boolean;
  /** The last reason why it was refused, if it has been. */
  refusal?: string;
}

/** Each node has one. */
export class MemberChanges implements TurnPart, PendingCalls {
  readonly #context: NodeContext;
  readonly #levels: FeatureLevels;
  readonly #rollCalls: RollCalls;
  readonly #pending = new Map<CallId, PendingChange>();
  readonly #repair: (raft: Raft) => boolean;
  readonly #placeOf: (id: MemberId) => string | undefined;

  /**
   * `repair` begins to repair the data of this member. It returns true if they are right. `placeOf`
   * returns where a member is, as it has said itself.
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
      const details = { limit: "changes of members", max: CHANGES_MAX, retryAfterMs: this.#context.options.electionTimeoutMs };
      const error = new EngineError("OVERLOADED", `${CHANGES_MAX} changes of members are under way already`, details);
      this.#context.post({ kind: "failed", call, error: toWire(error) });
      return;
    }
    const settle = (error: EngineError | undefined): void =>
      this.#context.post(error === undefined ? { kind: "memberChanged", call } : { kind: "failed", call, error: toWire(error) });
    this.#pending.set(call, { change, settle, timeoutMs, deadline: now + timeoutMs, askAt: 0, wasAsked: false });
  }

  /** Asks for a change that this node itself wants. It has one at a time, and all the time it needs. */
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
    const older = this.#levels.nameOfOlder(raft, pending.change.what === "repair" ? pending.change.id : leader);
    if (older !== undefined) return this.#refuse(call, `an older version still runs on ${older}`);
    if (pending.change.what === "repair") return this.#askRepair(call, pending.change, raft);
    if (leader !== raft.id) {
      pending.wasAsked = true;
      const frame = encodeChangeMember({ bootId, request: call, change: pending.change });
      const asked = configuration.members.filter(({ id }) => (leader === undefined ? id !== raft.id : id === leader));
      for (const { id } of asked) if (this.#levels.nameOfOlder(raft, id) === undefined) send(id, "urgent", frame);
      return;
    }
    const refusal = this.#propose(raft, pending.change);
    if (refusal === undefined) pending.wasAsked = true;
    else this.#refuse(call, refusal);
  }

  /** Only the member itself knows whether its data are right. */
  #askRepair(call: CallId, change: MemberChange, raft: Raft): void {
    const { id } = change;
    if (raft.configuration.members.every((member) => member.id !== id)) return this.#refuse(call, `there is no member ${id}`);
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

  /** Another member asks for a change, for one of its callers. */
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
   * Members may have taken over the addresses of each other. So an address is free if its member
   * says that it is elsewhere by now.
   */
  #proposeAddress(raft: Raft, { id, peerAddress }: MemberChange & { readonly what: "update" }): string | undefined {
    const { members } = raft.configuration;
    if (members.every((member) => member.id !== id)) return `there is no member ${id}`;
    const isThere = (member: MemberRecord): boolean =>
      sharePlace(this.#placeOf(member.id) || member.peerAddress, member.peerAddress);
    const taken = takenBy(members.filter(isThere), peerAddress, id);
    if (taken !== undefined) return taken;
    // No quorum changes, so nobody must answer. If the leader cannot propose it yet, it is asked
    // again.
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
    // A new leader brings a turn by itself.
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
      const message = `the change of members was not committed within ${timeoutMs} ms${wasAsked ? "; it may be yet" : ""}`;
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
      this.#pending.get(call)?.change.what === "finishUpgrade" ? "the upgrade is not finished" : "the members stay as they are";
    const error = new EngineError("REFUSED", `${what}: ${reason}`, { reason });
    const own = call === OWN_CALL ? this.#pending.get(call) : undefined;
    if (own === undefined) return this.#fail(call, error);
    // The reason may go. For example, another member leaves the address that this one has now.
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

/** Without a leader, a member only tells that it has moved. */
function canAsk(raft: Raft, change: ClusterChange): boolean {
  return raft.leader !== undefined || (change.what === "update" && change.id === raft.id);
}

/** Tells whether the configuration in force is committed and no change is under way. */
export function isSettled(raft: Raft): boolean {
  return raft.commitIndex >= raft.configurationIndex && !isJoint(raft.configuration);
}

function isFulfilled({ incoming, learners, members, featureLevel }: Configuration, change: ClusterChange): boolean {
  if (change.what === "finishUpgrade") return featureLevel >= change.featureLevel;
  const { what, id } = change;
  const has = (wanted: MemberId): boolean => members.some((member) => member.id === wanted);
  // The member itself answers.
  if (what === "repair") return false;
  if (what === "remove") return !has(id);
  if (what === "replace") return !has(id) && has(change.by);
  if (what === "update") return members.some((member) => member.id === id && member.peerAddress === change.peerAddress);
  if (what === "add") return has(id) || members.some((member) => isAddedAs(member, change));
  return (what === "promote" ? incoming : learners).includes(id);
}

/**
 * Proposes the change on a leader that has no other one under way. Returns why it is refused, or
 * undefined if it is not, or must wait.
 */
function propose(
  raft: Raft,
  change: Exclude<MemberChange, { readonly what: "update" }>,
  rollCalls: RollCalls,
): string | undefined {
  const { configuration } = raft;
  const { what, id } = change;
  // The member itself is asked.
  if (what === "repair") return undefined;
  if (what === "add") return add(raft, change);
  if (configuration.members.every((member) => member.id !== id)) return `there is no member ${id}`;
  if (what === "replace" && !configuration.learners.includes(change.by)) return `there is no learner ${change.by}`;
  const next = changed(configuration, change);
  if (next.voters.length === 0) return `${id} is the only voter`;
  const promoted = what === "promote" ? id : what === "replace" ? change.by : undefined;
  if (promoted !== undefined && !hasCaughtUp(raft, promoted)) return `the learner ${promoted} has not caught up`;
  const reached = next.voters.filter((voter) => isActive(raft, voter)).length;
  if (2 * reached <= next.voters.length)
    return `only ${reached} of the ${next.voters.length} voters that would remain can be reached`;
  if (!rollCalls.isAnswered(raft, next.voters)) return undefined;
  // A leader that leaves first gives leadership away. Otherwise the others would wait for an
  // election. The request is repeated, and then the new leader proposes the change.
  const hasMoved = (): boolean => raft.proposalRefusal() === "transferring" || raft.transferLeadership(undefined) === undefined;
  if (!next.voters.includes(raft.id) && hasMoved()) return undefined;
  raft.proposeConfiguration(next);
  return undefined;
}

type Addition = MemberChange & { readonly what: "add" };

/** Says whether the member was added by the same request before, and nobody has been it yet. */
export function isAddedAs(member: MemberRecord, { peerAddress, promotable }: Omit<Addition, "what" | "id">): boolean {
  return member.incarnation === "" && member.peerAddress === peerAddress && member.promotable === promotable;
}

function add(raft: Raft, { id, peerAddress, promotable }: Addition): string | undefined {
  const { incoming, learners, members, featureLevel } = raft.configuration;
  const refusal = featureLevel < MEMBERS_LEVEL ? NOT_UPGRADED : takenBy(members, peerAddress);
  if (refusal !== undefined) return refusal;
  if (members.length >= MEMBERS_MAX) return `there are ${MEMBERS_MAX} members already`;
  const added: MemberRecord = { id, name: "", peerAddress, clientAddresses: [], incarnation: "", promotable, isAdded: true };
  raft.proposeConfiguration({ voters: incoming, learners: [...learners, id], members: [...members, added] });
  return undefined;
}

/** Says which other member has one of the places of an address. */
function takenBy(members: readonly MemberRecord[], peerAddress: string, own?: MemberId): string | undefined {
  const taken = members.find((member) => member.id !== own && sharePlace(member.peerAddress, peerAddress));
  return taken === undefined ? undefined : `there is a member ${taken.name || taken.id} at ${taken.peerAddress}`;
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
    // Nobody is promoted against the will of the caller who has demoted it.
    members: members.flatMap((member) =>
      isOther(member.id) ? [member] : what === "remove" ? [] : [{ ...member, promotable: false }],
    ),
  };
}

/**
 * Tells whether a new member takes the place of a lost one. Both have the same name until then.
 */
export function isReplacing({ members }: Configuration): boolean {
  return members.some(({ name }, at) => name !== "" && members.findIndex((other) => other.name === name) < at);
}

/** Tells whether the leader has heard from the member lately, or is it. */
export function isActive(raft: Raft, id: MemberId): boolean {
  return id === raft.id || raft.progressOf(id)?.active === true;
}

export function hasCaughtUp(raft: Raft, id: MemberId): boolean {
  const progress = raft.progressOf(id);
  return progress?.active === true && progress.state === "replicate" && progress.matchIndex + LAG_ENTRIES_MAX >= raft.lastIndex;
}

/**
 * Makes voters of the learners that want to be and that have caught up, if the number of voters is
 * odd then. An even number tolerates no more failures than one less, and needs more
 * acknowledgements. So it happens only if an operator wants it. A learner with the name of a voter
 * replaces that one, whose disk is lost.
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
