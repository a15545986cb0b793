/**
 * One member's Raft: the paper's algorithm as a deterministic function of its input, with no clock,
 * disk, network or randomness of its own.
 *
 * README.md in this directory shows the loop that drives this class. One iteration is:
 *
 *   advance(now, wallNow)                              first, with the current time
 *   step(message)..., propose(...), requestRead(...)   the input since the last iteration
 *   takeReady()                                        the work to do, in the order of ready.ts
 *
 * This file only dispatches. Each rule is in the file named after its section of the paper.
 */
import { assert } from "../assert.ts";
import { hasRegainedPromises, limitPromises, type PromiseBound } from "./amnesia.ts";
import { checkQuorum, checkQuorumAt } from "./check-quorum.ts";
import {
  campaign,
  isSticky,
  onElectionTimeout,
  onLeaderContact,
  onOwnVotePersisted,
  onRequestVote,
  onRequestVoteReply,
  onTimeoutNow,
} from "./election.ts";
import type { BackedUpRange } from "./cluster-lease.ts";
import { extendClusterLease, limitClusterLease, onBackedUp, setBackedUpIndex, waiveClusterLease } from "./cluster-lease.ts";
import { advanceCommit, appendConfiguration } from "./commit.ts";
import type { Configuration, MemberId, Win } from "./configuration.ts";
import type { Entry } from "./entry.ts";
import { onAppendEntries, onHeartbeat, appendReply } from "./follower.ts";
import { confirmedAt, leaseUntil, detectSuspension } from "./leader-lease.ts";
import type { ClockMark } from "./lease-clock.ts";
import {
  changeAddresses,
  changeConfiguration,
  lacksVoters,
  raiseFeatureLevel,
  requireClusterLease,
  sealConfiguration,
  type AddressChange,
  type ConfigurationChange,
} from "./membership.ts";
import type { Message, SnapshotMeta } from "./message.ts";
import { TERM_MAX } from "../limits.ts";
import type { RaftOptions } from "./options.ts";
import type { MemberProgress } from "./progress.ts";
import { isSoleVoter, isVoter, type Voters } from "./quorum.ts";
import {
  broadcastHeartbeat,
  expireReads,
  flushReads,
  heartbeatDeadline,
  onReadIndex,
  onReadIndexReply,
  readDeadline,
  requestRead,
} from "./read-index.ts";
import type { PersistedTo, Ready, Role, Vote } from "./ready.ts";
import {
  flushReplication,
  onAppendEntriesReply,
  onHeartbeatReply,
  onConnected,
  onLogRead,
  onSnapshotSent,
  onUnreachable,
  isRecentlyActive,
  retryReplication,
  sendDeadline,
  retryDeadline,
} from "./replication.ts";
import { appendAsLeader, appendOutageEnd, becomeFollower } from "./roles.ts";
import { onLeaderDown, shortenElectionTimer, resetElectionTimer } from "./election-timer.ts";
import { beginSnapshotInstall, isSnapshotNeeded, onInstallSnapshot, onSnapshotInstalled } from "./snapshot.ts";
import { RaftState } from "./state.ts";
import { canClaim, isFromRival, neededTiebreak, nextTiebreaker, onTiebreak, pruneTiebreaks, type Tiebreak } from "./tiebreak.ts";
import { winsOf } from "./tiebreak-state.ts";
import { expireTransfer, transferLeadership } from "./transfer.ts";
import { onDurableIndex, commitOnFollower, needsDurableIndex } from "./follower-commit.ts";

/**
 * How many bytes of applied entries stay in memory even if no peer needs them, so that a new leader
 * can send recent entries without reading the disk. With a higher limit, entries would be promoted out of
 * V8's young generation, which makes them more expensive to collect.
 */
const MATCHED_ENTRIES_BYTES_MAX = 512 << 10;

export class Raft {
  readonly #state: RaftState;

  constructor(options: RaftOptions) {
    this.#state = new RaftState(options);
    resetElectionTimer(this.#state);
    // A sole voter campaigns immediately: it has made no promise to any peer and needs no other
    // vote.
    if (isSoleVoter(this.#state.configuration, options.id)) campaign(this.#state, false);
  }

  get id(): MemberId {
    return this.#state.id;
  }

  get role(): Role {
    return this.#state.role;
  }

  get term(): number {
    return this.#state.term;
  }

  /** The candidate that this member voted for in the current term, or undefined. */
  get votedFor(): MemberId | undefined {
    return this.#state.votedFor;
  }

  get leader(): MemberId | undefined {
    return this.#state.leader;
  }

  /**
   * Whether this member is the leader or has applied everything that was committed when it found
   * its leader. A member that was offline for a long time may be far behind.
   */
  get hasCaughtUp(): boolean {
    const { role, catchUp, appliedIndex } = this.#state;
    return role === "leader" || (catchUp !== undefined && !catchUp.isLate && appliedIndex >= catchUp.index);
  }

  get commitIndex(): number {
    return this.#state.commitIndex;
  }

  /**
   * The index that a read under the leader lease must reflect. It is ahead of `commitIndex` while a follower may have
   * committed more by itself.
   */
  get readIndex(): number {
    return this.#state.readIndex;
  }

  get lastIndex(): number {
    return this.#state.log.lastIndex;
  }

  /** The highest index that this member has, or knows its leader to have committed. */
  get knownIndex(): number {
    const { role, log, leaderCommitIndex } = this.#state;
    return role === "follower" && leaderCommitIndex > log.lastIndex ? leaderCommitIndex : log.lastIndex;
  }

  get firstIndex(): number {
    return this.#state.log.firstIndex;
  }

  /** The index through which the current log is persisted on this member's disk. */
  get persistedIndex(): number {
    return this.#state.log.persistedIndex;
  }

  /** The configuration in effect: the latest in the log, committed or not. */
  get configuration(): Configuration {
    return this.#state.configurations.latest;
  }

  get configurationIndex(): number {
    return this.#state.configurations.latestIndex;
  }

  /** Committed even if `commitIndex` is lower, as after a restart, because a leader makes one change at a time. */
  get previousConfigurationIndex(): number {
    return this.#state.configurations.previousIndex;
  }

  /** The voters that this member counts quorums from. They differ from the configuration's after a tiebreak. */
  get voters(): Voters {
    return this.#state.voters;
  }

  /** The snapshot offered by the leader, or undefined if none is ahead of this member. */
  get pendingSnapshot(): SnapshotMeta | undefined {
    const { pendingSnapshot } = this.#state;
    return pendingSnapshot !== undefined && isSnapshotNeeded(this.#state, pendingSnapshot.lastIncludedIndex)
      ? pendingSnapshot
      : undefined;
  }

  /**
   * Whether the state machine has diverged and must be replaced by a snapshot from the leader, even
   * though the log does not need one. Installing the next snapshot clears it. Until then the caller
   * must apply nothing.
   */
  get needsSnapshot(): boolean {
    return this.#state.needsSnapshot;
  }

  set needsSnapshot(value: boolean) {
    this.#state.needsSnapshot = value;
  }

  /** Whether this member is the leader and has committed an entry in its term, so that it may serve reads. */
  get ready(): boolean {
    return this.#state.ready;
  }

  /**
   * Whether this member is a ready leader and the only member, in which case it cannot be deposed
   * however long it stalls.
   */
  get isSoleMember(): boolean {
    const { ready, progress, configuration, id } = this.#state;
    return ready && progress.size === 0 && isSoleVoter(configuration, id) && configuration.needsClusterLease !== true;
  }

  /** Total size of the entries that are not yet both committed and persisted locally. */
  get unsettledBytes(): number {
    return this.#state.log.unsettledBytes;
  }

  get entriesInMemoryBytes(): number {
    return this.#state.log.memoryBytes;
  }

  isVoter(): boolean {
    return isVoter(this.#state.configuration, this.#state.id);
  }

  /**
   * Starts an iteration. All other calls in the iteration use this time.
   *
   * The caller must read the clock after collecting the iteration's input. Otherwise a request
   * could arrive after `now` was read and be evaluated at a time before its arrival.
   */
  advance(now: number, wallNow: number): void {
    const state = this.#state;
    if (now > state.now) state.now = now;
    state.wallNow = wallNow;
    detectSuspension(state, wallNow);
    if (state.tiebreaks.winners.size > 0) pruneTiebreaks(state);
    if (state.role === "leader") {
      expireTransfer(state);
      checkQuorum(state);
    }
    if (state.role === "leader") {
      // Only a sole voter still leads after such a pause of its process.
      const wasPaused = state.now >= state.heartbeatDue + state.timing.electionTimeoutMs;
      if (wasPaused && this.proposalRejection() === undefined) appendOutageEnd(state);
      if (state.now >= heartbeatDeadline(state)) broadcastHeartbeat(state);
      if (state.now >= state.retryDue) {
        state.retryDue = state.now + state.timing.heartbeatMs;
        retryReplication(state);
      }
      if (state.now >= sendDeadline(state)) state.flushNeeded = true;
    } else if (state.now >= state.election.deadline) {
      onElectionTimeout(state);
    }
    expireReads(state);
  }

  /** Returns the deadline for the next call to advance(), on the same clock. */
  nextDeadline(): number {
    const state = this.#state;
    const readsDeadline = readDeadline(state);
    if (state.role !== "leader") return Math.min(readsDeadline, state.election.deadline);
    const transferDeadline = state.transfer?.deadline ?? Number.POSITIVE_INFINITY;
    return Math.min(
      readsDeadline,
      transferDeadline,
      heartbeatDeadline(state),
      retryDeadline(state),
      sendDeadline(state),
      checkQuorumAt(state),
    );
  }

  /** Processes a message from a peer. Any content is safe: invalid messages are ignored. */
  step(message: Message): void {
    const state = this.#state;
    const { from, to, term } = message;
    if (to !== state.id || from === state.id || !Number.isSafeInteger(term) || term < 0 || term > TERM_MAX) return;
    if (state.hasUnknownPromises || isFromRival(state, message)) return;
    if (term > state.term && !this.#adoptTerm(message)) return;
    if (term < state.term && !this.#onStaleMessage(message)) return;
    switch (message.kind) {
      case "RequestVote":
        return onRequestVote(state, message);
      case "RequestVoteReply":
        return onRequestVoteReply(state, message);
      case "AppendEntriesReply":
        return onAppendEntriesReply(state, message);
      case "HeartbeatReply":
        return onHeartbeatReply(state, message);
      case "ReadIndex":
        return onReadIndex(state, message);
      case "ReadIndexReply":
        return onReadIndexReply(state, message);
      case "AppendEntries":
      case "Heartbeat":
      case "DurableIndex":
      case "InstallSnapshot":
      case "TimeoutNow":
        return this.#onLeaderMessage(message);
    }
  }

  /**
   * Adopts a later term and reverts to follower (Raft 5.1). Returns false if the message must not
   * be processed further.
   */
  #adoptTerm(message: Message): boolean {
    const state = this.#state;
    if (message.kind === "RequestVote") {
      // A pre-vote changes no state, and a member that has recently heard from a leader does not
      // adopt a candidate's term (Raft 6).
      if (message.preVote) return true;
      if (isSticky(state) && !message.transfer) return false;
    } else if (message.kind === "RequestVoteReply" && message.preVote && message.granted) {
      return true; // The reply carries the pre-vote's term, which has not started yet.
    }
    becomeFollower(state, message.term, undefined);
    return true;
  }

  /**
   * Handles a message from an earlier term. Returns true if it should still be processed: a read
   * index may be requested in any term, and a candidate gets a rejection. A stale leader is
   * informed of the current term.
   */
  #onStaleMessage(message: Message): boolean {
    const { id: from, term } = this.#state;
    const { from: to } = message;
    switch (message.kind) {
      case "RequestVote":
      case "ReadIndex":
        return true;
      case "AppendEntries":
        this.#state.send(appendReply(this.#state, to, false, message.prevLogIndex));
        return false;
      case "Heartbeat":
      case "InstallSnapshot":
        // The sender may have restarted since, and lead the current term with the same round numbers.
        this.#state.send({ kind: "HeartbeatReply", from, to, term, round: 0 });
        return false;
      default:
        return false;
    }
  }

  /** Handles a current-term message whose sender claims to be the leader. */
  #onLeaderMessage(message: Message): void {
    const state = this.#state;
    // A term has at most one leader (Raft 5.2), so if this member knows a different one, the sender
    // was not elected.
    if (state.role === "leader" || (state.leader !== undefined && state.leader !== message.from)) return;
    onLeaderContact(state, message.from);
    if (message.kind === "Heartbeat") onHeartbeat(state, message);
    else if (message.kind === "DurableIndex") onDurableIndex(state, message);
    else if (message.kind === "TimeoutNow") onTimeoutNow(state);
    else if (message.kind === "InstallSnapshot") onInstallSnapshot(state, message);
    else if (message.kind === "AppendEntries" && !state.installingSnapshot) onAppendEntries(state, message);
  }

  /** Lets a member that `mayHaveForgotten` take part. Safety requires that it has promised nothing beyond the bound. */
  limitPromises(bound: PromiseBound): void {
    limitPromises(this.#state, bound);
  }

  /** Whether its disk has caught up with that bound, so that a restart needs none. */
  get hasRegainedPromises(): boolean {
    return hasRegainedPromises(this.#state);
  }

  /** A committed index at which a leader has another entry, or 0. The state is then not the cluster's, and must not be served. */
  get contradictedIndex(): number {
    return this.#state.contradictedIndex;
  }

  /** The wall-clock time that was passed to the last advance(). */
  get wallNow(): number {
    return this.#state.wallNow;
  }

  /**
   * Appends an entry on the leader. Returns undefined if the proposal is rejected: see
   * proposalRejection().
   *
   * `record` must reserve ENTRY_HEADER_BYTES before its payload for the header. The log takes
   * ownership of the record, and the caller must not modify it afterward. Unless `isObserved`, followers that
   * do not wait for the entry learn of its commit only from the next append or heartbeat.
   */
  propose(record: Uint8Array, kind: "command" | "empty", isObserved = true): Entry | undefined {
    if (this.proposalRejection() !== undefined) return undefined;
    return appendAsLeader(this.#state, record, kind, undefined, isObserved);
  }

  /**
   * Records that a peer is waiting for this index to commit, so that the leader notifies it as soon
   * as it does. No effect in other roles.
   */
  awaitCommit(peer: MemberId, index: number): void {
    this.#state.awaitCommit(peer, index);
  }

  /** Makes later reads wait for an entry that this leader has proposed. */
  coverInReads({ index }: Entry): void {
    this.#state.minReadIndex = Math.max(this.#state.minReadIndex, index);
  }

  /**
   * Records that a peer has sent this leader something other than a Raft message in the current
   * term. This counts as contact because, on a slow link, the peer's Raft replies may be queued behind such
   * traffic for longer than an election timeout.
   */
  onPeerActive(peer: MemberId): void {
    const progress = this.#state.progress.get(peer);
    if (progress !== undefined) progress.heardAt = this.#state.now;
  }

  /**
   * Returns why a proposal would be rejected now, or undefined if it would be accepted. The last
   * accepted entry may exceed the byte limit, since a very large entry could otherwise never be
   * proposed.
   */
  proposalRejection(): "notLeader" | "sealed" | "transferring" | "lacksVoters" | "overloaded" | undefined {
    const state = this.#state;
    if (state.role !== "leader") return "notLeader";
    if (state.configuration.isSealed === true) return "sealed";
    if (state.transfer !== undefined) return "transferring";
    if (lacksVoters(state.configuration)) return "lacksVoters";
    return state.log.unsettledBytes >= state.limits.maxUncommittedBytes ? "overloaded" : undefined;
  }

  /**
   * Proposes a membership change. Returns undefined if it was appended, or a message explaining why
   * it was rejected.
   *
   * Only a leader that has committed an entry in its term can do this, and only one change at a
   * time. A change of voters goes through a joint configuration, which ends automatically. The
   * caller decides whether a learner has caught up enough to be promoted.
   */
  proposeConfiguration(change: ConfigurationChange): string | undefined {
    const state = this.#state;
    return (
      this.#configurationRejection() ??
      this.#appendChange(changeConfiguration(state.configuration, change, nextTiebreaker(state)))
    );
  }

  /** Proposes new addresses for one member, under the same conditions. Voters and learners are unchanged. */
  proposeAddresses(id: MemberId, change: AddressChange): string | undefined {
    return this.#configurationRejection() ?? this.#appendChange(changeAddresses(this.#state.configuration, id, change));
  }

  /**
   * Proposes a higher feature level, under the same conditions. The entry itself already has the
   * new level. The caller must have verified that all members support it.
   */
  proposeFeatureLevel(featureLevel: number): string | undefined {
    return this.#configurationRejection() ?? this.#appendChange(raiseFeatureLevel(this.#state.configuration, featureLevel));
  }

  /** Proposes the end of the cluster, under the same conditions. No proposal is accepted afterward, in any term. */
  proposeSeal(): string | undefined {
    return this.#configurationRejection() ?? this.#appendChange(sealConfiguration(this.#state.configuration));
  }

  /** Proposes that leaders need the cluster lease, or no longer do, under the same conditions. */
  proposeClusterLease(isNeeded: boolean): string | undefined {
    return this.#configurationRejection() ?? this.#appendChange(requireClusterLease(this.#state.configuration, isNeeded));
  }

  /** Reports a renewal of the cluster lease that started at `startedAt`, on the monotonic clock. */
  extendClusterLease(startedAt: number, durationMs: number): void {
    extendClusterLease(this.#state, startedAt, durationMs);
  }

  /** Reports that the store no longer promises the cluster lease, so that the leader of `term` can do without it. */
  waiveClusterLease(term: number): void {
    waiveClusterLease(this.#state, term);
  }

  limitClusterLease(durationMs: number): void {
    limitClusterLease(this.#state, durationMs);
  }

  /** On a leader that commits only what the backup has, the last index that it has. Otherwise undefined. */
  get backedUpIndex(): number | undefined {
    return this.role === "leader" ? this.#state.lease.backedUpIndex : undefined;
  }

  set backedUpIndex(index: number | undefined) {
    setBackedUpIndex(this.#state, index);
  }

  /** On a leader, the index of its first own entry. */
  get termStartIndex(): number {
    return this.#state.termStartIndex;
  }

  onBackedUp(range: BackedUpRange): void {
    onBackedUp(this.#state, range);
  }

  /** Whether the configuration needs the cluster lease, and this member does not have it. */
  get lacksClusterLease(): boolean {
    return this.#state.now >= this.#state.servesUntil;
  }

  /** Sets the ID of the store in which the caller can claim tiebreakers, as 16 hex digits. New pairs then get one. */
  setTiebreakStore(storeId: string | undefined): void {
    this.#state.tiebreaks.storeId = storeId;
  }

  get tiebreakStore(): string | undefined {
    return this.#state.tiebreaks.storeId;
  }

  /** The tiebreaker of the incoming voters, if it is in this member's store and not known to be taken. */
  get openTiebreaker(): string | undefined {
    const state = this.#state;
    const { tiebreaker } = state.configuration;
    return canClaim(state, tiebreaker) && !state.tiebreaks.winners.has(tiebreaker) ? tiebreaker : undefined;
  }

  /** Returns the next claim that turns the live voters into a quorum. Safety does not depend on `isAlive`. */
  neededTiebreak(isAlive: (id: MemberId) => boolean): Tiebreak | undefined {
    return neededTiebreak(this.#state, isAlive);
  }

  /** Reports the winner that the store has recorded. Safety requires that it never records another for that tiebreaker. */
  onTiebreak(tiebreak: Tiebreak, revision: number): void {
    onTiebreak(this.#state, tiebreak, revision);
  }

  /** The tiebreaks that this member's log relies on. */
  get wins(): readonly Win[] {
    return winsOf(this.#state.configuration, this.#state.tiebreaks);
  }

  #configurationRejection(): string | undefined {
    const state = this.#state;
    if (state.configuration.isSealed === true) return "the cluster is sealed";
    if (state.role !== "leader") return "this member is not the leader";
    if (state.transfer !== undefined) return "a leadership transfer is in progress";
    if (!state.ready) return "the leader has not yet committed an entry in its term";
    return state.configurations.latestIndex > state.commitIndex ? "a membership change is already in progress" : undefined;
  }

  #appendChange(next: Configuration | string): string | undefined {
    if (typeof next === "string") return next;
    // The entry would otherwise expire the leases that nobody could renew.
    if (lacksVoters(this.#state.configuration)) appendOutageEnd(this.#state);
    appendConfiguration(this.#state, next);
    advanceCommit(this.#state);
    return undefined;
  }

  /**
   * Requests a read index. Within electionTimeoutMs, a Ready delivers the result under the same
   * `requestId`, which must not be reused. The index is undefined if there was no leader or the
   * leader could not confirm its leadership in time. With `allowsLease`, the request is served under the leader
   * lease, if there is one.
   */
  requestRead(requestId: number, allowsLease = false): void {
    requestRead(this.#state, requestId, allowsLease);
  }

  /**
   * Returns the monotonic time until which this member may serve reads without a heartbeat round,
   * or 0 if it holds no leader lease.
   */
  leaseUntil(): number {
    return leaseUntil(this.#state);
  }

  /** Returns the latest monotonic time at which a quorum is known to have followed this leader, or undefined in other roles. */
  leadershipConfirmedAt(): number | undefined {
    return this.#state.role === "leader" ? confirmedAt(this.#state) : undefined;
  }

  /**
   * Sets the shortest `electionTimeoutMs` among the peers. Their promises not to vote depend on
   * it, so it caps the leader lease, including one that is already confirmed.
   * The caller must set it before any peer can confirm a round.
   */
  limitLease(minStickinessMs: number): void {
    this.#state.lease.minStickinessMs = minStickinessMs;
  }

  /** Limits the size of the entries held back for a member that is not needed for the quorum. */
  limitBatchBytes(maxBytes: number): void {
    this.#state.maxBatchBytes = maxBytes;
  }

  /**
   * Transfers leadership to a voter or, given `undefined`, to the most up-to-date voter. Returns
   * undefined if the transfer has started, or a message explaining why it was rejected. `leader`
   * shows whether it succeeded.
   */
  transferLeadership(to: MemberId | undefined): string | undefined {
    return transferLeadership(this.#state, to);
  }

  /** Sets the members that are the last choice for a transfer without a target. Elections ignore it. */
  excludeFromLeadership(members: readonly MemberId[]): void {
    this.#state.excluded = members;
  }

  isExcludedFromLeadership(member: MemberId): boolean {
    return this.#state.excluded.includes(member);
  }

  /**
   * Reports that a Ready's write is persisted. Call it with the last entry of every Ready that had
   * entries, either before or after sending `messagesAfterPersist`.
   */
  onPersisted(persisted: PersistedTo): void {
    const state = this.#state;
    state.log.onPersisted(persisted);
    state.settle();
    if (state.role !== "leader") return commitOnFollower(state);
    for (const progress of state.progress.values()) if (needsDurableIndex(state, progress)) state.flushNeeded = true;
    advanceCommit(state);
  }

  /**
   * Whether onPersisted() should be called immediately. If not, the call would neither commit
   * anything nor involve a committed entry, so it can wait for the next iteration.
   */
  get awaitsDisk(): boolean {
    const state = this.#state;
    const { commitIndex } = state;
    if (commitIndex > state.log.persistedIndex) return true;
    if (state.role !== "leader") return state.leaderDurableIndex > commitIndex;
    for (const progress of state.progress.values())
      if (progress.matchIndex > commitIndex || needsDurableIndex(state, progress)) return true;
    return isSoleVoter(state.voters, state.id);
  }

  /** Reports that a Ready's vote is persisted. Only then does a candidate count its own vote. */
  onVotePersisted(vote: Vote): void {
    this.#state.onVotePersisted(vote);
    onOwnVotePersisted(this.#state);
  }

  /**
   * Completes a LogRead. Empty `entries` means that they could not be read, so the follower gets a
   * snapshot.
   */
  onLogRead(to: MemberId, from: number, entries: readonly Entry[]): void {
    onLogRead(this.#state, to, from, entries);
  }

  /** Completes a SnapshotSend. `result` is undefined if the snapshot could not be sent. */
  onSnapshotSent(to: MemberId, result: { readonly lastIncludedIndex: number } | undefined): void {
    onSnapshotSent(this.#state, to, result?.lastIncludedIndex);
  }

  /**
   * Checks whether a snapshot from the leader may be installed. Call it once the snapshot has been
   * fully received, just before making the log on disk reference it.
   *
   * Returns undefined if the snapshot is no longer needed. Otherwise `resetLog` indicates whether
   * the log must be discarded, and nothing is appended until onSnapshotInstalled() or
   * abortSnapshotInstall() is called.
   */
  beginSnapshotInstall(meta: SnapshotMeta): { readonly resetLog: boolean } | undefined {
    return beginSnapshotInstall(this.#state, meta);
  }

  abortSnapshotInstall(): void {
    this.#state.installingSnapshot = false;
  }

  /**
   * Reports that the snapshot is installed: it is on disk, the log on disk references it, and the
   * state machine has been restored from it.
   */
  onSnapshotInstalled(meta: SnapshotMeta, logReset: boolean): void {
    onSnapshotInstalled(this.#state, meta, logReset);
  }

  /** Reports that the connection to this peer went down or came up. */
  onUnreachable(peer: MemberId): void {
    onUnreachable(this.#state, peer);
  }

  /** Like onUnreachable(), for a new connection. */
  onConnected(peer: MemberId): void {
    onConnected(this.#state, peer);
  }

  /**
   * Like onUnreachable(), for a broken connection. If the peer was the leader, the election starts
   * right after the election timeout. `roundTripMs` is the longest round-trip time to another voter.
   */
  onConnectionLost(peer: MemberId, roundTripMs = 0): void {
    onUnreachable(this.#state, peer);
    shortenElectionTimer(this.#state, peer, roundTripMs);
  }

  /**
   * Reports that a broken connection could not be reestablished. If the peer was the leader, the
   * election starts as soon as its lease has expired. Safety does not depend on the report being true.
   */
  onRedialFailed(peer: MemberId, roundTripMs = 0): void {
    onLeaderDown(this.#state, peer, roundTripMs);
  }

  /**
   * Reports that the entries through this index have been applied. Those that are also persisted
   * may now be evicted from memory.
   */
  onApplied(index: number): void {
    const state = this.#state;
    state.appliedIndex = Math.max(state.appliedIndex, Math.min(index, state.commitIndex));
    const maxBytes = state.limits.maxEntriesInMemoryBytes;
    state.log.release(state.appliedIndex, maxBytes);
    // Evict an entry early once every member has it, and read it from disk if it is needed after all. Short-lived memory is
    // cheapest for the garbage collector.
    let matchedIndex = state.appliedIndex;
    for (const progress of state.progress.values()) matchedIndex = Math.min(matchedIndex, progress.matchIndex);
    state.log.release(matchedIndex, Math.min(maxBytes, MATCHED_ENTRIES_BYTES_MAX));
  }

  /** Reports that the log on disk now starts after this index. */
  onDiscarded(through: number): void {
    const { log, configurations } = this.#state;
    if (through < log.firstIndex) return;
    assert(through <= this.#state.commitIndex, "only committed entries may be discarded");
    log.discard(through);
    configurations.discard(through);
    this.#state.flushNeeded = true;
  }

  /**
   * Returns in-memory entries from `from` to at most `through`, limited to `maxBytes` but always
   * including the first entry. An empty result means that the caller must read from disk.
   */
  entries(from: number, through: number, maxBytes: number): readonly Entry[] {
    return this.#state.log.slice(from, through, maxBytes);
  }

  /** Returns the term of an index, or undefined if it is outside the log. */
  termAt(index: number): number | undefined {
    return this.#state.log.termAt(index);
  }

  /** Returns the configuration in effect at an index, which a snapshot at that index must carry. */
  configurationAt(index: number): Configuration {
    return this.#state.configurations.at(index);
  }

  /** Returns the replication progress of every peer. Empty unless this member is the leader. */
  progress(): readonly MemberProgress[] {
    return [...this.#state.progress.keys()].map((id) => this.progressOf(id)!);
  }

  /** Returns one peer's progress, or undefined if progress() does not include it. */
  progressOf(id: MemberId): MemberProgress | undefined {
    const progress = this.#state.progress.get(id);
    if (progress === undefined) return undefined;
    const { matchIndex, nextIndex, state } = progress;
    return { id, matchIndex, nextIndex, state, active: isRecentlyActive(this.#state, progress) };
  }

  /** When this member last became leader, on the monotonic clock. */
  get electedAt(): number {
    return this.#state.electedAt;
  }

  /** The last heartbeat round that this member sent. */
  get round(): number {
    return this.#state.round;
  }

  /**
   * Returns whether the member is this leader itself or has acknowledged a heartbeat round later
   * than `round`.
   */
  hasRespondedAfter(id: MemberId, round: number): boolean {
    return id === this.id || (this.#state.progress.get(id)?.roundConfirmed ?? 0) > round;
  }

  /** Returns the lease clock reading that an entry proposed now would carry. */
  leaseClock(): number {
    return this.#state.leaseClock.now(this.#state.now);
  }

  /**
   * Returns a mark that relates the leader's lease clock to this machine's monotonic clock, or
   * undefined in other roles. The caller stores it and passes it in at the member's next start.
   */
  clockMark(): ClockMark | undefined {
    const { role, term, machineTime } = this.#state;
    return role === "leader" && machineTime.origin !== "" ? { term, clockMs: this.leaseClock(), ...machineTime } : undefined;
  }

  /**
   * Returns whether takeReady() has any work. Call it at the end of an iteration, because it
   * generates the messages for that iteration's input.
   */
  hasReady(): boolean {
    const state = this.#state;
    this.#flush();
    return (
      state.hasUnsavedVote ||
      state.log.hasUnsaved ||
      state.messages.length > 0 ||
      state.messagesAfterPersist.length > 0 ||
      state.readStates.length > 0 ||
      state.logReads.length > 0 ||
      state.snapshotSends.length > 0 ||
      state.lostTails.length > 0
    );
  }

  /** Returns the caller's work at the end of an iteration. The caller owns the arrays. */
  takeReady(): Ready {
    const state = this.#state;
    this.#flush();
    const ready: Ready = {
      vote: state.takeVote(),
      entries: state.log.takeUnsaved(),
      messages: state.messages,
      messagesAfterPersist: state.messagesAfterPersist,
      readStates: state.readStates,
      logReads: state.logReads,
      snapshotSends: state.snapshotSends,
      lostTails: state.lostTails,
    };
    state.messages = [];
    state.messagesAfterPersist = [];
    state.readStates = [];
    state.logReads = [];
    state.snapshotSends = [];
    state.lostTails = [];
    return ready;
  }

  /**
   * Generates the iteration's messages. Heartbeat rounds go before appends because they are small
   * and reads are waiting for them.
   */
  #flush(): void {
    const state = this.#state;
    if (!state.flushNeeded) return;
    state.flushNeeded = false;
    flushReads(state);
    flushReplication(state);
  }
}
