/**
 * One member's Raft: the algorithm of the paper as a pure function of its input. It has no clock,
 * disk, network or randomness of its own. The same calls give the same results.
 *
 * README.md in this folder shows the loop that a program writes around this class. One turn of
 * that loop is:
 *
 *   advance(now, wallNow)                                  first, with the present time
 *   step(message)..., propose(...), requestRead(...)       the input gathered since the last turn
 *   takeReady()                                            what to do, in the order of ready.ts
 *
 * This file only dispatches. Each rule is in the file named for its section of the paper.
 */
import { assert } from "../assert.ts";
import { checkQuorum, checkQuorumAt } from "./check-quorum.ts";
import {
  campaign,
  isSticky,
  onElectionTimeout,
  onLeaderHeard,
  onOwnVotePersisted,
  onRequestVote,
  onRequestVoteReply,
  onTimeoutNow,
} from "./election.ts";
import { advanceCommit, appendConfiguration } from "./commit.ts";
import type { Configuration, MemberId } from "./configuration.ts";
import type { Entry } from "./entry.ts";
import { onAppendEntries, onHeartbeat } from "./follower.ts";
import { leaseUntil, noticeSuspension } from "./leader-lease.ts";
import type { ClockMark } from "./lease-clock.ts";
import {
  changeAddresses,
  changeConfiguration,
  raiseFeatureLevel,
  type AddressChange,
  type ConfigurationChange,
} from "./membership.ts";
import type { Message, SnapshotMeta } from "./message.ts";
import { TERM_MAX, type RaftOptions } from "./options.ts";
import type { MemberProgress } from "./progress.ts";
import { isSoleVoter, isVoter } from "./quorum.ts";
import { expireReads, flushReads, onReadIndex, onReadIndexReply, readDeadline, requestRead, startRound } from "./read-index.ts";
import type { PersistedTo, Ready, Role, Vote } from "./ready.ts";
import {
  flushReplication,
  onAppendEntriesReply,
  onHeartbeatReply,
  onLogRead,
  onSnapshotSent,
  onUnreachable,
  wasHeardLately,
  retryReplication,
  sendDeadline,
} from "./replication.ts";
import { appendOwn, becomeFollower } from "./roles.ts";
import { hastenElectionTimer, resetElectionTimer } from "./election-timer.ts";
import { beginSnapshotInstall, isWanted, onInstallSnapshot, onSnapshotInstalled } from "./snapshot.ts";
import { RaftState } from "./state.ts";
import { expireTransfer, transferLeadership } from "./transfer.ts";

export type { RaftLimits, RaftOptions, RaftTiming } from "./options.ts";
export type { MemberProgress } from "./progress.ts";
export type { AddressChange, ConfigurationChange } from "./membership.ts";

/**
 * The bytes of applied entries that stay in memory even if no other member is known to need them.
 * A member that becomes leader, or gains a follower, can then send recent entries without reading
 * the disk. With a higher bound, the entries would outlive the young generation of the heap. Then
 * only a full collection would free them.
 */
const MATCHED_ENTRIES_BYTES_MAX = 512 << 10;

/** The Raft algorithm of one member. README.md shows how to use it. */
export class Raft {
  readonly #state: RaftState;

  constructor(options: RaftOptions) {
    this.#state = new RaftState(options);
    resetElectionTimer(this.#state);
    // A sole voter campaigns at once. It has promised nothing to anyone else, and there is nobody
    // to ask.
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

  /** The member that this one has voted for in the current term, or undefined. */
  get votedFor(): MemberId | undefined {
    return this.#state.votedFor;
  }

  get leader(): MemberId | undefined {
    return this.#state.leader;
  }

  /**
   * Tells whether this member leads, or has applied everything that was committed when it found
   * its leader. A member that was away for long may lack much.
   */
  get hasCaughtUp(): boolean {
    const { role, catchUp, appliedIndex } = this.#state;
    return role === "leader" || (catchUp !== undefined && !catchUp.isLate && appliedIndex >= catchUp.index);
  }

  get commitIndex(): number {
    return this.#state.commitIndex;
  }

  get lastIndex(): number {
    return this.#state.log.lastIndex;
  }

  get lastTerm(): number {
    return this.#state.log.lastTerm;
  }

  get firstIndex(): number {
    return this.#state.log.firstIndex;
  }

  /** The index up to which this member's own disk has confirmed the log as it is now. */
  get persistedIndex(): number {
    return this.#state.log.persistedIndex;
  }

  /** The configuration in force: the latest in the log, committed or not. */
  get configuration(): Configuration {
    return this.#state.configurations.latest;
  }

  get configurationIndex(): number {
    return this.#state.configurations.latestIndex;
  }

  /**
   * The snapshot that the leader offers, or undefined if there is none that is ahead of this
   * member.
   */
  get pendingSnapshot(): SnapshotMeta | undefined {
    const { pendingSnapshot } = this.#state;
    return pendingSnapshot !== undefined && isWanted(this.#state, pendingSnapshot.lastIncludedIndex)
      ? pendingSnapshot
      : undefined;
  }

  /**
   * Tells whether the state machine is wrong and is to be replaced by a snapshot of the leader,
   * although the log needs none. The next snapshot that is installed ends it. Until then the
   * caller applies nothing.
   */
  get wantsState(): boolean {
    return this.#state.wantsState;
  }

  set wantsState(wanted: boolean) {
    this.#state.wantsState = wanted;
  }

  /**
   * Tells whether this member leads and has committed an entry of its own term, so that it may
   * serve reads.
   */
  get ready(): boolean {
    return this.#state.ready;
  }

  /**
   * Tells whether this member is a ready leader, and no other member exists. Then nobody else can
   * become leader, however long this member is silent.
   */
  get isAlone(): boolean {
    const { ready, progress, configuration, id } = this.#state;
    return ready && progress.size === 0 && isSoleVoter(configuration, id);
  }

  /** The bytes of the entries that are not yet both committed and on this member's own disk. */
  get unsettledBytes(): number {
    return this.#state.log.unsettledBytes;
  }

  /** The bytes of the entries that are held in memory. */
  get entriesInMemoryBytes(): number {
    return this.#state.log.memoryBytes;
  }

  isVoter(): boolean {
    return isVoter(this.#state.configuration, this.#state.id);
  }

  /**
   * Begins a turn. All other calls of the turn use this time.
   *
   * The caller reads the clock after it has gathered the turn's input. Otherwise a request could
   * come in after `now` was read and be judged by a time before its arrival.
   */
  advance(now: number, wallNow: number): void {
    const state = this.#state;
    if (now > state.now) state.now = now;
    state.wallNow = wallNow;
    noticeSuspension(state, wallNow);
    if (state.role === "leader") {
      expireTransfer(state);
      checkQuorum(state);
    }
    if (state.role === "leader") {
      if (state.now >= state.heartbeatDue) startRound(state);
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

  /** Returns the latest time at which advance() must be called next, in the same clock. */
  nextDeadline(): number {
    const state = this.#state;
    const reads = readDeadline(state);
    if (state.role !== "leader") return Math.min(reads, state.election.deadline);
    const transfer = state.transfer?.deadline ?? Number.POSITIVE_INFINITY;
    return Math.min(reads, transfer, state.heartbeatDue, state.retryDue, sendDeadline(state), checkQuorumAt(state));
  }

  /**
   * Takes a message from another member. Any content is safe: a message that makes no sense is
   * ignored.
   */
  step(message: Message): void {
    const state = this.#state;
    const { from, to, term } = message;
    if (to !== state.id || from === state.id || !Number.isSafeInteger(term) || term < 0 || term > TERM_MAX) return;
    if (term > state.term && !this.#adoptTerm(message)) return;
    if (term < state.term && !this.#isHeardThoughOld(message)) return;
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
      case "InstallSnapshot":
      case "TimeoutNow":
        return this.#onLeaderMessage(message);
    }
  }

  /**
   * Adopts a later term, which ends the role that this member had (Raft 5.1). Returns false if the
   * message must not be processed further.
   */
  #adoptTerm(message: Message): boolean {
    const state = this.#state;
    if (message.kind === "RequestVote") {
      // A pre-vote changes nothing. And a member that has heard from a leader lately does not
      // adopt the term of a candidate (Raft 6).
      if (message.preVote) return true;
      if (isSticky(state) && !message.transfer) return false;
    } else if (message.kind === "RequestVoteReply" && message.preVote && message.granted) {
      return true; // This reply names the term that the pre-vote asked about. Nobody is in it yet.
    }
    becomeFollower(state, message.term, undefined);
    return true;
  }

  /**
   * Handles a message of an earlier term. Returns true if it is processed all the same: a read
   * index may be asked for in any term, and a candidate gets a refusal. A leader of the past is
   * told the current term.
   */
  #isHeardThoughOld(message: Message): boolean {
    const { id: from, term } = this.#state;
    const { from: to } = message;
    switch (message.kind) {
      case "RequestVote":
      case "ReadIndex":
        return true;
      case "AppendEntries": {
        const index = message.prevLogIndex;
        this.#state.send({
          kind: "AppendEntriesReply",
          from,
          to,
          term,
          success: false,
          index,
          conflictIndex: 0,
          conflictTerm: 0,
        });
        return false;
      }
      case "Heartbeat":
      case "InstallSnapshot":
        this.#state.send({ kind: "HeartbeatReply", from, to, term, round: message.kind === "Heartbeat" ? message.round : 0 });
        return false;
      default:
        return false;
    }
  }

  /** Handles a message of the current term whose sender claims to be the leader. */
  #onLeaderMessage(message: Message): void {
    const state = this.#state;
    // A term has at most one leader (Raft 5.2). If this member knows another leader, the sender
    // was not elected.
    if (state.role === "leader" || (state.leader !== undefined && state.leader !== message.from)) return;
    onLeaderHeard(state, message.from);
    if (message.kind === "Heartbeat") onHeartbeat(state, message);
    else if (message.kind === "TimeoutNow") onTimeoutNow(state);
    else if (message.kind === "InstallSnapshot") onInstallSnapshot(state, message);
    else if (message.kind === "AppendEntries" && !state.installingSnapshot) onAppendEntries(state, message);
  }

  /**
   * Appends an entry. Only a leader can do this; see proposalRefusal() for why the result may be
   * undefined.
   *
   * `record` has ENTRY_HEADER_BYTES free in front of its payload. The header is written there, and
   * from now on the record belongs to the log: the caller must not change it.
   */
  propose(record: Uint8Array, kind: "command" | "empty"): Entry | undefined {
    if (this.proposalRefusal() !== undefined) return undefined;
    return appendOwn(this.#state, record, kind, undefined);
  }

  /**
   * Notes that a member waits to hear that this index is committed. The leader tells it as soon as
   * that is so. On other roles this has no effect.
   */
  awaitCommit(peer: MemberId, index: number): void {
    const progress = this.#state.progress.get(peer);
    if (progress === undefined) return;
    progress.commitAwaited = Math.max(progress.commitAwaited, index);
    this.#state.hurry(progress);
    if (index <= this.#state.commitIndex) this.#state.flushNeeded = true;
  }

  /**
   * Tells why a proposal would be refused now, or returns undefined if it would be taken. The last
   * entry that is taken may exceed the bound on bytes, because a very large entry could otherwise
   * never be proposed.
   */
  proposalRefusal(): "notLeader" | "transferring" | "overloaded" | undefined {
    const state = this.#state;
    if (state.role !== "leader") return "notLeader";
    if (state.transfer !== undefined) return "transferring";
    return state.log.unsettledBytes >= state.limits.uncommittedBytesMax ? "overloaded" : undefined;
  }

  /**
   * Proposes a change of membership. Returns undefined if it was appended, or a text that says why
   * it is refused.
   *
   * Only a leader can do this, for one change at a time, and only once it has committed an entry
   * of its own term. A change of voters goes through a joint configuration, which ends by itself.
   * The caller decides whether a learner has caught up far enough to become a voter.
   */
  proposeConfiguration(change: ConfigurationChange): string | undefined {
    return this.#configurationRefusal() ?? this.#appendChange(changeConfiguration(this.#state.configuration, change));
  }

  /**
   * Proposes new addresses for one member, under the same conditions. Voters and learners stay as
   * they are.
   */
  proposeAddresses(id: MemberId, change: AddressChange): string | undefined {
    return this.#configurationRefusal() ?? this.#appendChange(changeAddresses(this.#state.configuration, id, change));
  }

  /**
   * Proposes a higher feature level, under the same conditions. The entry itself has the new level
   * already. The caller has made sure that all members know it.
   */
  proposeFeatureLevel(featureLevel: number): string | undefined {
    return this.#configurationRefusal() ?? this.#appendChange(raiseFeatureLevel(this.#state.configuration, featureLevel));
  }

  #configurationRefusal(): string | undefined {
    const state = this.#state;
    if (state.role !== "leader") return "this member is not the leader";
    if (state.transfer !== undefined) return "a transfer of leadership is under way";
    if (!state.ready) return "the leader has not committed an entry of its own term yet";
    return state.configurations.latestIndex > state.commitIndex ? "a change of membership is under way" : undefined;
  }

  #appendChange(next: Configuration | string): string | undefined {
    if (typeof next === "string") return next;
    appendConfiguration(this.#state, next);
    advanceCommit(this.#state);
    return undefined;
  }

  /**
   * Asks for a read index. A later Ready answers with the same `requestId`, which the caller must
   * use only once. The answer comes within electionTimeoutMs. Its index is undefined if there was
   * no leader, or if the leader could not confirm in time that it still leads.
   */
  requestRead(requestId: number): void {
    requestRead(this.#state, requestId);
  }

  /**
   * Returns the monotonic time until which this member may serve reads without a round of
   * heartbeats. Returns 0 if it holds no leader lease.
   */
  leaseUntil(): number {
    return leaseUntil(this.#state);
  }

  /**
   * Sets the shortest `electionTimeoutMs` among the other members. They keep to their leader for
   * at least that long, so the leader lease may last no longer. The caller sets it before any of
   * them can confirm a round. A lease that is already confirmed becomes shorter too.
   */
  boundLease(stickinessMsMin: number): void {
    this.#state.lease.stickinessMsMin = stickinessMsMin;
  }

  /** Bounds the bytes of the entries that are held back for a member that the quorum does not need. */
  boundHeld(bytesMax: number): void {
    this.#state.heldBytesMax = bytesMax;
  }

  /**
   * Hands leadership to a voter, or with `undefined` to the voter whose log is furthest. Returns a
   * text that says why it is refused, or undefined if it has begun. Whether it worked shows in
   * `leader`.
   */
  transferLeadership(to: MemberId | undefined): string | undefined {
    return transferLeadership(this.#state, to);
  }

  /**
   * Notes that the write of a Ready is on disk. It is called for each Ready that had entries, with
   * the last of them, before or after `messagesAfterPersist` are sent.
   */
  onPersisted(persisted: PersistedTo): void {
    const state = this.#state;
    state.log.onPersisted(persisted);
    state.settle();
    advanceCommit(state);
  }

  /**
   * Tells whether onPersisted() should be called at once. If not, it would commit nothing and
   * concerns no committed entry, so it may wait for the next turn.
   */
  get awaitsDisk(): boolean {
    const { role, commitIndex, log, progress, configuration, id } = this.#state;
    if (commitIndex > log.persistedIndex) return true;
    if (role !== "leader") return false;
    for (const { matchIndex } of progress.values()) if (matchIndex > commitIndex) return true;
    return isSoleVoter(configuration, id);
  }

  /** Notes that the vote of a Ready is on disk. Only then does a candidate count its own vote. */
  onVotePersisted(vote: Vote): void {
    this.#state.onVotePersisted(vote);
    onOwnVotePersisted(this.#state);
  }

  /**
   * Answers a LogRead. If `entries` is empty, they could not be read, and the follower gets a
   * snapshot.
   */
  onLogRead(to: MemberId, from: number, entries: readonly Entry[]): void {
    onLogRead(this.#state, to, from, entries);
  }

  /** Answers a SnapshotSend. `result` is undefined if the snapshot could not be sent. */
  onSnapshotSent(to: MemberId, result: { readonly lastIncludedIndex: number } | undefined): void {
    onSnapshotSent(this.#state, to, result?.lastIncludedIndex);
  }

  /**
   * Asks whether a snapshot from the leader may be installed. It is called when all of its bytes
   * have arrived, just before the log on disk names it.
   *
   * Returns undefined if the snapshot is no longer wanted. Otherwise `resetLog` says whether the
   * log must be removed. From then on nothing enters the log until onSnapshotInstalled() or
   * abandonSnapshotInstall() is called.
   */
  beginSnapshotInstall(meta: SnapshotMeta): { readonly resetLog: boolean } | undefined {
    return beginSnapshotInstall(this.#state, meta);
  }

  abandonSnapshotInstall(): void {
    this.#state.installingSnapshot = false;
  }

  /**
   * Notes that the snapshot is installed: it is on disk, the log on disk names it, and the state
   * machine has its state.
   */
  onSnapshotInstalled(meta: SnapshotMeta, logReset: boolean): void {
    onSnapshotInstalled(this.#state, meta, logReset);
  }

  /** Notes that the link to this member went down or came up. */
  onUnreachable(peer: MemberId): void {
    onUnreachable(this.#state, peer);
  }

  /** Does the same for a link that has broken. If it led to the leader, the election comes early. */
  onLinkBroken(peer: MemberId): void {
    onUnreachable(this.#state, peer);
    hastenElectionTimer(this.#state, peer);
  }

  /**
   * Notes that the entries up to this index are applied. Those that are on disk too may now leave
   * memory.
   */
  onApplied(index: number): void {
    const state = this.#state;
    state.appliedIndex = Math.max(state.appliedIndex, Math.min(index, state.commitIndex));
    const bytesMax = state.limits.entriesInMemoryBytesMax;
    state.log.release(state.appliedIndex, bytesMax);
    // Entries that every member has are removed from memory soon, and are read from the disk if a
    // member needs them after all. Memory that is freed early costs the garbage collector the
    // least.
    let matched = state.appliedIndex;
    for (const progress of state.progress.values()) matched = Math.min(matched, progress.matchIndex);
    state.log.release(matched, Math.min(bytesMax, MATCHED_ENTRIES_BYTES_MAX));
  }

  /** Notes that the log on disk begins behind this index. */
  onDiscarded(through: number): void {
    const { log, configurations } = this.#state;
    if (through < log.firstIndex) return;
    assert(through <= this.#state.commitIndex, "only committed entries are discarded");
    log.discard(through);
    configurations.discard(through);
    this.#state.flushNeeded = true;
  }

  /**
   * Returns entries in memory from `from` to at most `through`. It stops before it would pass
   * `bytesMax`, but always returns the first entry. An empty result means that the caller has to
   * read the disk.
   */
  entries(from: number, through: number, bytesMax: number): readonly Entry[] {
    return this.#state.log.slice(from, through, bytesMax);
  }

  /** Returns the term of an index, or undefined if the log does not know it. */
  termAt(index: number): number | undefined {
    return this.#state.log.termAt(index);
  }

  /**
   * Returns the configuration that was in force at an index. A snapshot as of that index carries
   * it.
   */
  configurationAt(index: number): Configuration {
    return this.#state.configurations.at(index);
  }

  /**
   * Returns how far every other member is. The result is empty unless this member is the leader.
   */
  progress(): readonly MemberProgress[] {
    return [...this.#state.progress.keys()].map((id) => this.progressOf(id)!);
  }

  /** Returns how far this member is, or undefined if progress() does not have it. */
  progressOf(id: MemberId): MemberProgress | undefined {
    const progress = this.#state.progress.get(id);
    if (progress === undefined) return undefined;
    const { matchIndex, nextIndex, state } = progress;
    return { id, matchIndex, nextIndex, state, active: wasHeardLately(this.#state, progress) };
  }

  /** The last round of heartbeats that this member has sent. */
  get round(): number {
    return this.#state.round;
  }

  /** Tells whether the member is this leader, or has answered a later round of its heartbeats. */
  hasAnsweredAfter(id: MemberId, round: number): boolean {
    return id === this.id || (this.#state.progress.get(id)?.roundConfirmed ?? 0) > round;
  }

  /** Returns the reading of the lease clock that an entry proposed now would carry. */
  leaseClock(): number {
    return this.#state.leaseClock.now(this.#state.now);
  }

  /**
   * Returns how the leader's lease clock relates to the monotonic clock of this machine. The
   * caller stores it and passes it to the next start of this member. It is undefined on other
   * roles.
   */
  clockMark(): ClockMark | undefined {
    const { role, term, machineTime } = this.#state;
    return role === "leader" && machineTime.origin !== "" ? { term, clockMs: this.leaseClock(), ...machineTime } : undefined;
  }

  /**
   * Tells whether takeReady() has something to return. It is called at the end of a turn, because
   * it makes the messages from what the turn has gathered.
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

  /** Returns what the caller has to do, at the end of a turn. The arrays belong to the caller. */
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
   * Makes the messages that the turn has led to. Rounds of heartbeats go before appends, because
   * they are small and reads wait for them.
   */
  #flush(): void {
    const state = this.#state;
    if (!state.flushNeeded) return;
    state.flushNeeded = false;
    flushReads(state);
    flushReplication(state);
  }
}
