/**
 * An in-memory test cluster. Messages and writes stay queued until the test delivers or completes
 * them, and each member's clock moves only when the test advances it. Nothing happens
 * spontaneously, so the test's code is the schedule.
 */
import { assert } from "../../assert.ts";
import type { Configuration, MemberId, MemberRecord } from "../configuration.ts";
import { ENTRY_HEADER_BYTES, type Entry, sealEntry } from "../entry.ts";
import type { Message, SnapshotMeta } from "../message.ts";
import { Raft } from "../raft.ts";
import type { LogRead, ReadState, RecoveredLog, Vote } from "../ready.ts";
import type { RaftLimits } from "../../limits.ts";
import type { RaftTiming } from "../options.ts";

export const TIMING: RaftTiming = { electionTimeoutMs: 1_000, heartbeatMs: 100 };

/** Returns a member's ID. Tests name members "A" to "Z", whose IDs end in 0a, 0b and so on. */
export function memberIdOf(letter: string): MemberId {
  return (letter.charCodeAt(0) - 55).toString(16).padStart(16, "0");
}

export function letterOf(id: MemberId): string {
  return String.fromCharCode(Number.parseInt(id, 16) + 55);
}

export function memberRecord(letter: string, incarnation = "1"): MemberRecord {
  return { id: memberIdOf(letter), name: letter, peerAddress: `${letter}:1`, clientAddresses: [], incarnation, promotable: true };
}

export function createConfiguration(lists: {
  readonly voters: string;
  readonly outgoing?: string;
  readonly learners?: string;
  readonly learnersNext?: string;
  readonly featureLevel?: number;
}): Configuration {
  const ids = (letters = ""): MemberId[] => [...letters].map(memberIdOf).sort();
  const all = [...new Set([...lists.voters, ...(lists.outgoing ?? ""), ...(lists.learners ?? "")])].sort();
  return {
    incoming: ids(lists.voters),
    outgoing: ids(lists.outgoing),
    learners: ids(lists.learners),
    learnersNext: ids(lists.learnersNext),
    members: all.map((letter) => memberRecord(letter)),
    featureLevel: lists.featureLevel ?? 1,
  };
}

/** Creates a sealed entry with a text payload. */
export function commandEntry(
  fields: { readonly index: number; readonly term: number; readonly clockMs?: number },
  text = "",
): Entry {
  const record = commandRecord(text);
  return sealEntry(record, {
    index: fields.index,
    term: fields.term,
    clockMs: fields.clockMs ?? 0,
    kind: "command",
    featureLevel: 1,
  });
}

export function commandRecord(text: string): Uint8Array {
  const payload = new TextEncoder().encode(text);
  const record = new Uint8Array(ENTRY_HEADER_BYTES + payload.byteLength);
  record.set(payload, ENTRY_HEADER_BYTES);
  return record;
}

export function entryText(entry: Entry): string {
  return entry.kind === "command" ? new TextDecoder().decode(entry.record.subarray(ENTRY_HEADER_BYTES)) : `<${entry.kind}>`;
}

/** An in-flight disk write and the messages that wait for it. */
interface DiskWrite {
  readonly vote: Vote | undefined;
  readonly entries: readonly Entry[];
  readonly messages: readonly Message[];
}

/** The state that survives a crash, plus the in-flight writes. */
export class TestDisk {
  vote: Vote = { term: 0, votedFor: undefined };
  base: SnapshotMeta;
  /** entries[i] has the index firstIndex + i. */
  firstIndex: number;
  entries: Entry[] = [];
  /** The term of the entry before firstIndex. */
  #prevTerm: number;
  readonly queue: DiskWrite[] = [];

  constructor(base: SnapshotMeta) {
    this.base = base;
    this.firstIndex = base.lastIncludedIndex + 1;
    this.#prevTerm = base.lastIncludedTerm;
  }

  get lastIndex(): number {
    return this.firstIndex + this.entries.length - 1;
  }

  termAt(index: number): number | undefined {
    if (index === this.firstIndex - 1) return this.#prevTerm;
    return this.entries[index - this.firstIndex]?.term;
  }

  write(write: Pick<DiskWrite, "vote" | "entries">): void {
    if (write.vote !== undefined) this.vote = write.vote;
    const first = write.entries[0];
    if (first === undefined) return;
    assert(first.index >= this.firstIndex && first.index <= this.lastIndex + 1, "disk writes leave no gap in the log");
    this.entries.length = first.index - this.firstIndex;
    this.entries.push(...write.entries);
  }

  saveSnapshot(meta: SnapshotMeta): void {
    this.base = meta;
  }

  discard(through: number): void {
    if (through < this.firstIndex) return;
    this.#prevTerm = this.termAt(through) as number;
    this.entries.splice(0, through + 1 - this.firstIndex);
    this.firstIndex = through + 1;
  }

  reset(meta: SnapshotMeta): void {
    this.base = meta;
    this.entries = [];
    this.firstIndex = meta.lastIncludedIndex + 1;
    this.#prevTerm = meta.lastIncludedTerm;
  }

  recover(tailEntries: number): RecoveredLog {
    const terms = [{ index: this.firstIndex - 1, term: this.#prevTerm }];
    for (const { index, term } of this.entries) {
      if (terms[terms.length - 1]?.term !== term) terms.push({ index, term });
    }
    return {
      vote: this.vote,
      base: this.base,
      firstIndex: this.firstIndex,
      lastIndex: this.lastIndex,
      terms,
      configurationEntries: this.entries.filter(
        ({ kind, index }) => kind === "configuration" && index > this.base.lastIncludedIndex,
      ),
      tail: tailEntries === 0 ? [] : this.entries.slice(-tailEntries),
    };
  }
}

export interface InFlightSnapshot {
  readonly from: MemberId;
  readonly to: MemberId;
  readonly term: number;
  readonly meta: SnapshotMeta;
}

export interface ClusterOptions {
  readonly letters: string;
  /** Every member's initial configuration. Default: all letters are voters. */
  readonly configuration?: Configuration;
  readonly limits?: Partial<RaftLimits>;
  readonly timing?: RaftTiming;
  /**
   * Creates a member's random source. Default: the first letter has an election timeout of T, and
   * each later letter a longer one.
   */
  readonly random?: (letter: string) => () => number;
  /** An implementation to test in place of the shipped one. */
  readonly raft?: typeof Raft | undefined;
  /** The initial clock value. */
  readonly now?: number;
}

export class TestMember {
  readonly letter: string;
  readonly id: MemberId;
  readonly disk: TestDisk;
  readonly cluster: TestCluster;
  raft: Raft;
  isUp = true;
  now: number;
  /** The wall clock minus the monotonic clock. */
  wallOffset = 1_000_000;
  /** Read results, oldest first. */
  readonly reads: ReadState[] = [];
  readonly logReads: LogRead[] = [];
  appliedIndex: number;

  constructor(cluster: TestCluster, letter: string, disk: TestDisk) {
    this.cluster = cluster;
    this.letter = letter;
    this.id = memberIdOf(letter);
    this.disk = disk;
    this.now = cluster.options.now ?? 0;
    this.appliedIndex = disk.base.lastIncludedIndex;
    this.raft = this.#start();
  }

  /** Stops the member, losing everything that is not on its disk. */
  crash(): void {
    this.isUp = false;
    this.disk.queue.length = 0;
    this.logReads.length = 0;
    this.reads.length = 0;
    const { snapshots } = this.cluster;
    this.cluster.snapshots = snapshots.filter(({ from, to }) => from !== this.id && to !== this.id);
    // Report failure to every member that is sending this one a snapshot.
    for (const { from, to } of snapshots) {
      const sender = this.cluster.member(letterOf(from));
      if (to !== this.id || !sender.isUp) continue;
      sender.beginIteration();
      sender.raft.onSnapshotSent(to, undefined);
      sender.endIteration();
    }
  }

  /** Starts the member again, optionally with a different election timeout. */
  restart(electionTimeoutMs?: number): void {
    assert(!this.isUp, "only a stopped member can be restarted");
    this.isUp = true;
    this.appliedIndex = this.disk.base.lastIncludedIndex;
    this.raft = this.#start(electionTimeoutMs);
  }

  /** Ends an iteration: sends the messages and queues the disk writes. */
  endIteration(): void {
    while (this.isUp && this.raft.hasReady()) {
      const ready = this.raft.takeReady();
      for (const message of ready.messages) this.cluster.send(message);
      if (ready.vote !== undefined || ready.entries.length > 0 || ready.messagesAfterPersist.length > 0) {
        this.disk.queue.push({ vote: ready.vote, entries: ready.entries, messages: ready.messagesAfterPersist });
      }
      this.reads.push(...ready.readStates);
      this.logReads.push(...ready.logReads);
      for (const { to } of ready.snapshotSends) {
        this.cluster.snapshots.push({ from: this.id, to, term: this.raft.term, meta: this.disk.base });
      }
    }
    this.cluster.onIteration?.(this);
  }

  /** Begins an iteration at the member's current time. */
  beginIteration(): void {
    this.raft.advance(this.now, this.now + this.wallOffset);
  }

  advance(ms: number): void {
    this.now += ms;
    if (!this.isUp) return;
    this.beginIteration();
    this.endIteration();
  }

  /** Completes the oldest disk write. */
  persist(): boolean {
    const write = this.disk.queue.shift();
    if (write === undefined) return false;
    this.beginIteration();
    this.disk.write(write);
    for (const message of write.messages) this.cluster.send(message);
    if (write.vote !== undefined) this.raft.onVotePersisted(write.vote);
    const last = write.entries[write.entries.length - 1];
    if (last !== undefined) this.#onPersisted(last);
    this.endIteration();
    return true;
  }

  /**
   * A node runs no iteration for a write that Raft does not await, so every test checks that such
   * an iteration would be a no-op.
   */
  #onPersisted({ index, term }: Entry): void {
    const { raft } = this;
    const isUnawaited = !raft.awaitsDisk && !raft.hasReady();
    const { commitIndex } = raft;
    raft.onPersisted({ index, term });
    if (isUnawaited) assert(raft.commitIndex === commitIndex && !raft.hasReady(), "a write that is not awaited changes nothing");
  }

  step(message: Message): void {
    this.beginIteration();
    this.raft.step(message);
    this.endIteration();
  }

  /** `origin` is the member that has forwarded the write, if any. */
  propose(text: string, origin?: MemberId): Entry | undefined {
    this.beginIteration();
    const entry = this.raft.propose(commandRecord(text), "command");
    if (entry !== undefined && origin !== undefined) this.raft.awaitCommit(origin, entry.index);
    this.endIteration();
    return entry;
  }

  /** Applies the committed entries. */
  apply(): void {
    this.appliedIndex = this.raft.commitIndex;
    this.raft.onApplied(this.appliedIndex);
  }

  /** Takes a snapshot at an applied, persisted index, then discards the log through `discardThrough`. */
  snapshot(index: number, discardThrough: number): void {
    const entry = this.disk.entries[index - this.disk.firstIndex];
    assert(
      entry !== undefined && index <= this.raft.commitIndex && index <= this.disk.lastIndex,
      "a snapshot holds only committed entries",
    );
    const configuration = this.raft.configurationAt(index);
    this.disk.saveSnapshot({ lastIncludedIndex: index, lastIncludedTerm: entry.term, clockMs: entry.clockMs, configuration });
    this.disk.discard(discardThrough);
    this.beginIteration();
    this.raft.onDiscarded(discardThrough);
    this.endIteration();
  }

  /** Serves the oldest LogRead from disk. */
  serveLogRead(): boolean {
    const read = this.logReads.shift();
    if (read === undefined) return false;
    const first = read.from - this.disk.firstIndex;
    const entries: Entry[] = [];
    let bytes = 0;
    for (let i = first; i >= 0 && i < this.disk.entries.length && i <= read.through - this.disk.firstIndex; i++) {
      const entry = this.disk.entries[i] as Entry;
      bytes += entry.record.byteLength;
      if (entries.length > 0 && bytes > read.maxBytes) break;
      entries.push(entry);
    }
    this.beginIteration();
    this.raft.onLogRead(read.to, read.from, entries);
    this.endIteration();
    return true;
  }

  #start(electionTimeoutMs?: number): Raft {
    const { timing: configured = TIMING, limits = {}, random = staggeredRandom } = this.cluster.options;
    const tail = Math.max(1, Math.floor(this.disk.entries.length / 2));
    const recovered = this.disk.recover(tail);
    const { raft: Implementation = Raft } = this.cluster.options;
    const timing = { ...configured, electionTimeoutMs: electionTimeoutMs ?? configured.electionTimeoutMs };
    const { id, now } = this;
    const previousTimeoutMs = configured.electionTimeoutMs;
    return new Implementation({ id, recovered, timing, previousTimeoutMs, limits, random: random(this.letter), now });
  }
}

/** Gives A the shortest election timeout, B the next shortest, and so on. */
function staggeredRandom(letter: string): () => number {
  return () => (((letter.charCodeAt(0) - 65) % 8) / 8) * 2 ** 32;
}

export class TestCluster {
  readonly options: ClusterOptions;
  readonly members: Map<string, TestMember> = new Map();
  messages: Message[] = [];
  snapshots: InFlightSnapshot[] = [];
  /** Called after each iteration of a member. */
  onIteration: ((member: TestMember) => void) | undefined;
  /** Called with each message that a member sends. */
  onSend: ((message: Message) => void) | undefined;

  constructor(options: ClusterOptions) {
    this.options = options;
    for (const letter of options.letters)
      this.add(letter, options.configuration ?? createConfiguration({ voters: options.letters }));
  }

  /** Adds a member. Its log is empty after bootstrap unless `prepare` modifies its disk. */
  add(letter: string, configuration: Configuration, prepare?: (disk: TestDisk) => void): TestMember {
    const disk = new TestDisk({ lastIncludedIndex: 0, lastIncludedTerm: 0, clockMs: 0, configuration });
    prepare?.(disk);
    const member = new TestMember(this, letter, disk);
    this.members.set(letter, member);
    member.endIteration();
    return member;
  }

  member(letter: string): TestMember {
    const member = this.members.get(letter);
    assert(member !== undefined, `member ${letter} exists`);
    return member;
  }

  send(message: Message): void {
    this.onSend?.(message);
    this.messages.push(message);
  }

  advance(ms: number): void {
    for (const member of this.members.values()) member.advance(ms);
  }

  /** Delivers and returns the oldest matching message, or returns undefined if there is none. */
  deliverOne(matches: (message: Message) => boolean = () => true): Message | undefined {
    const at = this.messages.findIndex(matches);
    if (at === -1) return undefined;
    const [message] = this.messages.splice(at, 1) as [Message];
    this.deliver(message);
    return message;
  }

  deliver(message: Message): void {
    const member = this.members.get(letterOf(message.to));
    if (member?.isUp === true) member.step(message);
  }

  drop(matches: (message: Message) => boolean = () => true): number {
    const before = this.messages.length;
    this.messages = this.messages.filter((message) => !matches(message));
    return before - this.messages.length;
  }

  /** Delivers a whole snapshot to its receiver, which installs it. */
  deliverSnapshot(at = 0): boolean {
    const [transfer] = this.snapshots.splice(at, 1);
    if (transfer === undefined) return false;
    const { from, to, term, meta: snapshot } = transfer;
    const sender = this.member(letterOf(from));
    const receiver = this.member(letterOf(to));
    let installed = false;
    if (receiver.isUp) {
      receiver.step({ kind: "InstallSnapshot", from, to, term, snapshot });
      const install = receiver.raft.pendingSnapshot === undefined ? undefined : receiver.raft.beginSnapshotInstall(snapshot);
      if (install !== undefined) {
        while (receiver.disk.queue.length > 0) receiver.persist();
        if (install.resetLog) receiver.disk.reset(snapshot);
        else receiver.disk.saveSnapshot(snapshot);
        receiver.raft.onSnapshotInstalled(snapshot, install.resetLog);
        receiver.appliedIndex = Math.max(receiver.appliedIndex, snapshot.lastIncludedIndex);
        receiver.endIteration();
        installed = true;
      }
    }
    if (sender.isUp) {
      sender.beginIteration();
      sender.raft.onSnapshotSent(to, installed ? snapshot : undefined);
      sender.endIteration();
    }
    return true;
  }

  /**
   * Completes disk I/O and delivers snapshots and messages until the cluster is quiescent. Messages
   * for which `isDropped` returns true are dropped.
   */
  settle(isDropped: (message: Message) => boolean = () => false, maxSteps = 20_000): void {
    for (let steps = 0; steps < maxSteps; steps++) {
      let madeProgress = false;
      for (const member of this.members.values()) {
        if (!member.isUp) continue;
        madeProgress = member.persist() || madeProgress;
        madeProgress = member.serveLogRead() || madeProgress;
      }
      this.drop(isDropped);
      madeProgress = this.deliverOne() !== undefined || madeProgress;
      if (!madeProgress) madeProgress = this.deliverSnapshot();
      if (!madeProgress) return;
    }
    assert(false, "the cluster becomes quiescent");
  }

  /** Makes a member the leader of all that it can reach, by letting only its timer expire. */
  elect(letter: string): TestMember {
    const { electionTimeoutMs } = this.options.timing ?? TIMING;
    // After this long, no member rejects votes because of an earlier leader, and no other member's
    // timer has expired.
    for (const member of this.members.values()) {
      member.now += electionTimeoutMs;
    }
    const candidate = this.member(letter);
    candidate.advance(electionTimeoutMs * 2);
    this.settle();
    assert(candidate.raft.role === "leader", `${letter} is elected`);
    return candidate;
  }

  leaders(): readonly TestMember[] {
    return [...this.members.values()].filter(({ isUp, raft }) => isUp && raft.role === "leader");
  }
}
