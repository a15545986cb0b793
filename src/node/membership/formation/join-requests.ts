/**
 * The protocol by which a new node joins an existing cluster.
 *
 *   1. The node creates an identity without a cluster and contacts the members in its options (joiner.ts).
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
import { assert } from "../../../core/assert.ts";
import { PEER_PROTOCOL } from "../../frames/peer-frames.ts";
import { MEMBERS_MAX } from "../../../core/limits.ts";
import type { Configuration, MemberId, MemberRecord } from "../../../core/raft/configuration.ts";
import type { SnapshotMeta } from "../../../core/raft/message.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import { OWN_PREFIX_ADVICE } from "../../../protocol/ledger-messages.ts";
import { endpointsOverlap, isSameListener } from "../../../host/network/address.ts";
import type { NodeContext } from "../../context/node-context.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import { describeLevelMismatch } from "../changes/feature-levels.ts";
import type { LostDisks } from "./lost-disks.ts";
import type { PeerLiveness } from "../liveness/peer-liveness.ts";
import { uniqueName } from "../identity/identity.ts";
import {
  decodeJoinRequest,
  encodeJoinResponse,
  type JoinResponse,
  type JoinRequest,
  decodeFields,
} from "../../frames/join-frames.ts";
import { isConfigurationSettled } from "../voters.ts";
import type { MembershipPolicy } from "../discovery/membership-policy.ts";
import { spellerOf } from "../../../errors.ts";

/**
 * The leader drops a join request that is not repeated within this time, and reserves a new
 * member's address for as long.
 */
const JOIN_REQUEST_TTL_MS = 10_000;
const NO_LEADER = "no leader: a majority of voters must be up with their disks intact";
const RECOVER_ADVICE = ". If the disks are lost, use `d-engine recover`";
const OTHER_DATABASE =
  "the leader's heartbeats do not appear in this replica's database. " +
  `If that is a copy or branch of another deployment's database, ${OWN_PREFIX_ADVICE}`;

interface JoinRequestsOptions {
  readonly lostDisks: LostDisks;
  readonly liveness: PeerLiveness;
  readonly ledger: MembershipPolicy["ledger"];
  /** Until a synchronous backup has its base, the only member is not open yet, and no other may accept writes. */
  readonly awaitsBackupBase: () => boolean;
  readonly sendSnapshot: (to: MemberId, raft: Raft, now: number) => void;
}

export class JoinRequests implements PolledComponent {
  readonly #context: NodeContext;
  /** Nodes that the leader is to add to the configuration, each with a deadline. */
  readonly #requests = new Map<MemberId, JoinRequest & { readonly deadline: number }>();
  /** Members that have just joined, and lack entries that the log no longer has, each with a deadline. */
  readonly #needSnapshot = new Map<MemberId, number>();
  readonly #lostDisks: LostDisks;
  readonly #liveness: PeerLiveness;
  readonly #ledger: MembershipPolicy["ledger"];
  readonly #awaitsBackupBase: () => boolean;
  readonly #sendSnapshot: JoinRequestsOptions["sendSnapshot"];

  constructor(context: NodeContext, { lostDisks, liveness, ledger, awaitsBackupBase, sendSnapshot }: JoinRequestsOptions) {
    this.#sendSnapshot = sendSnapshot;
    this.#context = context;
    this.#ledger = ledger;
    this.#awaitsBackupBase = awaitsBackupBase;
    this.#liveness = liveness;
    this.#lostDisks = lostDisks;
  }

  /** Returns undefined if the request is malformed. */
  handleRequest(bytes: Uint8Array, isTrusted: boolean): Uint8Array | undefined {
    const request = decodeJoinRequest(bytes);
    if (request === undefined) return undefined;
    // Such a node would become a member that can never connect.
    if (decodeFields(bytes)["protocol"] !== PEER_PROTOCOL)
      return encodeJoinResponse(
        reject(`the cluster uses peer protocol ${PEER_PROTOCOL}; run its version of d-engine on this node`),
      );
    return encodeJoinResponse(this.#decide(this.#withFreeName(request), isTrusted));
  }

  /** Identical replicas may share a host name or a variable. A member with the node's name and address is its predecessor. */
  #withFreeName(request: JoinRequest): JoinRequest {
    const { raft } = this.#context;
    const { record, isDiscovered } = request;
    if (!isDiscovered || raft?.role !== "leader") return request;
    const isTaken = raft.configuration.members.some(
      (member) =>
        member.name === record.name &&
        (!canReplace(record, member) ||
          (this.#isAlive(raft, member.id) && !isSameListener(member.peerAddress, record.peerAddress))),
    );
    return isTaken ? { ...request, record: { ...record, name: uniqueName(record.name, record.id) }, lost: [] } : request;
  }

  #decide(request: JoinRequest, isTrusted: boolean): JoinResponse {
    const { record, clusterId } = request;
    const { raft, identity, phase, environment, storage, wake } = this.#context;
    if (identity.phase === "joining" && !request.isDiscovered) return { kind: "wait", isJoining: true };
    if (raft === undefined || phase !== "open") return { kind: "wait" };
    const { members } = raft.configuration;
    const existing = members.find(({ id, incarnation }) => id === record.id || incarnation === record.incarnation);
    // An operator expects a node that claims this address. Without certificates, there is no way to
    // verify that it is the right one.
    if (!isTrusted && existing === undefined && findUnstartedMember(raft.configuration, record) === undefined)
      return reject("without certificates or a join key, only nodes on the same machine and members added beforehand can join");
    // The address is stale, and the node should try its next one soon.
    if (clusterId !== undefined && clusterId !== identity.clusterId)
      return { kind: "wait", reason: `this address belongs to cluster ${identity.clusterId}, not ${clusterId}` };
    if (raft.configuration.isSealed === true) return { kind: "wait", reason: "the cluster is being sealed" };
    if (existing !== undefined) {
      if (existing.incarnation !== record.incarnation)
        return reject(`${existing.name} has already joined with a different data directory`);
      if (raft.commitIndex < raft.configurationIndex) return { kind: "wait" };
      // The new member's log starts at index 2.
      if (raft.role === "leader" && storage.firstIndex > 2) this.#prepareSnapshot(existing.id);
      return {
        kind: "joined",
        clusterId: identity.clusterId,
        id: existing.id,
        // A member that has just joined knows the others only from its join base, whose index precedes their admission.
        index: Math.max(raft.configurationIndex, identity.joinedIndex ?? 0),
        initialBase: createJoinBase(raft),
      };
    }
    const rejection = this.#validate(raft, request);
    if (rejection !== undefined) return reject(rejection);
    if (raft.role !== "leader") {
      for (const { id, name } of members) if (name === record.name) this.#lostDisks.record(id);
      const leader = members.find(({ id }) => id === raft.leader);
      if (leader !== undefined) return { kind: "redirect", address: leader.peerAddress };
      // Discovery gives its own advice, once it has ruled out a leader elsewhere.
      return { kind: "wait", reason: request.isDiscovered ? NO_LEADER : (this.#lostDisks.advice ?? NO_LEADER + RECOVER_ADVICE) };
    }
    // A leader that cannot reach its store admits the node, which may have the credentials that it lacks.
    if (request.isLedgerStale === true && this.#ledger.isRecording(raft)) return reject(OTHER_DATABASE);
    if (this.#isNameInUse(raft, record)) return { kind: "wait", reason: `member ${record.name} is still responding` };
    if (!listsReplacedDisks(raft.configuration, request))
      return { kind: "lost", lost: incarnationsByName(raft.configuration, record) };
    if (this.#requests.size < MEMBERS_MAX)
      this.#requests.set(record.id, { ...request, deadline: environment.clock.now() + JOIN_REQUEST_TTL_MS });
    wake();
    return { kind: "wait" };
  }

  /**
   * Returns why the node cannot join the existing members, or undefined if it can. The address of a
   * dead member may have been reused, and only the leader knows which members are alive.
   */
  #validate(raft: Raft, { record, replaces, featureLevel, isDiscovered }: JoinRequest): string | undefined {
    const { configuration } = raft;
    const { members, featureLevel: requiredLevel } = configuration;
    if (featureLevel < requiredLevel) return describeLevelMismatch(requiredLevel, featureLevel);
    const unstarted = findUnstartedMember(configuration, record);
    const usesSameAddress = (member: MemberRecord): boolean =>
      (isDiscovered ? isSameListener : endpointsOverlap)(member.peerAddress, record.peerAddress) &&
      this.#isAlive(raft, member.id);
    const conflicting = members.find(
      (member) => member !== unstarted && (member.name === record.name ? !replaces : usesSameAddress(member)),
    );
    const irreplaceable = members.find((member) => member.name === record.name && !isDiscovered && !canReplace(record, member));
    if (irreplaceable !== undefined)
      return `member ${irreplaceable.name} already exists, and only one of the two listens; choose another name`;
    if (conflicting !== undefined) {
      const replace = spellerOf(this.#context.options)("ifWiped", "replace");
      const advice =
        conflicting.name === record.name ? `; if its disk is lost, set ${replace}, and otherwise choose another name` : "";
      return `member ${conflicting.name} already exists at ${conflicting.peerAddress || "no address"}${advice}`;
    }
    return unstarted === undefined && members.length >= MEMBERS_MAX ? `too many members (limit ${MEMBERS_MAX})` : undefined;
  }

  /** A member that has just joined counts as alive even though it is not responding yet, so that its address stays reserved. */
  #isAlive(raft: Raft, member: MemberId): boolean {
    const { clock } = this.#context.environment;
    return this.#liveness.mayBeRunning(raft, member, clock.now());
  }

  /** Returns whether a member of this name is still responding. Replacing it would leave two processes running under one name. */
  #isNameInUse(raft: Raft, record: MemberRecord): boolean {
    return raft.configuration.members.some(({ id, name }) => name === record.name && this.#liveness.isResponding(raft, id));
  }

  #prepareSnapshot(id: MemberId): void {
    const { transport, environment, wake } = this.#context;
    transport?.preconnectSnapshot?.(id);
    this.#needSnapshot.set(id, environment.clock.now() + JOIN_REQUEST_TTL_MS);
    wake();
  }

  /** Raft would first probe the member's log, which takes a heartbeat interval and a round trip. */
  #sendSnapshots(raft: Raft, now: number): void {
    for (const [id, deadline] of this.#needSnapshot) {
      const isEmpty = raft.role === "leader" && raft.progress().some((member) => member.id === id && member.matchIndex === 0);
      // The member accepts a connection only once it has its log, so it is then ready for the snapshot.
      const isConnected = this.#liveness.isConnected(id);
      if (isEmpty && isConnected) this.#sendSnapshot(id, raft, now);
      if (!isEmpty || isConnected || now > deadline) this.#needSnapshot.delete(id);
    }
  }

  isIdle(): boolean {
    return this.#requests.size === 0 && this.#needSnapshot.size === 0;
  }

  poll(raft: Raft, now: number): void {
    this.#sendSnapshots(raft, now);
    for (const [id, request] of this.#requests) {
      const { record, deadline } = request;
      const { members } = raft.configuration;
      const isMember = members.some((member) => member.id === id || member.incarnation === record.incarnation);
      const isDone = raft.role !== "leader" || now > deadline || isMember;
      // Another node may have taken the name or address since the request was validated.
      const hasConflict =
        this.#validate(raft, request) !== undefined ||
        this.#isNameInUse(raft, record) ||
        !listsReplacedDisks(raft.configuration, request);
      if (isDone || hasConflict) this.#requests.delete(id);
      else if (raft.ready && isConfigurationSettled(raft) && !this.#awaitsBackupBase()) this.#addLearner(raft, record, now);
    }
  }

  #addLearner(raft: Raft, record: MemberRecord, now: number): void {
    const { incoming, learners, members } = raft.configuration;
    assert(raft.role === "leader", "only the leader admits a node");
    assert(
      members.every(({ incarnation }) => incarnation !== record.incarnation),
      "a data directory joins a cluster once",
    );
    // A lost learner of the same name is replaced now. A voter stays until the new member can take over.
    const lostLearner = members.find((member) => member.name === record.name && learners.includes(member.id));
    const unstarted = findUnstartedMember(raft.configuration, record);
    const joined = unstarted === undefined ? replacing(lostLearner, record) : starting(unstarted, record);
    const isRetained = (other: MemberId): boolean => other !== lostLearner?.id && other !== joined.id;
    this.#liveness.onAdded(joined.id, now + JOIN_REQUEST_TTL_MS);
    raft.proposeConfiguration({
      voters: incoming,
      learners: [...learners.filter(isRetained), joined.id],
      members: [...members.filter((member) => isRetained(member.id)), joined],
    });
  }
}

/** A node that replaces a learner may be promoted only if that one could be. One that was leaving passes on no such limit. */
function replacing(lostLearner: MemberRecord | undefined, record: MemberRecord): MemberRecord {
  if (lostLearner?.isStopped === true) return { ...record, promotable: true, isStopped: true };
  const inherits = lostLearner !== undefined && lostLearner.isLeaving !== true;
  return inherits ? { ...record, promotable: lostLearner.promotable } : record;
}

/** A node that an operator has added beforehand takes that member's ID and address. */
function starting(unstarted: MemberRecord, { name, incarnation, promotable }: MemberRecord): MemberRecord {
  return { ...unstarted, name, incarnation, promotable: unstarted.promotable && promotable };
}

/** A replacement inherits the member's role, which must not give a vote to a node that only dials, or deny one to another. */
function canReplace(joining: MemberRecord, member: MemberRecord): boolean {
  return (joining.peerAddress === "") === (member.peerAddress === "");
}

/** Returns the incarnations of the members that share a node's name. */
function incarnationsByName({ members }: Configuration, { name }: MemberRecord): readonly string[] {
  return members.flatMap((member) => (member.name === name ? [member.incarnation] : []));
}

/** Returns whether the node listed exactly the disks that it would replace. */
function listsReplacedDisks(configuration: Configuration, { record, lost }: JoinRequest): boolean {
  const disks = incarnationsByName(configuration, record);
  return disks.length === lost.length && disks.every((disk) => lost.includes(disk));
}

/** Returns the member that was added for this address and has not been claimed by a process. */
function findUnstartedMember({ members }: Configuration, { peerAddress }: MemberRecord): MemberRecord | undefined {
  return members.find((member) => member.incarnation === "" && endpointsOverlap(member.peerAddress, peerAddress));
}

function reject(reason: string): JoinResponse {
  return { kind: "rejected", reason };
}

/**
 * Returns the base of the new log. It precedes the first entry, so the leader sends everything. Its
 * configuration determines which peers the node accepts until its log has one. It has no voters,
 * because only the log determines who votes.
 */
function createJoinBase({ configuration }: Raft): SnapshotMeta {
  // Client addresses could make the response too large.
  const members = configuration.members.map((member) => ({ ...member, clientAddresses: [] }));
  const learners = members.map(({ id }) => id);
  const { tiebreaker: _, outgoingTiebreaker: __, ...rest } = configuration;
  const base = { ...rest, incoming: [], outgoing: [], learners, learnersNext: [], members };
  return { lastIncludedIndex: 1, lastIncludedTerm: 1, clockMs: 0, configuration: base };
}
