/**
 * The bootstrap protocol for a multi-member cluster.
 *
 * The configured bootstrap list only supplies addresses to contact. The cluster ID is generated at
 * bootstrap, and member IDs with their data directories, so the same list can bootstrap again after
 * all disks are lost without the new cluster being mistaken for the old one.
 *
 * Initially nothing on record distinguishes a member from one whose disk was wiped in the meantime.
 * No member therefore votes until all have persisted the initial configuration, which identifies
 * each one's data directory.
 *
 *   1. Each member repeatedly polls all others and identifies itself. The coordinator is the first
 *      in the sorted bootstrap list.
 *   2. Once all have contacted the coordinator, it generates the cluster ID, persists it with the
 *      configuration, and proposes both in its responses from then on.
 *   3. Each member persists them and says so in its next request. If a member shows up with a
 *      different data directory in the meantime, the coordinator restarts with a new ID.
 *   4. Once all have confirmed, the coordinator records that the cluster is active. Any active
 *      member tells those still waiting that this ID is in effect.
 *
 * This is the only time that all members must be up. A coordinator that is wiped later finds
 * members that already have a cluster, and they reject it.
 *
 * A member that is wiped before the end, including the coordinator, starts over with the others.
 * Two bootstraps can never both take effect. Suppose that coordinator A1 proposed X1, was wiped,
 * and now proposes X2 as A2. A1 is gone with its disk and never responds again:
 *
 *   * X2 takes effect once all the disks that it lists hold it. An active member accepts no
 *     proposal, so none of these disks is active under X1.
 *   * None of them reverts to X1. A member has at most one request outstanding per address, so it
 *     receives A1's last response before A2's first. Others may still claim that X1 is in effect,
 *     but a member that holds X2 ignores that.
 *
 * A cluster restored from a backup bootstraps the same way. Its members have all restored the same
 * backup, which their requests identify.
 */
import { assert } from "../../core/assert.ts";
import { FEATURE_LEVEL } from "../../core/levels.ts";
import type { MemberRecord } from "../../core/raft/configuration.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { asEngineError, type EngineError } from "../../errors.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import { randomId, type Random } from "../../host/random.ts";
import { nextBackoff } from "../../host/backoff.ts";
import type { Identity, NodeContext, RestoredBackup } from "../context/node-context.ts";
import {
  decodeFoundingAnswer,
  encodeFoundingQuestion,
  type FoundingAnswer,
  type FoundingQuestion,
} from "../frames/founding-frames.ts";
import { foundingMembers, foundingText, listDigest, tokenDigest } from "./founding-list.ts";
import { hasJoined } from "./identity.ts";
import type { LostDisks } from "./lost-disks.ts";

export interface FoundingOptions {
  readonly identity: Identity;
  readonly clock: Clock;
  readonly random: Random;
  readonly electionTimeoutMs: number;
  readonly bootstrapToken?: string | undefined;
  /**
   * Sends a request to another member. `onAnswer` is called once, with `problem` explaining a
   * missing response.
   */
  ask(
    other: { readonly name: string; readonly address: string },
    question: Uint8Array,
    onAnswer: (answer: Uint8Array | undefined, problem: string) => void,
  ): void;
  /** Saves the identity. Resolves once it is durable. */
  save(identity: Identity): Promise<void>;
  onActive(identity: Identity): void;
  /** A peer belongs to, or is waiting for, a different cluster. */
  onOther(name: string, reason: string): void;
  /** A peer's cluster knows this member with a different data directory. */
  onRefused(name: string, reason: string): void;
  /** A cluster already exists for this list, and it rejects this member. */
  onLost(reason: string): void;
  /** The identity could not be saved. */
  onFailed(error: EngineError): void;
}

/** Polling of a member backs off between these delays until something changes. */
const PAUSE_MS_MIN = 20;
const PAUSE_MS_MAX = 1_000;
/**
 * Election timeouts for which a peer must keep reporting that its cluster has a leader. A leader
 * that has lost quorum, for example through the loss of this member's disk, steps down after one,
 * and its followers wait for it for up to two more.
 */
const LED_TIMEOUTS = 4;
const OTHER_TOKEN = "a different bootstrapToken";

/**
 * Returns the base of a new log: the configuration and the backup, if any. A cluster starts at its
 * backup's feature level, or else at the highest that all members support.
 */
export function foundingMeta(
  members: readonly MemberRecord[],
  restored?: RestoredBackup,
  featureLevel: number = restored?.featureLevel ?? FEATURE_LEVEL,
): SnapshotMeta {
  const sorted = [...members].sort((a, b) => (a.id < b.id ? -1 : 1));
  return {
    lastIncludedIndex: restored?.index ?? 1,
    lastIncludedTerm: 1,
    clockMs: restored?.clockMs ?? 0,
    configuration: {
      incoming: sorted.map(({ id }) => id),
      outgoing: [],
      learners: [],
      learnersNext: [],
      members: sorted,
      featureLevel,
    },
  };
}

function fingerprint(meta: SnapshotMeta): string {
  const { lastIncludedIndex, clockMs, configuration } = meta;
  return `${lastIncludedIndex} ${clockMs} ${configuration.featureLevel} ${configuration.members.map(({ id, incarnation }) => `${id}:${incarnation}`).join(" ")}`;
}

/** Returns whether two bootstraps list the same disks and start from the same backup. */
export function isSameFounding(one: SnapshotMeta, other: SnapshotMeta): boolean {
  return fingerprint(one) === fingerprint(other);
}

/** Describes the cluster that a member is waiting for. */
function describe({ bootstrap, state, restored }: Identity): string {
  const [digest = "", raisedBy] = restored?.digest.split(" ") ?? [];
  const backup = `, restored from backup ${digest.slice(0, 16)}${raisedBy === "0" ? "" : ` with the revision bumped by ${raisedBy}`}`;
  const content = state === "user" ? ", with a custom state machine" : restored === undefined ? "" : backup;
  return `a cluster bootstrapped with ${foundingText(bootstrap!)}${content}`;
}

/** Another member of the bootstrap list. */
interface Other {
  readonly name: string;
  readonly address: string;
  /** The member's last request, in which it described itself. */
  said: FoundingQuestion | undefined;
  /** The kind of the member's last response. Undefined if there was none, and `problem` says why. */
  answered: FoundingAnswer["kind"] | undefined;
  /** Since when it has continuously reported a cluster with a leader. */
  ledSince: number | undefined;
  problem: string;
  isAsked: boolean;
  /** Whether something changed since the in-flight request was sent. */
  isAskedAgain: boolean;
  pauseMs: number;
  timer: Timer | undefined;
}

export class Founding {
  readonly #options: FoundingOptions;
  readonly #others: readonly Other[];
  readonly #founder: string;
  #identity: Identity;
  #isSaving = false;
  #isOver = false;

  constructor(options: FoundingOptions) {
    this.#options = options;
    this.#identity = options.identity;
    const members = foundingMembers(options.identity.bootstrap!);
    this.#founder = members[0]!.name;
    this.#others = members
      .filter(({ name }) => name !== options.identity.name)
      .map((member) => ({
        ...member,
        said: undefined,
        answered: undefined,
        ledSince: undefined,
        problem: "",
        isAsked: false,
        isAskedAgain: false,
        pauseMs: 0,
        timer: undefined,
      }));
    for (const other of this.#others) this.#askNow(other);
  }

  /** Whether a disk write, which may activate this member, is in flight. */
  get isSaving(): boolean {
    return this.#isSaving;
  }

  close(): void {
    this.#isOver = true;
    for (const { timer } of this.#others) timer?.cancel();
  }

  /** Describes what this member is waiting for. */
  waitsFor(): string {
    const missing = this.#others.flatMap(({ name, address, answered, problem }) => {
      if (answered === undefined) return [`${name} at ${address}${problem === "" ? "" : `: ${problem}`}`];
      if (answered === "lost") return [`${name} at ${address}, which already has a cluster`];
      return answered === "other" ? [`${name} at ${address}, which belongs to a different cluster`] : [];
    });
    if (missing.length > 0) return missing.join(", ");
    return this.#isFounder
      ? "all members to persist the initial configuration"
      : `${this.#founder}, the bootstrap leader, which is waiting for all members`;
  }

  /** Polls a member that dialed this one, since it must have a cluster by now. */
  onCalled(name: string): void {
    const other = this.#others.find((member) => member.name === name);
    if (other !== undefined) this.#askNow(other);
  }

  /** Responds to another member that is waiting to bootstrap. */
  answer(question: FoundingQuestion): FoundingAnswer {
    const { member } = question;
    const own = this.#question();
    const other = this.#others.find(({ name }) => name === member.name);
    if (other === undefined || question.list !== own.list || question.backup !== own.backup) {
      this.#options.onOther(member.name, `it is waiting for ${question.waitsFor}`);
      return {
        kind: "other",
        reason: member.name === own.member.name ? `this is ${member.name} itself` : `it is waiting for ${own.waitsFor}`,
      };
    }
    // A member without a token matches any token.
    if (question.token !== undefined && own.token !== undefined && question.token !== own.token)
      return { kind: "other", reason: `it is waiting for a cluster with ${OTHER_TOKEN}` };
    const isNews = other.said?.member.incarnation !== member.incarnation || other.said.holds !== question.holds;
    other.said = question;
    if (this.#isFounder) this.#decide();
    else if (isNews && other.name === this.#founder) this.#askNow(other);
    const { phase, clusterId, founding } = this.#identity;
    const isNamed = founding?.configuration.members.some(({ incarnation }) => incarnation === member.incarnation) === true;
    if (!this.#isFounder || this.#isSaving || phase !== "pending" || !isNamed) return { kind: "wait" };
    return { kind: "propose", clusterId, founding: founding! };
  }

  get #isFounder(): boolean {
    return this.#identity.name === this.#founder;
  }

  #question(): FoundingQuestion {
    const { memberId: id, name, incarnation, bootstrap, state, restored, phase, clusterId } = this.#identity;
    return {
      member: { id, name, peerAddress: bootstrap![name]!, clientAddresses: [], incarnation, promotable: false },
      list: listDigest(bootstrap!, state),
      token: tokenDigest(this.#options.bootstrapToken),
      backup: restored?.digest,
      featureLevel: FEATURE_LEVEL,
      waitsFor: describe(this.#identity),
      holds: phase === "pending" ? clusterId : undefined,
    };
  }

  /** Polls the member immediately, because something changed on either side. */
  #askNow(other: Other): void {
    other.pauseMs = PAUSE_MS_MIN;
    this.#ask(other);
  }

  #ask(other: Other): void {
    if (this.#isOver) return;
    other.timer?.cancel();
    if (other.isAsked) {
      other.isAskedAgain = true;
      return;
    }
    // The pending write may activate this member, and active members do not poll.
    if (this.#isSaving) return this.#askLater(other);
    other.isAsked = true;
    other.isAskedAgain = false;
    this.#options.ask(other, encodeFoundingQuestion(this.#question()), (bytes, problem) => {
      other.isAsked = false;
      other.problem = problem;
      if (this.#isOver) return;
      const answer = bytes === undefined ? undefined : decodeFoundingAnswer(bytes);
      other.answered = answer?.kind;
      other.ledSince = answer?.kind === "lost" && answer.isLed ? (other.ledSince ?? this.#options.clock.now()) : undefined;
      if (answer !== undefined && !this.#isSaving) this.#onAnswer(other, answer);
      if (other.isAskedAgain) this.#ask(other);
      else if (!this.#isOver) this.#askLater(other);
    });
  }

  #askLater(other: Other): void {
    other.timer = this.#options.clock.setTimer(other.pauseMs, () => this.#ask(other));
    other.pauseMs = nextBackoff(other.pauseMs, PAUSE_MS_MIN, PAUSE_MS_MAX);
  }

  #onAnswer(other: Other, answer: FoundingAnswer): void {
    const { phase, clusterId } = this.#identity;
    switch (answer.kind) {
      case "wait":
        return;
      case "propose":
        if (other.name === this.#founder) this.#onProposal(answer);
        return;
      case "active":
        if (phase === "pending" && answer.clusterId === clusterId) this.#activate();
        return;
      case "other":
        return this.#options.onOther(other.name, answer.reason);
      case "lost": {
        this.#options.onRefused(other.name, answer.reason);
        // Anything may respond at the address of a member that is down, so one rejection proves
        // little, and only concurrent rejections count. One suffices, however, if a quorum of the
        // current members backs it, since many members of the list may have left.
        const lost = this.#others.filter(({ answered }) => answered === "lost").length;
        const ledMs = this.#options.clock.now() - (other.ledSince ?? Number.POSITIVE_INFINITY);
        const isLed = ledMs >= LED_TIMEOUTS * this.#options.electionTimeoutMs;
        if (isLed || 2 * lost > this.#others.length + 1) this.#options.onLost(answer.reason);
      }
    }
  }

  /** Coordinator only. Proposes or activates the cluster as soon as all others are ready. */
  #decide(): void {
    assert(this.#isFounder, "only the coordinator proposes a cluster");
    const said = this.#others.flatMap((other) => other.said ?? []);
    if (this.#isOver || this.#isSaving || said.length < this.#others.length) return;
    const { phase, clusterId, founding, restored } = this.#identity;
    const members = [this.#question(), ...said].map(({ member }) => member);
    const commonLevel = Math.min(FEATURE_LEVEL, ...said.map(({ featureLevel }) => featureLevel));
    const next = foundingMeta(members, restored, restored === undefined ? commonLevel : undefined);
    if (phase === "pending" && isSameFounding(founding!, next)) {
      if (said.every(({ holds }) => holds === clusterId)) this.#activate();
      return;
    }
    this.#save({ ...this.#identity, phase: "pending", clusterId: randomId(this.#options.random), founding: next }, () => {
      for (const other of this.#others) this.#askNow(other);
      this.#decide();
    });
  }

  #onProposal({ clusterId, founding }: FoundingAnswer & { readonly kind: "propose" }): void {
    const { memberId, incarnation, restored } = this.#identity;
    if (this.#identity.clusterId === clusterId) return;
    // The coordinator heard from this member before it restarted with an older version.
    if (founding.configuration.featureLevel > FEATURE_LEVEL) return;
    const own = founding.configuration.members.find(({ id }) => id === memberId);
    if (own?.incarnation !== incarnation) return;
    // Cannot happen as long as members with different backups reject each other. If it did, their
    // data would diverge.
    if (founding.lastIncludedIndex !== (restored?.index ?? 1) || founding.clockMs !== (restored?.clockMs ?? 0)) return;
    this.#save({ ...this.#identity, phase: "pending", clusterId, founding }, () => this.onCalled(this.#founder));
  }

  #activate(): void {
    assert(this.#identity.phase === "pending", "a member stores the initial configuration before it becomes active");
    this.#save({ ...this.#identity, phase: "active" }, () => {
      this.close();
      this.#options.onActive(this.#identity);
    });
  }

  #save(identity: Identity, then: () => void): void {
    assert(!this.#isSaving, "one identity is written at a time");
    this.#isSaving = true;
    this.#options.save(identity).then(
      () => {
        this.#isSaving = false;
        if (this.#isOver) return;
        this.#identity = identity;
        then();
      },
      (error: unknown) => {
        this.close();
        this.#options.onFailed(asEngineError(error));
      },
    );
  }
}

/** Responds to a member that is waiting to bootstrap, when this one has a cluster or is about to join one. */
export function answerWaiting(
  context: NodeContext,
  lostDisks: LostDisks,
  { member, list, token, holds }: FoundingQuestion,
): FoundingAnswer {
  const { identity, options, raft } = context;
  if (raft === undefined) return { kind: "wait" };
  const { clusterId, state, restored } = identity;
  if (holds === clusterId) return { kind: "active", clusterId };
  const known = raft.configuration.members.find(({ name }) => name === member.name);
  // A member that joined may not have been given a list.
  const ownList = identity.bootstrap ?? options.bootstrap;
  const isSameList = ownList !== undefined && listDigest(ownList, state) === list;
  const isRecovered = restored?.lostCluster !== undefined;
  const origin = isRecovered ? ", which was recovered from a surviving member of a lost cluster. Join it" : "";
  const own = `this member belongs to cluster ${clusterId}${origin}`;
  if (!isSameList && known?.peerAddress !== member.peerAddress)
    return { kind: "other", reason: ownList === undefined ? own : `${own}, bootstrapped with ${foundingText(ownList)}` };
  // A member that joined was not necessarily given the token of its cluster.
  const isTokenKnown = options.bootstrapToken !== undefined || !hasJoined(identity);
  if (token !== undefined && isTokenKnown && token !== tokenDigest(options.bootstrapToken))
    return { kind: "other", reason: `${own}, and uses ${OTHER_TOKEN}` };
  const isLed = raft.leader !== undefined;
  if (known === undefined)
    return { kind: "lost", reason: isRecovered ? own : `${own}, of which ${member.name} is no longer a member`, isLed };
  lostDisks.note(known.id);
  const { advice } = lostDisks;
  const reason = `${own}, which has recorded a different data directory for ${member.name}`;
  return { kind: "lost", reason: advice === undefined ? reason : `${reason}: ${advice}`, isLed };
}
