/**
 * How a cluster of several members begins.
 *
 * A founding list in the settings only has addresses to ask. The cluster gets its id when it is
 * founded, and its members draw theirs with their data directories. So a list can found a cluster
 * again after all disks were lost, and nobody takes the new cluster for the old one.
 *
 * At first nothing is recorded that could tell a member from one whose disk was wiped in between.
 * So nobody votes before the founding configuration is on the disks of all members. It names the
 * data directory of each.
 *
 *   1. Each member asks all others, again and again, and says who it is. The founder is the first
 *      of the sorted founding list.
 *   2. When all have asked the founder, it draws the id of the cluster. It puts the id and the
 *      configuration on its disk. From then on its answers propose them.
 *   3. Each member puts them on its own disk, and says so when it asks next. If a member comes with
 *      another data directory meanwhile, the founder begins again, with a new id.
 *   4. When all have said so, the founder records that the cluster is active. Any active member
 *      answers those who still wait that this id is in force.
 *
 * All members must be up once, at this point, and never again. A founder that is wiped later finds
 * members that have a cluster, and they refuse it.
 *
 * If a member is wiped before the end, it begins anew with the others. That is true of the founder
 * too. Two foundings can never both come into force. Take a founder A1 that has proposed X1, and was
 * wiped. It is A2 now, and proposes X2. A1 is gone with its disk, and never answers again:
 *
 *  * X2 comes into force when all disks that it names hold it. An active member takes no proposal. So
 *    none of these disks is active by X1.
 *  * None of them goes back to X1. A member asks an address again only after its last question there
 *    has ended, so it has heard the last word of A1 before the first one of A2. Others may still say
 *    that X1 is in force. But that is no word for a member that holds X2.
 *
 * A cluster that begins with a backup is founded in the same way. Its members have restored the
 * same backup, and their questions tell which one it was.
 */
import { FEATURE_LEVEL } from "../../core/levels.ts";
import type { MemberRecord } from "../../core/raft/configuration.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { asEngineError, type EngineError } from "../../errors.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import { randomId, type Random } from "../../host/random.ts";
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
  /** Asks another member. `onAnswer` is called once. Without an answer, `problem` says why. */
  ask(
    other: { readonly name: string; readonly address: string },
    question: Uint8Array,
    onAnswer: (answer: Uint8Array | undefined, problem: string) => void,
  ): void;
  /** Saves the identity. Resolves when it is on disk. */
  save(identity: Identity): Promise<void>;
  onActive(identity: Identity): void;
  /** Another member has another cluster, or waits for another one. */
  onOther(name: string, reason: string): void;
  /** Another member has a cluster that knows this one with another data directory. */
  onRefused(name: string, reason: string): void;
  /** There is a cluster of this list, and it refuses this member. */
  onLost(reason: string): void;
  /** The identity could not be saved. */
  onFailed(error: EngineError): void;
}

/** The pause between two questions to the same member grows until there is news. */
const PAUSE_MS_MIN = 20;
const PAUSE_MS_MAX = 1_000;
/**
 * For how many election timeouts another member must say that its cluster has a leader. A leader
 * that has lost its majority, for example together with the disk of this member, steps down after
 * one. Its followers wait for it for up to two more.
 */
const LED_TIMEOUTS = 4;
const OTHER_TOKEN = "another bootstrapToken";

/**
 * Returns what a new log begins with: the configuration, and the backup if there is one. A cluster
 * begins at the feature level of its backup, or at the highest that all members know.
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

/** Tells whether two foundings name the same disks and begin with the same backup. */
export function isSameFounding(one: SnapshotMeta, other: SnapshotMeta): boolean {
  return fingerprint(one) === fingerprint(other);
}

/** Says for people which cluster a member waits for. */
function describe({ bootstrap, state, restored }: Identity): string {
  const [digest = "", raisedBy] = restored?.digest.split(" ") ?? [];
  const backup = `, with the data of the backup ${digest.slice(0, 16)}${raisedBy === "0" ? "" : ` and a revision raised by ${raisedBy}`}`;
  const content = state === "user" ? ", for a state machine of its own" : restored === undefined ? "" : backup;
  return `a cluster founded as ${foundingText(bootstrap!)}${content}`;
}

/** Another member of the founding list. */
interface Other {
  readonly name: string;
  readonly address: string;
  /** Keeps the member's last question, in which it has described itself. */
  said: FoundingQuestion | undefined;
  /**
   * Keeps the kind of the member's last answer. It is undefined if it gave none, and `problem`
   * says why.
   */
  answered: FoundingAnswer["kind"] | undefined;
  /** Since when it has said each time that it has a cluster with a leader. */
  ledSince: number | undefined;
  problem: string;
  isAsked: boolean;
  /** There was news since the question that is under way. */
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

  /** Tells whether a write to the disk is under way. It may make this member active. */
  get isSaving(): boolean {
    return this.#isSaving;
  }

  close(): void {
    this.#isOver = true;
    for (const { timer } of this.#others) timer?.cancel();
  }

  /** Says for people what this member waits for. */
  waitsFor(): string {
    const missing = this.#others.flatMap(({ name, address, answered, problem }) => {
      if (answered === undefined) return [`${name} at ${address}${problem === "" ? "" : `: ${problem}`}`];
      if (answered === "lost") return [`${name} at ${address}, which has a cluster already`];
      return answered === "other" ? [`${name} at ${address}, which is of another cluster`] : [];
    });
    if (missing.length > 0) return missing.join(", ");
    return this.#isFounder ? "the disks of all members" : `${this.#founder}, the founder, which waits for all`;
  }

  /** A member that has a cluster has called, so it has news. */
  onCalled(name: string): void {
    const other = this.#others.find((member) => member.name === name);
    if (other !== undefined) this.#askNow(other);
  }

  /** Answers another member that waits for its cluster. */
  answer(question: FoundingQuestion): FoundingAnswer {
    const { member } = question;
    const own = this.#question();
    const other = this.#others.find(({ name }) => name === member.name);
    if (other === undefined || question.list !== own.list || question.backup !== own.backup) {
      this.#options.onOther(member.name, `it waits for ${question.waitsFor}`);
      return {
        kind: "other",
        reason: member.name === own.member.name ? `this is ${member.name} itself` : `it waits for ${own.waitsFor}`,
      };
    }
    // Earlier versions send no token.
    if (question.token !== undefined && own.token !== undefined && question.token !== own.token)
      return { kind: "other", reason: `it waits for a cluster with ${OTHER_TOKEN}` };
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

  /** There is news for the other member, or from it. */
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
    // What is written may make this member active, and an active member does not ask.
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
    other.pauseMs = Math.min(PAUSE_MS_MAX, 2 * other.pauseMs);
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
        // Anything may answer at the address of a member that is down, so one refusal proves little.
        // Only those count who refuse at the same time. But one is enough if a majority of the
        // present members stands behind it. Many members of the list may have left since.
        const lost = this.#others.filter(({ answered }) => answered === "lost").length;
        const ledMs = this.#options.clock.now() - (other.ledSince ?? Number.POSITIVE_INFINITY);
        const isLed = ledMs >= LED_TIMEOUTS * this.#options.electionTimeoutMs;
        if (isLed || 2 * lost > this.#others.length + 1) this.#options.onLost(answer.reason);
      }
    }
  }

  /** Only on the founder. Proposes, or makes the cluster active, as soon as all others are ready. */
  #decide(): void {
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
    // The founder has heard this member before it was started again with an older version.
    if (founding.configuration.featureLevel > FEATURE_LEVEL) return;
    const own = founding.configuration.members.find(({ id }) => id === memberId);
    if (own?.incarnation !== incarnation) return;
    // This cannot happen while members with different backups refuse each other. If it did, the
    // members' data would differ.
    if (founding.lastIncludedIndex !== (restored?.index ?? 1) || founding.clockMs !== (restored?.clockMs ?? 0)) return;
    this.#save({ ...this.#identity, phase: "pending", clusterId, founding }, () => this.onCalled(this.#founder));
  }

  #activate(): void {
    this.#save({ ...this.#identity, phase: "active" }, () => {
      this.close();
      this.#options.onActive(this.#identity);
    });
  }

  #save(identity: Identity, then: () => void): void {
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

/**
 * Answers a member that waits for its cluster, while this one has a cluster or is about to join one.
 */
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
  // A member that has joined the cluster may have been given no list.
  const ownList = identity.bootstrap ?? options.bootstrap;
  const isSameList = ownList !== undefined && listDigest(ownList, state) === list;
  const isRecovered = restored?.lostCluster !== undefined;
  const origin = isRecovered ? ", which was made of the last disk of a lost one. Join it" : "";
  const own = `this is a member of the cluster ${clusterId}${origin}`;
  if (!isSameList && known?.peerAddress !== member.peerAddress)
    return { kind: "other", reason: ownList === undefined ? own : `${own}, founded as ${foundingText(ownList)}` };
  // A member that joined was not necessarily given the token of its cluster.
  const isTokenKnown = options.bootstrapToken !== undefined || !hasJoined(identity);
  if (token !== undefined && isTokenKnown && token !== tokenDigest(options.bootstrapToken))
    return { kind: "other", reason: `${own}, and runs with ${OTHER_TOKEN}` };
  const isLed = raft.leader !== undefined;
  if (known === undefined)
    return { kind: "lost", reason: isRecovered ? own : `${own}, of which ${member.name} is no member any more`, isLed };
  lostDisks.note(known.id);
  const { advice } = lostDisks;
  const reason = `${own}, which knows ${member.name} with another data directory`;
  return { kind: "lost", reason: advice === undefined ? reason : `${reason}: ${advice}`, isLed };
}
