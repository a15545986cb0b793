/**
 * Raises the cluster's feature level (core/feature-levels.ts) when an upgrade finishes, and rejects members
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
import { FEATURE_LEVEL, FEATURE_LEVEL_MIN, featureLevelOf } from "../../../core/feature-levels.ts";
import type { MemberId, MemberRecord } from "../../../core/raft/configuration.ts";
import type { Message } from "../../../core/raft/message.ts";
import { tallyVotes } from "../../../core/raft/quorum.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import { incompatibleError } from "../../../errors.ts";
import { featureLevelError } from "../../../storage/storage-errors.ts";
import type { Hello } from "../../../transport/transport.ts";
import type { MemberRejection } from "../../../protocol/member-rejections.ts";
import type { FeatureLevelState } from "../../../protocol/messages.ts";
import type { NodeContext } from "../../context/node-context.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import type { PeerLiveness } from "../liveness/peer-liveness.ts";
import { PEER_REJECTION_VALID_MS } from "../../limits.ts";
import { formatHandshakeRejection } from "../../../transport/handshake-rejection.ts";

/**
 * Explains why a version that supports only level `supported` cannot take part in a cluster at level
 * `required`.
 */
export function describeLevelMismatch(required: number, supported: number): string {
  const { since } = featureLevelOf(required);
  return (
    `the cluster is at feature level ${required}, which requires d-engine ${since} or later; ` +
    `this version supports only level ${supported}`
  );
}

/** Returns the highest feature level among a message's entries. */
export function levelOfEntries(message: Message): number {
  return message.kind === "AppendEntries" ? (message.entries.at(-1)?.featureLevel ?? FEATURE_LEVEL_MIN) : FEATURE_LEVEL_MIN;
}

export class FeatureLevels implements PolledComponent {
  readonly #context: NodeContext;
  readonly #liveness: PeerLiveness;
  /** Each member's last reported level, and since when it has been unchanged. */
  readonly #reportedLevels = new Map<MemberId, { readonly level: number; readonly since: number }>();
  /** Members that reject this one for not supporting the level, and when each last did so. */
  readonly #rejectedAt = new Map<MemberId, number>();
  readonly #openedAt: number;

  constructor(context: NodeContext, liveness: PeerLiveness) {
    this.#context = context;
    this.#liveness = liveness;
    this.#openedAt = context.environment.clock.now();
  }

  /** Returns the reason for rejecting a peer, or undefined if it supports the level. */
  checkHello({ featureLevel }: Hello): string | undefined {
    const { raft } = this.#context;
    const required = raft?.configuration.featureLevel ?? FEATURE_LEVEL_MIN;
    if (featureLevel >= required) return undefined;
    return formatHandshakeRejection("level", describeLevelMismatch(required, featureLevel));
  }

  /** Records the level from an accepted handshake. */
  onHello({ memberId, featureLevel: level }: Hello): void {
    this.#rejectedAt.delete(memberId);
    const { clock } = this.#context.environment;
    if (this.#reportedLevels.get(memberId)?.level !== level) this.#reportedLevels.set(memberId, { level, since: clock.now() });
  }

  /**
   * Handles a rejection for the level. A single one proves little, because that peer's log may contain a
   * level that was never committed, so this member stops only when a majority rejects it.
   */
  onRejected(peer: MemberId, detail: string): void {
    const { raft, environment, fail } = this.#context;
    if (raft === undefined) return;
    const now = environment.clock.now();
    this.#rejectedAt.set(peer, now);
    const isRecent = (id: MemberId): boolean =>
      (this.#rejectedAt.get(id) ?? Number.NEGATIVE_INFINITY) >= now - PEER_REJECTION_VALID_MS;
    if (tallyVotes(raft.configuration, isRecent) !== "won") return;
    const message = `a majority of members rejected this member: ${detail}`;
    fail(incompatibleError(message, "feature level", "a higher level", String(FEATURE_LEVEL)));
  }

  /**
   * Returns whether a peer's data at this level must be dropped. A single peer can never stop this
   * member.
   */
  isTooNew(peer: MemberId, level: number): boolean {
    if (level <= FEATURE_LEVEL) return false;
    const { message: reason } = featureLevelError(`data from member ${peer}`, level);
    const message = "dropping data with an unsupported feature level";
    if (!this.#rejectedAt.has(peer)) this.#context.log("error", message, { reason });
    const { clock } = this.#context.environment;
    this.#rejectedAt.set(peer, clock.now());
    return true;
  }

  /** Returns the highest level that all of these members support, assuming the lowest for any not heard from. */
  commonLevel(members: readonly { readonly id: MemberId }[]): number {
    return Math.min(...members.map(({ id }) => this.#getLevel(id)));
  }

  state(): FeatureLevelState {
    const { raft } = this.#context;
    const cluster = raft?.configuration.featureLevel ?? FEATURE_LEVEL_MIN;
    const members = raft === undefined ? [] : startedMembers(raft);
    const newest = Math.max(cluster, ...members.map(({ id }) => this.#getLevel(id)));
    return {
      cluster,
      newest,
      heldBackBy: cluster === newest ? [] : sortedNames(members, ({ id }) => this.#getLevel(id) < newest),
    };
  }

  /**
   * Proposes a level on the leader. Returns the reason if it is rejected, or undefined if it is in
   * flight or must wait.
   */
  propose(raft: Raft, level: number): MemberRejection | undefined {
    const members = startedMembers(raft);
    const unreachable = sortedNames(members, ({ id }) => !this.#liveness.isActive(raft, id));
    if (unreachable.length > 0)
      return { reason: `cannot reach ${unreachable.join(", ")}: start or remove the members that are down` };
    const outdated = sortedNames(members, ({ id }) => this.#getLevel(id) < level);
    if (outdated.length > 0) return { reason: `an older version is still running on ${outdated.join(", ")}` };
    raft.proposeFeatureLevel(level);
    return undefined;
  }

  #getLevel(id: MemberId): number {
    return id === this.#context.identity.memberId ? FEATURE_LEVEL : (this.#reportedLevels.get(id)?.level ?? FEATURE_LEVEL_MIN);
  }

  isIdle(raft: Raft): boolean {
    return raft.role !== "leader" || raft.configuration.featureLevel >= FEATURE_LEVEL;
  }

  /** Raises the level automatically once all members have supported a higher one for long enough. */
  poll(raft: Raft, now: number): void {
    if (this.isIdle(raft) || now < this.#dueAt(raft)) return;
    this.propose(raft, this.commonLevel(startedMembers(raft)));
  }

  /** Once the wait is over, heartbeats trigger enough iterations. */
  deadline(raft: Raft, now: number): number {
    const dueAt = this.#dueAt(raft);
    return dueAt > now ? dueAt : Number.POSITIVE_INFINITY;
  }

  /** Returns when the level will be raised automatically, or Infinity while any member lacks a higher one. */
  #dueAt(raft: Raft): number {
    const members = startedMembers(raft);
    if (this.commonLevel(members) <= raft.configuration.featureLevel) return Number.POSITIVE_INFINITY;
    const since = members.map(({ id }) => this.#reportedLevels.get(id)?.since ?? this.#openedAt);
    return Math.max(...since) + this.#context.options.finishUpgradeAfterMs;
  }
}

/**
 * Returns the members, excluding those that were added but never started. Those report their level
 * when they join.
 */
function startedMembers({ configuration }: Raft): readonly MemberRecord[] {
  return configuration.members.filter(({ incarnation }) => incarnation !== "");
}

function sortedNames(members: readonly MemberRecord[], predicate: (member: MemberRecord) => boolean): readonly string[] {
  return members
    .filter(predicate)
    .map(({ name }) => name)
    .sort();
}
