/**
 * A member's state (Raft figure 2) and the outbox from which the next Ready is built. The rules
 * that change the state are in files named after the sections of the paper. This file holds what
 * they share, and decides which messages must wait for the disk.
 */
import { assert } from "../assert.ts";
import type { Configuration, MemberId } from "./configuration.ts";
import type { Entry } from "./entry.ts";
import { LeaderLeaseState, promiseMs } from "./leader-lease-state.ts";
import { LeaseClock, readingSince, type MachineTime } from "./lease-clock.ts";
import { RaftLog } from "./log.ts";
import { configurationOf, ConfigurationHistory } from "./membership.ts";
import type { Message, SnapshotMeta } from "./message.ts";
import type { RaftLimits } from "../limits.ts";
import { type RaftOptions, type RaftTiming, resolveRaftLimits, resolveTiming } from "./options.ts";
import type { Progress } from "./progress.ts";
import type { Voters } from "./quorum.ts";
import { ReadQueue } from "./read-queue.ts";
import type { LogRead, LostTail, ReadState, Role, SnapshotSend, Vote } from "./ready.ts";
import { effectiveVoters, TiebreakState } from "./tiebreak-state.ts";

/** The staggered campaign schedule that followers use after losing their leader (election-timer.ts). */
interface Stagger {
  /** The lost leader's term. */
  readonly term: number;
  /** The interval between the campaigns of two members. */
  readonly stepMs: number;
  /** Until this time, a failed pre-vote is retried once every other member has had a chance to campaign. */
  readonly retryUntil: number;
}

/**
 * A member's election state (Raft 5.2): its deadlines, the period during which it rejects vote
 * requests, and the votes in its current campaign.
 */
export class ElectionState {
  /** The time at which a follower or candidate starts a campaign. */
  deadline = 0;
  /** The current election timeout, randomized between T and 2T on each change of role or leader. */
  timeoutMs = 0;
  /**
   * The time before which this member grants no vote or pre-vote (Raft 6, thesis 4.2.3).
   *
   * It is set whenever the member hears from a leader, and also at startup, because the member may
   * have heard from a leader just before it stopped. It is lowered to `promisedUntil` if the leader
   * appears to be down.
   */
  stickyUntil: number;
  /**
   * The time before which this member neither votes nor campaigns, whatever happens to its
   * connections. Leader leases depend on this promise, so the time never moves backward.
   */
  promisedUntil: number;
  /** When this member last changed its term or vote. */
  votedAt = 0;
  /** Set from a broken connection to the leader until the next contact with a leader. */
  stagger: Stagger | undefined;
  /** The responses to the current campaign, from voters only. */
  readonly votes: Map<MemberId, boolean> = new Map();
  /** Whether the leader requested the current campaign as a leadership transfer. */
  transfer = false;

  constructor(promisedUntil: number) {
    this.stickyUntil = promisedUntil;
    this.promisedUntil = promisedUntil;
  }
}

/** A transfer in progress. `sent` is true once TimeoutNow has been sent to the target. */
export interface Transfer {
  readonly to: MemberId;
  readonly deadline: number;
  sent: boolean;
}

/** The end of a log. */
export interface LogPosition {
  readonly lastIndex: number;
  readonly lastTerm: number;
}

export class RaftState {
  readonly id: MemberId;
  /** `committedIndex` in RaftOptions. */
  readonly minCampaignIndex: number;
  readonly timing: Required<RaftTiming>;
  readonly limits: RaftLimits;
  readonly random: () => number;
  now: number;
  wallNow: number;

  role: Role = "follower";
  leader: MemberId | undefined;
  /** Persistent state on all servers (figure 2). */
  term: number;
  votedFor: MemberId | undefined;
  readonly log: RaftLog;
  /** Volatile state on all servers (figure 2). */
  commitIndex: number;
  appliedIndex: number;
  /** The highest commit index in any heartbeat. It may be ahead of this member's log. */
  announcedCommitIndex = 0;
  /** The leader's own commit index in its last heartbeat. No rule depends on it. */
  leaderCommitIndex = 0;
  /** The highest index that the current term's leader has announced as durable on its disk. */
  leaderDurableIndex = 0;
  readonly configurations: ConfigurationHistory;
  readonly election: ElectionState;
  readonly leaseClock: LeaseClock;
  /** The name of the monotonic clock's origin (RaftOptions.clockOrigin), or empty if it has none. */
  readonly clockOrigin: string;
  readonly reads: ReadQueue;
  readonly tiebreaks: TiebreakState = new TiebreakState();

  /** Volatile state on leaders (figure 2), one item per peer. Empty in other roles. */
  readonly progress: Map<MemberId, Progress> = new Map();
  /**
   * The index of the first entry in the leader's term. Once it is committed, the leader knows the
   * full commit index (Raft 8).
   */
  termStartIndex = 0;
  electedAt = 0;
  /** The last entry whose commit a follower should learn promptly even without asking, because it may have watchers. */
  lastObservedIndex = 0;
  /**
   * An index that reads must cover even while it is uncommitted here, such as the highest that was announced as durable. It
   * outlasts the term, because another thread may be serving a read under the leader lease that it has just checked.
   */
  minReadIndex = 0;
  /** The leader's heartbeat round counter. Never reset, so that a stale reply cannot confirm a new round. */
  round = 0;
  heartbeatDue = 0;
  /**
   * When to retransmit lost messages. Separate from `heartbeatDue` because a late read round
   * postpones the heartbeat but must not postpone this.
   */
  retryDue = 0;
  readonly lease: LeaderLeaseState = new LeaderLeaseState();
  transfer: Transfer | undefined;
  /** The members to which the leadership is transferred only by name, or if no other can take it. */
  excluded: readonly MemberId[] = [];

  /**
   * This follower's current catch-up round: the commit index when it started, and whether another
   * round must follow. Undefined until the leader has sent its commit index.
   */
  catchUp: { readonly index: number; readonly since: number; readonly round: number; isLate: boolean } | undefined;

  /** A snapshot offered by the leader that is ahead of this member. */
  pendingSnapshot: SnapshotMeta | undefined;
  /**
   * True while the log on disk is being updated to reference the snapshot. Nothing may be appended
   * in the meantime.
   */
  installingSnapshot = false;

  /**
   * Set if this member's state machine has diverged, so that it needs a snapshot even if its log is
   * up to date. The log itself is kept.
   */
  needsSnapshot = false;

  /** Whether the disk may have forgotten promises, of which no limit is known yet (amnesia.ts). */
  hasUnknownPromises: boolean;
  /** The most up-to-date log that this member may have acknowledged before that. */
  promisedLog: LogPosition = { lastIndex: 0, lastTerm: 0 };
  /** A committed index at which a leader has another entry, or 0. */
  contradictedIndex = 0;

  #voteUnsaved = false;
  #votePersisted = true;
  messages: Message[] = [];
  messagesAfterPersist: Message[] = [];
  readStates: ReadState[] = [];
  logReads: LogRead[] = [];
  snapshotSends: SnapshotSend[] = [];
  lostTails: LostTail[] = [];
  /** Whether this iteration may have produced messages to send. */
  flushNeeded = false;
  /** Limit on the total size of the entries held back for one member. */
  maxBatchBytes: number = Number.POSITIVE_INFINITY;

  constructor(options: RaftOptions) {
    const { id, recovered, now } = options;
    this.id = id;
    this.minCampaignIndex = options.committedIndex ?? 0;
    this.hasUnknownPromises = options.mayHaveForgotten === true;
    this.timing = resolveTiming(options.timing);
    this.limits = resolveRaftLimits(options.limits);
    this.random = options.random;
    this.now = now;
    this.log = new RaftLog(recovered);
    // The first term of a newly bootstrapped log may be later than that of the recorded vote. No
    // vote has been cast in it yet.
    this.term = Math.max(recovered.vote.term, this.log.lastTerm);
    this.votedFor = this.term === recovered.vote.term ? recovered.vote.votedFor : undefined;
    this.commitIndex = recovered.base.lastIncludedIndex;
    this.appliedIndex = recovered.base.lastIncludedIndex;
    this.configurations = new ConfigurationHistory({
      index: recovered.base.lastIncludedIndex,
      configuration: recovered.base.configuration,
    });
    for (const entry of recovered.configurationEntries) {
      const configuration = configurationOf(entry);
      assert(configuration !== undefined, "recovered configuration entries must be decodable");
      this.configurations.append(entry.index, configuration);
    }
    const last = recovered.tail.at(-1);
    this.leaseClock = new LeaseClock(last === undefined ? recovered.base.clockMs : last.clockMs, now);
    this.clockOrigin = options.clockOrigin ?? "";
    this.wallNow = options.wallNow ?? 0;
    const { clockMark } = options;
    const reading = clockMark === undefined ? undefined : readingSince(clockMark, this.log.lastTerm, this.machineTime);
    if (reading !== undefined) this.leaseClock.resume(reading, now);
    const promisedMs = Math.max(this.timing.electionTimeoutMs, promiseMs(options.previousTimeoutMs ?? 0));
    this.election = new ElectionState(now + promisedMs);
    this.reads = new ReadQueue(options.random);
  }

  get machineTime(): MachineTime {
    return { now: this.now, wallNow: this.wallNow, origin: this.clockOrigin };
  }

  get configuration(): Configuration {
    return this.configurations.latest;
  }

  /** The voters that every quorum is counted from. */
  get voters(): Voters {
    return effectiveVoters(this.configurations.latest, this.id, this.tiebreaks.winners);
  }

  /** The time from which a leader must neither commit nor serve reads (cluster-lease.ts). */
  get servesUntil(): number {
    if (this.lease.waivedTerm === this.term) return Number.POSITIVE_INFINITY;
    return this.configurations.latest.needsClusterLease === true ? this.lease.clusterLeaseUntil : Number.POSITIVE_INFINITY;
  }

  /**
   * Whether the leader may serve: it has committed an entry in its term, and thus knows the full
   * commit index (Raft 5.4.2, 8), and it does not lack the cluster lease.
   */
  get ready(): boolean {
    return this.role === "leader" && this.commitIndex >= this.termStartIndex && this.now < this.servesUntil;
  }

  /** On a ready leader, the index that a read must reflect. No member has committed more. */
  get readIndex(): number {
    return Math.max(this.commitIndex, this.minReadIndex);
  }

  /** Whether the current term and vote are persisted. */
  get votePersisted(): boolean {
    return this.#votePersisted;
  }

  get hasUnsavedVote(): boolean {
    return this.#voteUnsaved;
  }

  setVote(term: number, votedFor: MemberId | undefined): void {
    assert(term >= this.term, "the term must not decrease");
    assert(
      term > this.term || this.votedFor === undefined || votedFor === this.votedFor,
      "a member must vote at most once per term",
    );
    if (term === this.term && votedFor === this.votedFor) return;
    if (term > this.term) this.leaderDurableIndex = 0;
    this.term = term;
    this.votedFor = votedFor;
    this.#voteUnsaved = true;
    this.#votePersisted = false;
    this.election.votedAt = this.now;
  }

  takeVote(): Vote | undefined {
    if (!this.#voteUnsaved) return undefined;
    this.#voteUnsaved = false;
    return { term: this.term, votedFor: this.votedFor };
  }

  onVotePersisted(vote: Vote): void {
    if (vote.term === this.term && vote.votedFor === this.votedFor) this.#votePersisted = true;
  }

  /**
   * Queues a message in the outbox.
   *
   * A message waits for the disk if it reports state that must be durable: votes, vote requests
   * (which imply the candidate's own vote) and acknowledgments. So does any message that carries a
   * term that is not yet persisted. A leader's term was persisted before it could win. A ReadIndex
   * request promises nothing, so it never waits.
   */
  send(message: Message): void {
    if (message.kind === "ReadIndex") {
      this.messages.push(message);
      return;
    }
    const waitsForDisk =
      (message.kind === "RequestVote" && !message.preVote) ||
      (message.kind === "RequestVoteReply" && !message.preVote) ||
      (message.kind === "AppendEntriesReply" && message.success) ||
      (!this.#votePersisted && this.role !== "leader");
    (waitsForDisk ? this.messagesAfterPersist : this.messages).push(message);
  }

  /**
   * Appends an entry. `configuration` is the decoded payload of a configuration entry, and takes
   * effect immediately (Raft 6).
   */
  append(entry: Entry, configuration: Configuration | undefined): void {
    this.log.append(entry);
    if (configuration !== undefined) this.configurations.append(entry.index, configuration);
  }

  /** Removes a conflicting suffix of the log, and the configurations in it (Raft 5.3, 6). */
  truncate(from: number): void {
    assert(from > this.commitIndex, "committed entries must not be truncated");
    this.log.truncate(from);
    this.configurations.truncate(from);
  }

  commitTo(index: number): void {
    assert(index <= this.log.lastIndex, "the commit index must not exceed the last index");
    if (index <= this.commitIndex) return;
    this.commitIndex = index;
    this.settle();
    this.flushNeeded = true;
  }

  /**
   * Records that one of this peer's callers is waiting for the log, which temporarily stops entries
   * from being held back for it.
   */
  expedite(progress: Progress): void {
    progress.expeditedUntil = this.now + this.timing.heartbeatMs;
    if (progress.entriesDue < Number.POSITIVE_INFINITY) this.flushNeeded = true;
  }

  /** Records that one of this peer's callers is waiting for it to learn that `index` is committed. */
  awaitCommit(peer: MemberId, index: number): void {
    const progress = this.progress.get(peer);
    if (progress === undefined) return;
    progress.commitAwaited = Math.max(progress.commitAwaited, index);
    this.expedite(progress);
    if (index <= this.commitIndex) this.flushNeeded = true;
  }

  settle(): void {
    const settled = Math.min(this.commitIndex, this.log.persistedIndex);
    this.log.settle(settled);
    // If applying falls behind, evict the waiting entries and read them back from disk later.
    this.log.release(settled, 2 * this.limits.maxEntriesInMemoryBytes);
  }
}
