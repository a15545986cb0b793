/**
 * Raises the feature level of the cluster (core/levels.ts) when an upgrade is finished, and keeps
 * out members that do not know it.
 *
 * Each member says in its hello which level it knows. The leader proposes a level that all members
 * know: when somebody asks for it, or by itself when all have known it for long enough. Two things
 * can go wrong, and both end with a member that does not start or stops, and never with one that
 * applies the log differently:
 *
 *   1. A is started again with the older version, just when the leader B proposes the new level. B
 *      refuses the hello of A.
 *   2. C has let A in before it heard of the new level, and C leads then. C sends A an entry that is
 *      too new. A drops it. When the level is committed, B and C end their links to A, and refuse it.
 */
import { FEATURE_LEVEL, featureLevelOf, MEMBERS_LEVEL } from "../../core/levels.ts";
import type { MemberId, MemberRecord } from "../../core/raft/configuration.ts";
import type { Message } from "../../core/raft/message.ts";
import { tally } from "../../core/raft/quorum.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { EngineError } from "../../errors.ts";
import { newerFeatureLevel } from "../../storage/storage-failure.ts";
import type { Hello } from "../../transport/transport.ts";
import type { FeatureLevelState } from "../context/boundary.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { TurnPart } from "../context/node-part.ts";
import { isActive } from "./member-changes.ts";

/** The reason of a refusal begins with this word. */
const REFUSAL = "level: ";
/** For how long a refusal counts. A member that refuses is dialled again within 5 s. */
const REFUSAL_MS = 6_000;

/** Returns why a program that knows only `known` cannot take part in a cluster of level `wanted`. */
export function tooOld(wanted: number, known: number): string {
  const { since } = featureLevelOf(wanted);
  return `the cluster has feature level ${wanted}, which needs d-engine ${since} or later; this program knows only level ${known}`;
}

/** Returns the highest level of the entries in a message. */
export function levelOfEntries(message: Message): number {
  return message.kind === "AppendEntries" ? (message.entries.at(-1)?.featureLevel ?? 1) : 1;
}

/** Each node has one. */
export class FeatureLevels implements TurnPart {
  readonly #context: NodeContext;
  /** The level that each member has said last, and since when it has said the same. */
  readonly #known = new Map<MemberId, { readonly level: number; readonly since: number }>();
  /** The members that refuse this one because it does not know the level, and when each did last. */
  readonly #refusedAt = new Map<MemberId, number>();
  readonly #openedAt: number;

  constructor(context: NodeContext) {
    this.#context = context;
    this.#openedAt = context.environment.clock.now();
  }

  /** Returns why a member may not talk to this one, or undefined if it knows the level. */
  judge({ featureLevel }: Hello): string | undefined {
    const wanted = this.#context.raft?.configuration.featureLevel ?? 1;
    if (featureLevel >= wanted) return undefined;
    return `${REFUSAL}${tooOld(wanted, featureLevel)}`;
  }

  /** Notes what a member has said in a hello that was accepted. */
  onHello({ memberId, featureLevel: level }: Hello): void {
    this.#refusedAt.delete(memberId);
    if (this.#known.get(memberId)?.level !== level)
      this.#known.set(memberId, { level, since: this.#context.environment.clock.now() });
  }

  /**
   * Another member refuses this one. A single refusal proves little, because the log of that member
   * may have a level that was never committed. So this member stops when a majority refuses it.
   */
  onRefused(peer: MemberId, reason: string): void {
    const { raft, environment, fail } = this.#context;
    if (!reason.startsWith(REFUSAL) || raft === undefined) return;
    const now = environment.clock.now();
    this.#refusedAt.set(peer, now);
    const isRecent = (id: MemberId): boolean => (this.#refusedAt.get(id) ?? Number.NEGATIVE_INFINITY) >= now - REFUSAL_MS;
    if (tally(raft.configuration, isRecent) !== "won") return;
    const details = { what: "feature level", found: "a later one", supported: String(FEATURE_LEVEL) };
    fail(new EngineError("INCOMPATIBLE", `a majority of the members refuses this one: ${reason.slice(REFUSAL.length)}`, details));
  }

  /** Tells whether what a peer sends at this level must be dropped. One peer's word stops nobody. */
  isTooNew(peer: MemberId, found: number): boolean {
    if (found <= FEATURE_LEVEL) return false;
    const { message: reason } = newerFeatureLevel(`what member ${peer} sends`, { found });
    const message = "this member drops data that are too new for it";
    if (!this.#refusedAt.has(peer)) this.#context.post({ kind: "log", level: "error", message, fields: { reason } });
    this.#refusedAt.set(peer, this.#context.environment.clock.now());
    return true;
  }

  /**
   * Returns the highest level that all of these members know. One that was not heard knows only 1.
   */
  common(members: readonly { readonly id: MemberId }[]): number {
    return Math.min(...members.map(({ id }) => this.#levelOf(id)));
  }

  /** Returns the name of the member if it may be too old to understand requests for changes. */
  nameOfOlder({ configuration }: Raft, id: MemberId | undefined): string | undefined {
    if (id === undefined || Math.max(configuration.featureLevel, this.#levelOf(id)) >= MEMBERS_LEVEL) return undefined;
    return configuration.members.find((member) => member.id === id)?.name;
  }

  state(): FeatureLevelState {
    const { raft } = this.#context;
    const cluster = raft?.configuration.featureLevel ?? 1;
    const members = raft === undefined ? [] : processesOf(raft);
    const newest = Math.max(cluster, ...members.map(({ id }) => this.#levelOf(id)));
    return { cluster, newest, heldBackBy: cluster === newest ? [] : namesOf(members, ({ id }) => this.#levelOf(id) < newest) };
  }

  /**
   * Proposes a level on the leader. Returns why it is refused. Returns undefined if it is under way,
   * or must wait.
   */
  propose(raft: Raft, level: number): string | undefined {
    const members = processesOf(raft);
    const silent = namesOf(members, ({ id }) => !isActive(raft, id));
    if (silent.length > 0) return `${silent.join(", ")} cannot be reached: start or remove what is down`;
    const older = namesOf(members, ({ id }) => this.#levelOf(id) < level);
    if (older.length > 0) return `an older version still runs on ${older.join(", ")}`;
    raft.proposeFeatureLevel(level);
    return undefined;
  }

  #levelOf(id: MemberId): number {
    return id === this.#context.identity.memberId ? FEATURE_LEVEL : (this.#known.get(id)?.level ?? 1);
  }

  isIdle(raft: Raft): boolean {
    return raft.role !== "leader" || raft.configuration.featureLevel >= FEATURE_LEVEL;
  }

  /** Raises the level by itself when all members have known a higher one for long enough. */
  poll(raft: Raft, now: number): void {
    if (this.isIdle(raft) || now < this.#dueAt(raft)) return;
    this.propose(raft, this.common(processesOf(raft)));
  }

  /** When the wait is over, the heartbeats bring turns enough. */
  deadline(raft: Raft, now: number): number {
    const dueAt = this.#dueAt(raft);
    return dueAt > now ? dueAt : Number.POSITIVE_INFINITY;
  }

  /** Returns when the level rises by itself, or Infinity while a member does not know a higher one. */
  #dueAt(raft: Raft): number {
    const members = processesOf(raft);
    if (this.common(members) <= raft.configuration.featureLevel) return Number.POSITIVE_INFINITY;
    const since = members.map(({ id }) => this.#known.get(id)?.since ?? this.#openedAt);
    return Math.max(...since) + this.#context.options.finishUpgradeAfterMs;
  }
}

/**
 * Returns the members without those that were added and that no process has been yet. Such a process
 * says what it knows when it joins.
 */
function processesOf({ configuration }: Raft): readonly MemberRecord[] {
  return configuration.members.filter(({ incarnation }) => incarnation !== "");
}

function namesOf(members: readonly MemberRecord[], isMeant: (member: MemberRecord) => boolean): readonly string[] {
  return members
    .filter(isMeant)
    .map(({ name }) => name)
    .sort();
}
