/**
 * How a new node joins a cluster that exists.
 *
 *   1. The node makes an identity without a cluster. It asks the members that its options name, one
 *      after the other.
 *   2. The leader takes it into the configuration as a learner. Other members name the leader.
 *   3. Once that is committed, any member says so, with the cluster's id and members. The node
 *      begins a log, and the leader sends it everything.
 *
 * An operator can add the member before its process starts (MemberAdd). It is then a learner without
 * a disk. The process that asks from its address gets its place and its id, by the same steps. The
 * configuration in the log names the disk of this process, so no second one gets the place.
 *
 * The question says what the node wants to be. So it can be repeated, also after a restart, and the
 * node joins only once.
 *
 * A node that takes the place of a lost disk also names that disk. Otherwise a late question could
 * remove another member:
 *
 *   1. The disk of C is lost. C' asks to take its place, and loses its disk too.
 *   2. C'' takes the place of C. Then the question of C' arrives, while C'' is down for a moment.
 *   3. The question names C, which is not a member any more. So nothing happens.
 */
import { FEATURE_LEVEL, MEMBERS_LEVEL } from "../../core/levels.ts";
import { MEMBERS_MAX } from "../../core/raft/configuration-codec.ts";
import type { Configuration, MemberId, MemberRecord } from "../../core/raft/configuration.ts";
import { isJoint } from "../../core/raft/membership.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { sharePlace } from "../../host/address.ts";
import type { Timer } from "../../host/clock.ts";
import type { Identity, NodeContext } from "../context/node-context.ts";
import { randomId, type Random } from "../../host/random.ts";
import type { TurnPart } from "../context/node-part.ts";
import { tooOld } from "./feature-levels.ts";
import type { LostDisks } from "./lost-disks.ts";
import { isActive, NOT_UPGRADED } from "./member-changes.ts";
import {
  decodeJoinAnswer,
  decodeJoinQuestion,
  encodeJoinAnswer,
  encodeJoinQuestion,
  type JoinAnswer,
  type JoinQuestion,
} from "../frames/join-frames.ts";

/** The leader forgets a request that was not repeated for so long. */
const REQUEST_MS = 10_000;
/** The pause after a member has not answered, and after a refusal. */
const RETRY_MS = 500;
const REFUSED_MS = 5_000;

const NO_LEADER =
  "there is no leader: a majority of the voters must be up, with their disks. If those are lost, use `d-engine recover`";

type Applicant = Pick<JoinQuestion, "record" | "replaces" | "featureLevel">;

interface JoinRequest extends Pick<JoinQuestion, "record" | "replaces" | "lost" | "featureLevel"> {
  readonly until: number;
}

/** Answers nodes that want to join. Each node has one. */
export class JoinRequests implements TurnPart {
  readonly #context: NodeContext;
  /** Holds the nodes that the leader is to take into the configuration, each with its deadline. */
  readonly #requests = new Map<MemberId, JoinRequest>();
  /** The members that this leader has taken in lately, and until when they may take to connect. */
  readonly #expected = new Map<MemberId, number>();
  readonly #lostDisks: LostDisks;

  constructor(context: NodeContext, lostDisks: LostDisks) {
    this.#context = context;
    this.#lostDisks = lostDisks;
  }

  /** Returns undefined if the question is malformed. */
  answer(question: Uint8Array, isTrusted: boolean): Uint8Array | undefined {
    const asked = decodeJoinQuestion(question);
    return asked === undefined ? undefined : encodeJoinAnswer(this.#judge(asked, isTrusted));
  }

  #judge({ record, state, replaces, lost, featureLevel }: JoinQuestion, isTrusted: boolean): JoinAnswer {
    const { raft, identity, phase, environment, wake } = this.#context;
    if (raft === undefined || phase !== "open") return { kind: "wait" };
    const { members } = raft.configuration;
    const known = members.find(({ id, incarnation }) => id === record.id || incarnation === record.incarnation);
    // An operator expects a node that names this address. Without certificates, nothing can prove
    // that it is the right one.
    if (!isTrusted && known === undefined && addedAt(raft.configuration, record) === undefined)
      return refused(
        "without certificates or a join key, only nodes on the same machine can join, and members that were added before",
      );
    if (state !== identity.state) return refused("the cluster replicates something else");
    if (known !== undefined) {
      if (known.incarnation !== record.incarnation) return refused(`${known.name} has joined with another data directory`);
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
    if (isAnswering(raft, record)) return { kind: "wait", reason: `the member ${record.name} still answers` };
    if (!isNamed(raft.configuration, { record, lost })) return { kind: "lost", lost: disksOf(raft.configuration, record) };
    if (this.#requests.size < MEMBERS_MAX)
      this.#requests.set(record.id, { record, replaces, lost, featureLevel, until: environment.clock.now() + REQUEST_MS });
    wake();
    return { kind: "wait" };
  }

  /** A member that has just joined does not answer yet, but its address is taken. */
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
      // Another node may have taken the name or the address since the request was judged.
      const isTaken =
        this.#refusalOf(raft, request) !== undefined || isAnswering(raft, record) || !isNamed(raft.configuration, request);
      if (isDone || isTaken) this.#requests.delete(id);
      else if (raft.ready && raft.commitIndex >= raft.configurationIndex && !isJoint(raft.configuration)) {
        // A learner of this name was lost. A voter stays until the new member can take its place.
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
 * Returns why the node cannot be a member beside the others, or undefined. If a member is gone, its
 * address can belong to somebody else by now. Only the leader knows who is there.
 */
function refusalOf(
  raft: Raft,
  { record, replaces, featureLevel }: Applicant,
  isThere: (id: MemberId) => boolean,
): string | undefined {
  const { configuration } = raft;
  const { members, featureLevel: wanted } = configuration;
  if (featureLevel < wanted) return tooOld(wanted, featureLevel);
  if (wanted < MEMBERS_LEVEL) return NOT_UPGRADED;
  const added = addedAt(configuration, record);
  const isAtItsPlace = (member: MemberRecord): boolean =>
    sharePlace(member.peerAddress, record.peerAddress) && isThere(member.id);
  const taken = members.find((member) => member !== added && (member.name === record.name ? !replaces : isAtItsPlace(member)));
  if (taken !== undefined) {
    const advice = taken.name === record.name ? '; if its disk is gone, say ifWiped: "replace"' : "";
    return `there is a member ${taken.name} at ${taken.peerAddress || "no address"}${advice}`;
  }
  return added === undefined && members.length >= MEMBERS_MAX ? `there are ${MEMBERS_MAX} members already` : undefined;
}

/** Returns the incarnations of the members that have the name of a node. */
function disksOf({ members }: Configuration, { name }: MemberRecord): readonly string[] {
  return members.flatMap((member) => (member.name === name ? [member.incarnation] : []));
}

/** Tells whether the node has named all disks whose place it would take, and no others. */
function isNamed(configuration: Configuration, { record, lost }: Pick<JoinQuestion, "record" | "lost">): boolean {
  const disks = disksOf(configuration, record);
  return disks.length === lost.length && disks.every((disk) => lost.includes(disk));
}

/** Returns the member that was added for a process at this address and that nobody has been yet. */
function addedAt({ members }: Configuration, { peerAddress }: MemberRecord): MemberRecord | undefined {
  return members.find((member) => member.incarnation === "" && sharePlace(member.peerAddress, peerAddress));
}

/**
 * Tells whether a member of this name still answers. If it were replaced, two processes would run
 * under one name.
 */
function isAnswering(raft: Raft, { name }: MemberRecord): boolean {
  return raft.configuration.members.some((member) => member.name === name && isActive(raft, member.id));
}

function refused(reason: string): JoinAnswer {
  return { kind: "refused", reason };
}

/**
 * Returns what the new log begins with. It stands before the first entry, so the leader sends
 * everything. Its configuration tells the node whom to listen to until its log does. It has no
 * voters, because only the log says who votes.
 */
function baseOf({ configuration }: Raft): SnapshotMeta {
  // The addresses for clients could make the answer too long.
  const members = configuration.members.map((member) => ({ ...member, clientAddresses: [] }));
  const learners = members.map(({ id }) => id);
  const base = { ...configuration, incoming: [], outgoing: [], learners, learnersNext: [], members };
  return { lastIncludedIndex: 1, lastIncludedTerm: 1, clockMs: 0, configuration: base };
}

/** Returns what a node is before it has joined a cluster. Ids are never used again. */
export function joiningIdentity(
  { name, state, advertised }: Pick<Identity, "name" | "state" | "advertised">,
  random: Random,
): Identity {
  const ids = { memberId: randomId(random), incarnation: randomId(random), clusterId: "" };
  const kept = { ...(state === undefined ? {} : { state }), ...(advertised === undefined ? {} : { advertised }) };
  return { ...ids, name, bootstrap: undefined, phase: "joining", founding: undefined, ...kept };
}

export type Joined = JoinAnswer & { readonly kind: "joined" };

/** Asks until the cluster has taken this node in. */
export class Joiner {
  readonly #context: NodeContext;
  readonly #onJoined: (joined: Joined) => void;
  #question: JoinQuestion;
  /** The members that this node asks, one after the other. */
  readonly #addresses: readonly string[];
  readonly #beganAt: number;
  #asked = 0;
  /** The leader's address, as a member has named it. */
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
      (bytes) => onAnswer(decodeJoinAnswer(bytes), "it gives no answer that this version knows"),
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
        // At first there is nothing to report, because an election takes a moment.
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

  /** Logs why this node has not joined yet, if that has changed. */
  #tell(address: string, reason: string): void {
    const { identity, post, wake } = this.#context;
    if (reason === this.#lastReason) return;
    this.#lastReason = reason;
    const fields = { name: identity.name, asked: address, reason };
    post({ kind: "log", level: "warn", message: "this node has not joined its cluster yet", fields });
    wake();
  }
}
