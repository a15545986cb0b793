/**
 * Membership changes (Raft 6, thesis 4) as pure functions from one configuration to the next, and
 * the history of the configurations in a log.
 *
 * Every change of voters goes through a joint configuration, whereas learners and member records
 * change in one step. commit.ts and raft.ts decide who proposes a change and when the joint
 * configuration ends.
 */
import { assert } from "../assert.ts";
import type { Configuration, MemberId, MemberRecord } from "./configuration.ts";
import { decodeConfiguration, isFeatureLevel, isMemberId, isMemberRecord, isWellFormed } from "./configuration-codec.ts";
import { MEMBERS_MAX } from "../limits.ts";
import { entryPayload, type Entry } from "./entry.ts";

/** The desired membership. Every ID in `voters` and `learners` has one record in `members`. */
export interface ConfigurationChange {
  readonly voters: readonly MemberId[];
  readonly learners: readonly MemberId[];
  readonly members: readonly MemberRecord[];
  /** Gives an unchanged pair of voters a new tiebreaker. */
  readonly renewsTiebreaker?: boolean;
}

/** Returns whether a quorum needs majorities of both C_old and C_new. */
export function isJoint(configuration: Configuration): boolean {
  return configuration.outgoing.length > 0;
}

/**
 * Returns whether the voters would be no majority if the stopped members still voted. The leader then changes only the
 * configuration, so that giving up a vote never lets a minority acknowledge a write.
 */
export function lacksVoters({ incoming, members }: Configuration): boolean {
  // This runs for every proposal.
  if (members.length < 2 * incoming.length) return false;
  return members.filter(({ isStopped }) => isStopped === true).length >= incoming.length;
}

/**
 * Returns the configuration to append for a change, or a message explaining why it is rejected. The
 * result is joint if the voters differ, and final otherwise. A member's recorded incarnation never
 * changes, except that a learner recorded without one may be assigned one once. A new pair of voters
 * gets `tiebreaker`.
 */
export function changeConfiguration(
  current: Configuration,
  change: ConfigurationChange,
  tiebreaker?: string,
): Configuration | string {
  if (isJoint(current)) return "a membership change is already in progress";
  if (change.voters.length === 0) return "a cluster needs at least one voter";
  const ids = [...change.voters, ...change.learners];
  if (ids.length > MEMBERS_MAX) return `a cluster cannot have more than ${MEMBERS_MAX} members`;
  if (!ids.every(isMemberId)) return "member IDs must be 16 lowercase hex digits";
  if (new Set(ids).size !== ids.length) return "duplicate member ID";
  const recordsById = new Map<MemberId, MemberRecord>();
  for (const member of change.members) {
    const { id } = member;
    if (!isMemberRecord(member)) return `the record of member ${String(id)} is too long or malformed`;
    if (recordsById.has(member.id)) return `duplicate record for member ${member.id}`;
    // A stopped member that has its vote back, or is no longer to get it, is like any other.
    const { isStopped: _, ...unmarked } = member;
    recordsById.set(id, member.promotable && !change.voters.includes(id) ? member : unmarked);
  }
  if (recordsById.size !== ids.length || !ids.every((id) => recordsById.has(id))) return "each member needs exactly one record";
  for (const member of current.members) {
    const next = recordsById.get(member.id);
    const isClaimed = member.incarnation === "" && current.learners.includes(member.id);
    if (next !== undefined && next.incarnation !== member.incarnation && !isClaimed)
      return `member ${member.id} is registered with a different incarnation`;
  }
  // Two processes that both claim to be this member could each cast its vote.
  const unstarted = change.voters.find((id) => recordsById.get(id)?.incarnation === "");
  if (unstarted !== undefined) return `member ${unstarted} has not started yet`;

  const incoming = [...change.voters].sort();
  const sameVoters = incoming.length === current.incoming.length && incoming.every((id, i) => id === current.incoming[i]);
  // A new tiebreaker changes the quorums just as a new voter does.
  const outgoing = sameVoters && change.renewsTiebreaker !== true ? [] : current.incoming;
  // A voter that is being demoted remains a voter as long as C_old counts.
  const learnersNext = change.learners.filter((id) => outgoing.includes(id)).sort();
  const learners = change.learners.filter((id) => !outgoing.includes(id)).sort();
  for (const member of current.members) {
    if (outgoing.includes(member.id) && !recordsById.has(member.id)) recordsById.set(member.id, member);
  }
  if (recordsById.size > MEMBERS_MAX) return `a cluster cannot have more than ${MEMBERS_MAX} members`;
  const members = [...recordsById.values()].sort((a, b) => (a.id < b.id ? -1 : 1));
  const base = outgoing.length === 0 ? current : withTiebreakers(current, incoming.length === 2 ? tiebreaker : undefined);
  const next: Configuration = { ...base, incoming, outgoing, learners, learnersNext, members };
  assert(isWellFormed(next), "a membership change must produce a well-formed configuration");
  return next;
}

/** Makes the current tiebreaker the outgoing one. */
function withTiebreakers(
  { tiebreaker: outgoingTiebreaker, ...rest }: Configuration,
  tiebreaker: string | undefined,
): Configuration {
  return {
    ...rest,
    ...(tiebreaker === undefined ? {} : { tiebreaker }),
    ...(outgoingTiebreaker === undefined ? {} : { outgoingTiebreaker }),
  };
}

/** A request to remove or replace a member, or to change its role or address. */
export type MemberChange =
  | { readonly what: "remove" | "promote" | "demote"; readonly id: MemberId }
  /** Adds a learner for the process that will join from `peerAddress`. */
  | { readonly what: "add"; readonly id: MemberId; readonly peerAddress: string; readonly promotable: boolean }
  /**
   * Makes the member a learner that is never promoted, so that it can stop. The last voter seals the
   * cluster instead if `seals` is set.
   */
  | { readonly what: "leave"; readonly id: MemberId; readonly seals: boolean }
  /** Replaces a diverged member's data with the leader's. The configuration does not change. */
  | { readonly what: "repair"; readonly id: MemberId }
  /** Changes the member's peer address to `peerAddress`. */
  | { readonly what: "update"; readonly id: MemberId; readonly peerAddress: string }
  /** Replaces member `id` with the learner `by`, removing `id` in the same step. */
  | { readonly what: "replace"; readonly id: MemberId; readonly by: MemberId };

/** A request for the leader to change the membership or raise the feature level. */
export type ClusterChange = MemberChange | { readonly what: "finishUpgrade"; readonly featureLevel: number };

/** A member's new addresses. Omitted fields are left unchanged. */
export interface AddressChange {
  readonly peerAddress?: string;
  readonly clientAddresses?: readonly string[];
}

/**
 * Returns the configuration with one member's addresses updated, or a message explaining why the
 * change is rejected. Because no quorum changes, this is safe regardless of who requests it and how
 * stale their view is.
 */
export function changeAddresses(current: Configuration, id: MemberId, change: AddressChange): Configuration | string {
  if (isJoint(current)) return "a membership change is already in progress";
  const member = current.members.find((record) => record.id === id);
  if (member === undefined) return `member ${id} not found`;
  const next = { ...member, ...change };
  if (!isMemberRecord(next)) return `the record of member ${id} is too long or malformed`;
  return { ...current, members: current.members.map((record) => (record.id === id ? next : record)) };
}

/**
 * Returns the configuration with a higher feature level, or a message explaining why the change is
 * rejected. The caller must have verified that all members support the level.
 */
export function raiseFeatureLevel(current: Configuration, featureLevel: number): Configuration | string {
  if (isJoint(current)) return "a membership change is already in progress";
  if (!isFeatureLevel(featureLevel) || featureLevel <= current.featureLevel)
    return `cannot raise the feature level from ${current.featureLevel} to ${featureLevel}`;
  return { ...current, featureLevel };
}

/** Returns the sealed configuration, in which the only voter has no learners, or a message explaining why there is none. */
export function sealConfiguration(current: Configuration): Configuration | string {
  if (isJoint(current) || current.incoming.length !== 1) return "only a cluster with a single voter can be sealed";
  const members = current.members.filter(({ id }) => id === current.incoming[0]);
  return { ...current, learners: [], members, isSealed: true };
}

/** Returns the configuration with or without the need for a cluster lease, or a message explaining why there is none. */
export function requireClusterLease(current: Configuration, isNeeded: boolean): Configuration | string {
  if (isJoint(current)) return "a membership change is already in progress";
  const { needsClusterLease: _, ...rest } = current;
  return isNeeded ? { ...rest, needsClusterLease: true } : rest;
}

/** Returns C_new of a joint configuration. */
export function leaveJoint(configuration: Configuration): Configuration {
  const { outgoingTiebreaker: _, ...joint } = configuration;
  assert(isJoint(joint), "leaveJoint() requires a joint configuration");
  const learners = [...joint.learners, ...joint.learnersNext].sort();
  const members = joint.members.filter((member) => joint.incoming.includes(member.id) || learners.includes(member.id));
  return { ...joint, outgoing: [], learners, learnersNext: [], members };
}

interface IndexedConfiguration {
  readonly index: number;
  readonly configuration: Configuration;
}

/**
 * The configurations in a log: the base's, followed by one per configuration entry after the base.
 * The last one is in effect.
 */
export class ConfigurationHistory {
  /**
   * Ascending by index and never empty. Holds at most one item per configuration entry in the log,
   * plus one for the base.
   */
  #items: IndexedConfiguration[];
  /**
   * The configuration in effect. A field rather than a getter because each iteration reads it about
   * thirty times. Only this class may set it.
   */
  latest: Configuration;

  constructor(base: IndexedConfiguration) {
    this.#items = [base];
    this.latest = base.configuration;
  }

  /** The index of the configuration in effect. */
  get latestIndex(): number {
    return (this.#items[this.#items.length - 1] as IndexedConfiguration).index;
  }

  /** The index of the configuration before the one in effect, or else of the base. */
  get previousIndex(): number {
    return this.#items.at(-2)?.index ?? this.latestIndex;
  }

  /** The configuration before the one in effect, or undefined if it has been discarded. */
  get previous(): Configuration | undefined {
    return this.#items[this.#items.length - 2]?.configuration;
  }

  append(index: number, configuration: Configuration): void {
    assert(index > this.latestIndex, "configurations must be appended in index order");
    this.#items.push({ index, configuration });
    this.latest = configuration;
  }

  /**
   * Rolls back the configurations at and after `from`. A server always uses the latest
   * configuration in its log (Raft 6).
   */
  truncate(from: number): void {
    while (this.#items.length > 1 && this.latestIndex >= from) this.#items.pop();
    this.latest = this.at(from);
    assert(this.latestIndex < from, "the base configuration must not be truncated");
  }

  /** Returns the configuration in effect at an index, or the oldest known one if the index precedes it. */
  at(index: number): Configuration {
    for (let i = this.#items.length - 1; i > 0; i--) {
      const item = this.#items[i] as IndexedConfiguration;
      if (item.index <= index) return item.configuration;
    }
    return (this.#items[0] as IndexedConfiguration).configuration;
  }

  /** Discards the configurations that no index at or after `through` needs. */
  discard(through: number): void {
    let first = 0;
    while (first + 1 < this.#items.length && (this.#items[first + 1] as IndexedConfiguration).index <= through) first++;
    if (first > 0) this.#items = this.#items.slice(first);
  }

  reset(base: IndexedConfiguration): void {
    this.#items = [base];
    this.latest = base.configuration;
  }
}

/**
 * Returns the configuration that an entry carries, or undefined if the payload is not a
 * configuration.
 */
export function configurationOf(entry: Entry): Configuration | undefined {
  return decodeConfiguration(entryPayload(entry));
}
