/**
 * The state of one member (Raft figure 2) and its outbox, from which the next Ready is made. The
 * rules that change the state are in files named for the sections of the paper. This file holds
 * what they share, and decides which messages must wait for the disk.
 */
import { assert } from "../assert.ts";
import type { Configuration, MemberId } from "./configuration.ts";
import { ElectionState } from "./election-state.ts";
import type { Entry } from "./entry.ts";
import { LeaderLeaseState } from "./leader-lease.ts";
import { LeaseClock, readingSince, type MachineTime } from "./lease-clock.ts";
import { RaftLog } from "./log.ts";
import { configurationOf, ConfigurationHistory } from "./membership.ts";
import type { Message, SnapshotMeta } from "./message.ts";
import { type RaftLimits, type RaftOptions, type RaftTiming, resolveRaftLimits, resolveTiming } from "./options.ts";
import type { Progress } from "./progress.ts";
import { ReadQueue } from "./read-index.ts";
import type { LogRead, LostTail, ReadState, Role, SnapshotSend, Vote } from "./ready.ts";
import type { Transfer } from "./transfer.ts";

/** The state of one member. */
export class RaftState {
  readonly id: MemberId;
  readonly timing: Required<RaftTiming>;
  readonly limits: RaftLimits;
  readonly random: () => number;
  now: number;
  wallNow: number;

  role: Role = "follower";
  leader: MemberId | undefined;
  /** The persistent state on all servers (figure 2). */
  term: number;
  votedFor: MemberId | undefined;
  readonly log: RaftLog;
  /** The volatile state on all servers (figure 2). */
  commitIndex: number;
  appliedIndex: number;
  readonly configurations: ConfigurationHistory;
  readonly election: ElectionState;
  readonly leaseClock: LeaseClock;
  /**
   * The origin that the monotonic clock counts from (RaftOptions.clockOrigin). It is empty if it
   * has no name.
   */
  readonly clockOrigin: string;
  readonly reads: ReadQueue;

  /**
   * The volatile state on leaders (figure 2): one element for each other member. It is empty on
   * other roles.
   */
  readonly progress: Map<MemberId, Progress> = new Map();
  /**
   * The index of the first entry of the leader's own term. Once it is committed, the leader knows
   * everything that is committed (Raft 8).
   */
  termStartIndex = 0;
  /**
   * Counts the leader's rounds of heartbeats. It is never reset, so that an old reply cannot
   * confirm a new round.
   */
  round = 0;
  heartbeatDue = 0;
  /**
   * The time at which lost messages are sent again. It is separate from `heartbeatDue`, because
   * every round of reads postpones the heartbeat and must not postpone this.
   */
  retryDue = 0;
  readonly lease: LeaderLeaseState = new LeaderLeaseState();
  transfer: Transfer | undefined;

  /**
   * The round in which this follower catches up with its leader: what was committed when it began,
   * and whether another must follow. Undefined until the leader has said what is committed.
   */
  catchUp: { readonly index: number; readonly since: number; readonly round: number; isLate: boolean } | undefined;
  /** Holds the commit index of the last append, or the index of the last snapshot offered. */
  offeredIndex: number | undefined;

  /** A snapshot that the leader offers and that is ahead of this member. */
  pendingSnapshot: SnapshotMeta | undefined;
  /**
   * It is true while the log on disk is being changed to name the snapshot. Nothing may enter the
   * log in the meantime.
   */
  installingSnapshot = false;

  /**
   * The data that this member has made of its log are wrong. So it wants a snapshot even if its log
   * is as long. The log itself stays.
   */
  wantsState = false;

  #voteUnsaved = false;
  #votePersisted = true;
  messages: Message[] = [];
  messagesAfterPersist: Message[] = [];
  readStates: ReadState[] = [];
  logReads: LogRead[] = [];
  snapshotSends: SnapshotSend[] = [];
  lostTails: LostTail[] = [];
  /** It is true if something happened in this turn after which there may be messages to send. */
  flushNeeded = false;
  /** No further entry is held back for a member once those that wait would have more bytes than this. */
  heldBytesMax: number = Number.POSITIVE_INFINITY;

  constructor(options: RaftOptions) {
    const { id, recovered, now } = options;
    this.id = id;
    this.timing = resolveTiming(options.timing);
    this.limits = resolveRaftLimits(options.limits);
    this.random = options.random;
    this.now = now;
    this.log = new RaftLog(recovered);
    // The first term of a newly founded log may be later than that of the recorded vote. Nobody
    // has voted in it yet.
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
      assert(configuration !== undefined, "a configuration entry of the recovered log can be decoded");
      this.configurations.append(entry.index, configuration);
    }
    const last = recovered.tail.at(-1);
    this.leaseClock = new LeaseClock(last === undefined ? recovered.base.clockMs : last.clockMs, now);
    this.clockOrigin = options.clockOrigin ?? "";
    this.wallNow = options.wallNow ?? 0;
    const { clockMark } = options;
    const reading = clockMark === undefined ? undefined : readingSince(clockMark, this.log.lastTerm, this.machineTime);
    if (reading !== undefined) this.leaseClock.onHeard(reading, now);
    this.election = new ElectionState(now + this.timing.electionTimeoutMs);
    this.reads = new ReadQueue(options.random);
  }

  get machineTime(): MachineTime {
    return { now: this.now, wallNow: this.wallNow, origin: this.clockOrigin };
  }

  get configuration(): Configuration {
    return this.configurations.latest;
  }

  /**
   * Tells whether the leader has committed an entry of its own term. It then knows everything that
   * is committed (Raft 5.4.2, 8).
   */
  get ready(): boolean {
    return this.role === "leader" && this.commitIndex >= this.termStartIndex;
  }

  /** Tells whether the current term and vote are on disk. */
  get votePersisted(): boolean {
    return this.#votePersisted;
  }

  get hasUnsavedVote(): boolean {
    return this.#voteUnsaved;
  }

  setVote(term: number, votedFor: MemberId | undefined): void {
    assert(term >= this.term, "the term never goes down");
    assert(term > this.term || this.votedFor === undefined || votedFor === this.votedFor, "one vote a term");
    if (term === this.term && votedFor === this.votedFor) return;
    this.term = term;
    this.votedFor = votedFor;
    this.#voteUnsaved = true;
    this.#votePersisted = false;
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
   * Puts a message into the outbox.
   *
   * A message waits for the disk if it reports something that must be on this member's disk. Those
   * are votes, requests for votes (they carry the candidate's own vote), and acknowledgements. Any
   * message that shows a term waits too, while that term is not on disk. A leader's term was on
   * disk before it could win. A ReadIndex question promises nothing, so it never waits.
   */
  send(message: Message): void {
    if (message.kind === "ReadIndex") {
      this.messages.push(message);
      return;
    }
    const waits =
      (message.kind === "RequestVote" && !message.preVote) ||
      (message.kind === "RequestVoteReply" && !message.preVote) ||
      (message.kind === "AppendEntriesReply" && message.success) ||
      (!this.#votePersisted && this.role !== "leader");
    (waits ? this.messagesAfterPersist : this.messages).push(message);
  }

  /**
   * Adds an entry to the log. `configuration` is the decoded payload of a configuration entry. It
   * takes effect at once (Raft 6).
   */
  append(entry: Entry, configuration: Configuration | undefined): void {
    this.log.append(entry);
    if (configuration !== undefined) this.configurations.append(entry.index, configuration);
  }

  /** Removes a conflicting suffix of the log, and the configurations in it (Raft 5.3, 6). */
  truncate(from: number): void {
    assert(from > this.commitIndex, "committed entries are never truncated");
    this.log.truncate(from);
    this.configurations.truncate(from);
  }

  commitTo(index: number): void {
    assert(index <= this.log.lastIndex, "committed entries are in the log");
    if (index <= this.commitIndex) return;
    this.commitIndex = index;
    this.settle();
    this.flushNeeded = true;
  }

  /** Notes that a caller of this member waits for the log. For a while, no entries are held back for it. */
  hurry(progress: Progress): void {
    progress.hurriedUntil = this.now + this.timing.heartbeatMs;
    if (progress.entriesDue < Number.POSITIVE_INFINITY) this.flushNeeded = true;
  }

  settle(): void {
    const settled = Math.min(this.commitIndex, this.log.persistedIndex);
    this.log.settle(settled);
    // Where applying is slow, the entries that wait for it are read from the disk again.
    this.log.release(settled, 2 * this.limits.entriesInMemoryBytesMax);
  }
}
