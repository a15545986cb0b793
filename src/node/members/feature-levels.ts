/**
 * Raises the cluster's feature level (core/levels.ts) when an upgrade finishes, and rejects members
 * that do not support it.
 *
 * Each member reports its supported level in the handshake. The leader proposes a level that all
 * members support, either on request or automatically once all have supported it for long enough.
 * Two races are possible. Both end with a member that stops or fails to start, never with one that
 * applies the log differently:
 *
 *   1. A restarts with the older version just as leader B proposes the new level. B rejects A's
 *      handshake.
 *   2. C admits A before learning of the new level, then becomes leader and sends A an entry that
 *      is too new. A drops it. Once the level commits, B and C disconnect A and reject it.
 */
import { FEATURE_LEVEL, featureLevelOf } from "../../core/levels.ts";
import type { MemberId, MemberRecord } from "../../core/raft/configuration.ts";
import type { Message } from "../../core/raft/message.ts";
import { tally } from "../../core/raft/quorum.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { EngineError } from "../../errors.ts";
import { newerFeatureLevel } from "../../storage/storage-failure.ts";
import type { Hello } from "../../transport/transport.ts";
import { REJECTED_PEER_BACKOFF_MS } from "../../transport/limits.ts";
import type { FeatureLevelState } from "../context/boundary.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { TurnPart } from "../context/node-part.ts";
import { isActive } from "./member-activity.ts";

/** Prefix of the rejection reason. */
const REFUSAL = "level: ";
/** How long a rejection stays valid. A rejecting member is redialed within 5 s. */
const REFUSAL_MS = REJECTED_PEER_BACKOFF_MS + 1_000;

/**
 * Explains why a version that supports only level `known` cannot take part in a cluster at level
 * `wanted`.
 */
export function tooOld(wanted: number, known: number): string {
  const { since } = featureLevelOf(wanted);
  return `the cluster is at feature level ${wanted}, which requires d-engine ${since} or later; this version supports only level ${known}`;
}

/** Returns the highest feature level among a message's entries. */
export function levelOfEntries(message: Message): number {
  return message.kind === "AppendEntries" ? (message.entries.at(-1)?.featureLevel ?? 1) : 1;
}

/** One per node. */
export class FeatureLevels implements TurnPart {
  readonly #context: NodeContext;
  /** Each member's last reported level, and since when it has been unchanged. */
  readonly #known = new Map<MemberId, { readonly level: number; readonly since: number }>();
  /** Members that reject this one for not supporting the level, and when each last did so. */
  readonly #refusedAt = new Map<MemberId, number>();
  readonly #openedAt: number;

  constructor(context: NodeContext) {
    this.#context = context;
    this.#openedAt = context.environment.clock.now();
  }

  /** Returns the reason for rejecting a peer, or undefined if it supports the level. */
  judge({ featureLevel }: Hello): string | undefined {
    const wanted = this.#context.raft?.configuration.featureLevel ?? 1;
    if (featureLevel >= wanted) return undefined;
    return `${REFUSAL}${tooOld(wanted, featureLevel)}`;
  }

  /** Records the level from an accepted handshake. */
  onHello({ memberId, featureLevel: level }: Hello): void {
    this.#refusedAt.delete(memberId);
    if (this.#known.get(memberId)?.level !== level)
      this.#known.set(memberId, { level, since: this.#context.environment.clock.now() });
  }

  /**
   * Handles a peer's rejection. A single one proves little, because that peer's log may contain a
   * level that was never committed, so this member stops only when a majority rejects it.
   */
  onRefused(peer: MemberId, reason: string): void {
    const { raft, environment, fail } = this.#context;
    if (!reason.startsWith(REFUSAL) || raft === undefined) return;
    const now = environment.clock.now();
    this.#refusedAt.set(peer, now);
    const isRecent = (id: MemberId): boolean => (this.#refusedAt.get(id) ?? Number.NEGATIVE_INFINITY) >= now - REFUSAL_MS;
    if (tally(raft.configuration, isRecent) !== "won") return;
    const details = { what: "feature level", found: "a higher level", supported: String(FEATURE_LEVEL) };
    fail(new EngineError("INCOMPATIBLE", `a majority of members rejected this member: ${reason.slice(REFUSAL.length)}`, details));
  }

  /**
   * Returns whether a peer's data at this level must be dropped. A single peer can never stop this
   * member.
   */
  isTooNew(peer: MemberId, found: number): boolean {
    if (found <= FEATURE_LEVEL) return false;
    const { message: reason } = newerFeatureLevel(`data from member ${peer}`, { found });
    const message = "dropping data with an unsupported feature level";
    if (!this.#refusedAt.has(peer)) this.#context.post({ kind: "log", level: "error", message, fields: { reason } });
    this.#refusedAt.set(peer, this.#context.environment.clock.now());
    return true;
  }

  /** Returns the highest level that all of these members support, assuming 1 for any not heard from. */
  common(members: readonly { readonly id: MemberId }[]): number {
    return Math.min(...members.map(({ id }) => this.#levelOf(id)));
  }

  state(): FeatureLevelState {
    const { raft } = this.#context;
    const cluster = raft?.configuration.featureLevel ?? 1;
    const members = raft === undefined ? [] : processesOf(raft);
    const newest = Math.max(cluster, ...members.map(({ id }) => this.#levelOf(id)));
    return { cluster, newest, heldBackBy: cluster === newest ? [] : namesOf(members, ({ id }) => this.#levelOf(id) < newest) };
  }

  /**
   * Proposes a level on the leader. Returns the reason if it is rejected, or undefined if it is in
   * flight or must wait.
   */
  propose(raft: Raft, level: number): string | undefined {
    const members = processesOf(raft);
    const silent = namesOf(members, ({ id }) => !isActive(raft, id));
    if (silent.length > 0) return `cannot reach ${silent.join(", ")}: start or remove the members that are down`;
    const older = namesOf(members, ({ id }) => this.#levelOf(id) < level);
    if (older.length > 0) return `an older version is still running on ${older.join(", ")}`;
    raft.proposeFeatureLevel(level);
    return undefined;
  }

  #levelOf(id: MemberId): number {
    return id === this.#context.identity.memberId ? FEATURE_LEVEL : (this.#known.get(id)?.level ?? 1);
  }

  isIdle(raft: Raft): boolean {
    return raft.role !== "leader" || raft.configuration.featureLevel >= FEATURE_LEVEL;
  }

  /** Raises the level automatically once all members have supported a higher one for long enough. */
  poll(raft: Raft, now: number): void {
    if (this.isIdle(raft) || now < this.#dueAt(raft)) return;
    this.propose(raft, this.common(processesOf(raft)));
  }

  /** Once the wait is over, heartbeats trigger enough iterations. */
  deadline(raft: Raft, now: number): number {
    const dueAt = this.#dueAt(raft);
    return dueAt > now ? dueAt : Number.POSITIVE_INFINITY;
  }

  /** Returns when the level will be raised automatically, or Infinity while any member lacks a higher one. */
  #dueAt(raft: Raft): number {
    const members = processesOf(raft);
    if (this.common(members) <= raft.configuration.featureLevel) return Number.POSITIVE_INFINITY;
    const since = members.map(({ id }) => this.#known.get(id)?.since ?? this.#openedAt);
    return Math.max(...since) + this.#context.options.finishUpgradeAfterMs;
  }
}

/**
 * Returns the members, excluding those that were added but never started. Those report their level
 * when they join.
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
