/**
 * The protocol by which a new node joins an existing cluster.
 *
 *   1. The node creates an identity without a cluster and contacts the members in its options, one
 *      after another.
 *   2. The leader adds it to the configuration as a learner. Other members redirect to the leader.
 *   3. Once that commits, any member confirms it with the cluster's ID and members. The node
 *      creates a log, and the leader replicates everything to it.
 *
 * An operator can add the member before its process starts (MemberAdd), as a learner without a
 * disk. The process that asks from its address takes over its slot and ID through the same steps.
 * The configuration then records that process's disk, so no second process can claim the slot.
 *
 * The request states the desired outcome, so it is idempotent, even across restarts, and the node
 * joins only once.
 *
 * A node that replaces a lost disk also identifies that disk. Otherwise a delayed request could
 * remove another member:
 *
 *   1. C's disk is lost. C' asks to replace it, then loses its disk too.
 *   2. C'' replaces C. The request from C' then arrives while C'' is briefly down.
 *   3. The request names C, which is no longer a member, so it has no effect.
 */
import { FEATURE_LEVEL } from "../../core/levels.ts";
import { MEMBERS_MAX } from "../../core/raft/configuration-codec.ts";
import type { Configuration, MemberId, MemberRecord } from "../../core/raft/configuration.ts";
import { isJoint } from "../../core/raft/membership.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { sharePlace } from "../../host/address.ts";
import type { Timer } from "../../host/clock.ts";
import { REJECTED_PEER_BACKOFF_MS } from "../../transport/limits.ts";
import type { Identity, NodeContext } from "../context/node-context.ts";
import { randomId, type Random } from "../../host/random.ts";
import type { TurnPart } from "../context/node-part.ts";
import { tooOld } from "./feature-levels.ts";
import type { LostDisks } from "./lost-disks.ts";
import { isActive } from "./member-activity.ts";
import {
  decodeJoinAnswer,
  decodeJoinQuestion,
  encodeJoinAnswer,
  encodeJoinQuestion,
  type JoinAnswer,
  type JoinQuestion,
} from "../frames/join-frames.ts";

/** The leader drops a request that is not repeated within this time. */
const REQUEST_MS = 10_000;
/** Retry delays after no response and after a rejection. */
const RETRY_MS = 500;
const REFUSED_MS = REJECTED_PEER_BACKOFF_MS;

const NO_LEADER =
  "no leader: a majority of voters must be up with their disks intact. If the disks are lost, use `d-engine recover`";

type Applicant = Pick<JoinQuestion, "record" | "replaces" | "featureLevel">;

interface JoinRequest extends Pick<JoinQuestion, "record" | "replaces" | "lost" | "featureLevel"> {
  readonly until: number;
}

/** Handles join requests. One per node. */
export class JoinRequests implements TurnPart {
  readonly #context: NodeContext;
  /** Nodes that the leader is to add to the configuration, each with a deadline. */
  readonly #requests = new Map<MemberId, JoinRequest>();
  /** Members that this leader added recently, and their deadlines for connecting. */
  readonly #expected = new Map<MemberId, number>();
  readonly #lostDisks: LostDisks;

  constructor(context: NodeContext, lostDisks: LostDisks) {
    this.#context = context;
    this.#lostDisks = lostDisks;
  }

  /** Returns undefined if the request is malformed. */
  answer(question: Uint8Array, isTrusted: boolean): Uint8Array | undefined {
    const asked = decodeJoinQuestion(question);
    return asked === undefined ? undefined : encodeJoinAnswer(this.#judge(asked, isTrusted));
  }

  #judge({ record, state, replaces, lost, featureLevel }: JoinQuestion, isTrusted: boolean): JoinAnswer {
    const { raft, identity, phase, environment, wake } = this.#context;
    if (raft === undefined || phase !== "open") return { kind: "wait" };
    const { members } = raft.configuration;
    const known = members.find(({ id, incarnation }) => id === record.id || incarnation === record.incarnation);
    // An operator expects a node that claims this address. Without certificates, there is no way to
    // verify that it is the right one.
    if (!isTrusted && known === undefined && addedAt(raft.configuration, record) === undefined)
      return refused("without certificates or a join key, only nodes on the same machine and members added beforehand can join");
    if (state !== identity.state) return refused("the cluster replicates a different kind of state");
    if (known !== undefined) {
      if (known.incarnation !== record.incarnation)
        return refused(`${known.name} has already joined with a different data directory`);
      if (raft.commitIndex < raft.configurationIndex) return { kind: "wait" };
      return {
        kind: "joined",
        clusterId: identity.clusterId,
        id: known.id,
        index: raft.configurationIndex,
        founding: baseOf(raft),
      };
    }
    const refusal = this.#refusalOf(raft, { record, replaces, featureLevel });
    if (refusal !== undefined) return refused(refusal);
    if (raft.role !== "leader") {
      for (const { id, name } of members) if (name === record.name) this.#lostDisks.note(id);
      const leader = members.find(({ id }) => id === raft.leader);
      return leader === undefined
        ? { kind: "wait", reason: this.#lostDisks.advice ?? NO_LEADER }
        : { kind: "ask", address: leader.peerAddress };
    }
    if (isAnswering(raft, record)) return { kind: "wait", reason: `member ${record.name} is still responding` };
    if (!isNamed(raft.configuration, { record, lost })) return { kind: "lost", lost: disksOf(raft.configuration, record) };
    if (this.#requests.size < MEMBERS_MAX)
      this.#requests.set(record.id, { record, replaces, lost, featureLevel, until: environment.clock.now() + REQUEST_MS });
    wake();
    return { kind: "wait" };
  }

  /** A member that has just joined is not responding yet, but its address is taken. */
  #refusalOf(raft: Raft, question: Applicant): string | undefined {
    const now = this.#context.environment.clock.now();
    for (const [id, until] of this.#expected) if (now > until) this.#expected.delete(id);
    return refusalOf(raft, question, (id) => this.#expected.has(id) || isActive(raft, id));
  }

  isIdle(): boolean {
    return this.#requests.size === 0;
  }

  deadline(): number {
    return Number.POSITIVE_INFINITY;
  }

  poll(raft: Raft, now: number): void {
    for (const [id, request] of this.#requests) {
      const { record, until } = request;
      const { incoming, learners, members } = raft.configuration;
      const isMember = members.some((member) => member.id === id || member.incarnation === record.incarnation);
      const isDone = raft.role !== "leader" || now > until || isMember;
      // Another node may have taken the name or address since the request was validated.
      const isTaken =
        this.#refusalOf(raft, request) !== undefined || isAnswering(raft, record) || !isNamed(raft.configuration, request);
      if (isDone || isTaken) this.#requests.delete(id);
      else if (raft.ready && raft.commitIndex >= raft.configurationIndex && !isJoint(raft.configuration)) {
        // A lost learner of the same name is replaced now. A voter stays until the new member can
        // take over.
        const lost = members.find((member) => member.name === record.name && learners.includes(member.id));
        const added = addedAt(raft.configuration, record);
        const joined =
          added === undefined
            ? { ...record, promotable: lost?.promotable ?? record.promotable }
            : { ...added, name: record.name, incarnation: record.incarnation, promotable: added.promotable && record.promotable };
        const isKept = (other: MemberId): boolean => other !== lost?.id && other !== joined.id;
        this.#expected.set(joined.id, now + REQUEST_MS);
        raft.proposeConfiguration({
          voters: incoming,
          learners: [...learners.filter(isKept), joined.id],
          members: [...members.filter((member) => isKept(member.id)), joined],
        });
      }
    }
  }
}

/**
 * Returns why the node cannot join the existing members, or undefined if it can. The address of a
 * dead member may have been reused, and only the leader knows which members are alive.
 */
function refusalOf(
  raft: Raft,
  { record, replaces, featureLevel }: Applicant,
  isThere: (id: MemberId) => boolean,
): string | undefined {
  const { configuration } = raft;
  const { members, featureLevel: wanted } = configuration;
  if (featureLevel < wanted) return tooOld(wanted, featureLevel);
  const added = addedAt(configuration, record);
  const isAtItsPlace = (member: MemberRecord): boolean =>
    sharePlace(member.peerAddress, record.peerAddress) && isThere(member.id);
  const taken = members.find((member) => member !== added && (member.name === record.name ? !replaces : isAtItsPlace(member)));
  if (taken !== undefined) {
    const advice = taken.name === record.name ? '; if its disk is lost, set ifWiped: "replace"' : "";
    return `member ${taken.name} already exists at ${taken.peerAddress || "no address"}${advice}`;
  }
  return added === undefined && members.length >= MEMBERS_MAX ? `too many members (limit ${MEMBERS_MAX})` : undefined;
}

/** Returns the incarnations of the members that share a node's name. */
function disksOf({ members }: Configuration, { name }: MemberRecord): readonly string[] {
  return members.flatMap((member) => (member.name === name ? [member.incarnation] : []));
}

/** Returns whether the node listed exactly the disks that it would replace. */
function isNamed(configuration: Configuration, { record, lost }: Pick<JoinQuestion, "record" | "lost">): boolean {
  const disks = disksOf(configuration, record);
  return disks.length === lost.length && disks.every((disk) => lost.includes(disk));
}

/** Returns the member that was added for this address and has not been claimed by a process. */
function addedAt({ members }: Configuration, { peerAddress }: MemberRecord): MemberRecord | undefined {
  return members.find((member) => member.incarnation === "" && sharePlace(member.peerAddress, peerAddress));
}

/**
 * Returns whether a member of this name is still responding. Replacing it would leave two processes
 * running under one name.
 */
function isAnswering(raft: Raft, { name }: MemberRecord): boolean {
  return raft.configuration.members.some((member) => member.name === name && isActive(raft, member.id));
}

function refused(reason: string): JoinAnswer {
  return { kind: "refused", reason };
}

/**
 * Returns the base of the new log. It precedes the first entry, so the leader sends everything. Its
 * configuration tells the node which peers to accept until its log does. It has no voters, because
 * only the log determines who votes.
 */
function baseOf({ configuration }: Raft): SnapshotMeta {
  // Client addresses could make the response too large.
  const members = configuration.members.map((member) => ({ ...member, clientAddresses: [] }));
  const learners = members.map(({ id }) => id);
  const base = { ...configuration, incoming: [], outgoing: [], learners, learnersNext: [], members };
  return { lastIncludedIndex: 1, lastIncludedTerm: 1, clockMs: 0, configuration: base };
}

/** Returns the identity of a node that has yet to join a cluster. IDs are never reused. */
export function joiningIdentity(
  { name, state, advertised }: Pick<Identity, "name" | "state" | "advertised">,
  random: Random,
): Identity {
  const ids = { memberId: randomId(random), incarnation: randomId(random), clusterId: "" };
  const kept = { ...(state === undefined ? {} : { state }), ...(advertised === undefined ? {} : { advertised }) };
  return { ...ids, name, bootstrap: undefined, phase: "joining", founding: undefined, ...kept };
}

export type Joined = JoinAnswer & { readonly kind: "joined" };

/** Repeats the join request until the cluster admits this node. */
export class Joiner {
  readonly #context: NodeContext;
  readonly #onJoined: (joined: Joined) => void;
  #question: JoinQuestion;
  /** The members to contact, in rotation. */
  readonly #addresses: readonly string[];
  readonly #beganAt: number;
  #asked = 0;
  /** The leader's address, from a redirect. */
  #leaderAt: string | undefined;
  #lastReason = "";
  #timer: Timer | undefined;
  #isOver = false;

  constructor(context: NodeContext, onJoined: (joined: Joined) => void) {
    this.#context = context;
    this.#onJoined = onJoined;
    const { identity, options } = context;
    const { memberId: id, name, incarnation, state } = identity;
    const peerAddress = options.peer?.advertise ?? "";
    const record = { id, name, peerAddress, clientAddresses: [], incarnation, promotable: !options.staysLearner };
    this.#question = { record, state, replaces: options.replacesLostDisk, lost: [], featureLevel: FEATURE_LEVEL };
    const others = Object.entries(options.bootstrap ?? identity.bootstrap ?? {}).flatMap(([other, address]) =>
      other === name ? [] : [address],
    );
    this.#addresses = [...(options.join.length > 0 ? options.join : others), ...(identity.removedFrom ?? [])];
    this.#beganAt = context.environment.clock.now();
    this.#ask();
  }

  close(): void {
    this.#isOver = true;
    this.#timer?.cancel();
  }

  #ask(): void {
    const { transport, later } = this.#context;
    const address = this.#leaderAt ?? this.#addresses[this.#asked++ % this.#addresses.length]!;
    this.#leaderAt = undefined;
    const onAnswer = (answer: JoinAnswer | undefined, problem: string): void =>
      later(() => this.#onAnswer(address, answer, problem));
    transport?.ask?.(address, encodeJoinQuestion(this.#question)).then(
      (bytes) => onAnswer(decodeJoinAnswer(bytes), "unrecognized response"),
      (error: Error) => onAnswer(undefined, error.message),
    );
  }

  #onAnswer(address: string, answer: JoinAnswer | undefined, problem: string): void {
    if (this.#isOver) return;
    const { environment, options } = this.#context;
    const { heartbeatMs } = options;
    switch (answer?.kind) {
      case "joined":
        this.close();
        this.#onJoined(answer);
        return;
      case "lost":
        this.#question = { ...this.#question, lost: answer.lost };
        this.#leaderAt = address;
        return this.#askIn(heartbeatMs / 10);
      case "ask":
        this.#leaderAt = answer.address;
        return this.#askIn(heartbeatMs / 10);
      case "wait":
        // Stay quiet at first, because an election takes a moment.
        if (answer.reason !== undefined && environment.clock.now() > this.#beganAt + REFUSED_MS)
          this.#tell(address, answer.reason);
        return this.#askIn(heartbeatMs);
      case "refused":
        this.#tell(address, answer.reason);
        return this.#askIn(REFUSED_MS);
      case undefined:
        this.#tell(address, problem);
        this.#askIn(RETRY_MS);
    }
  }

  #askIn(ms: number): void {
    this.#timer = this.#context.environment.clock.setTimer(ms, () => this.#ask());
  }

  /** Logs why this node has not joined yet, if the reason has changed. */
  #tell(address: string, reason: string): void {
    const { identity, post, wake } = this.#context;
    if (reason === this.#lastReason) return;
    this.#lastReason = reason;
    const fields = { name: identity.name, asked: address, reason };
    post({ kind: "log", level: "warn", message: "this node has not joined its cluster yet", fields });
    wake();
  }
}
