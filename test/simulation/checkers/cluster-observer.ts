/**
 * Inspects every member after every event and notifies the invariants of what changed, so an
 * invariant costs nothing until something relevant happens.
 */
import type { MemberId } from "../../../src/core/raft/configuration.ts";
import type { SnapshotMeta } from "../../../src/core/raft/message.ts";
import type { Role } from "../../../src/core/raft/ready.ts";
import type { NodeInternals } from "../../../src/node/context/environment.ts";
import { decodeIdentity } from "../../../src/node/membership/identity/identity.ts";
import type { LogWrite, Recovered } from "../../../src/storage/storage.ts";
import { decodeRaftMessage } from "../../../src/transport/message-codec.ts";
import { DataModel } from "./history.ts";
import { AddressOnlyChange } from "../invariants/address-only-change.ts";
import { CommitOwnTerm } from "../invariants/commit-own-term.ts";
import { CommitDurability } from "../invariants/commit-durability.ts";
import { CommittedEntries } from "../invariants/committed-entries.ts";
import { DurableFirst } from "../invariants/durable-first.ts";
import { ElectedByQuorum } from "../invariants/elected-by-quorum.ts";
import { ElectionSafety } from "../invariants/election-safety.ts";
import { MonotonicIndexes } from "../invariants/monotonic-indexes.ts";
import { Timestamps } from "../invariants/timestamps.ts";
import { HistoryRetentionInvariant } from "../invariants/history-retention.ts";
import type { Invariant, MachineView, MemberView, RaftView } from "../invariants/invariant.ts";
import { LeaderAppendOnly } from "../invariants/leader-append-only.ts";
import { LeaderCompleteness } from "../invariants/leader-completeness.ts";
import { LeaseSafety } from "../invariants/lease-safety.ts";
import { LogMatching } from "../invariants/log-matching.ts";
import { MemberLog } from "../invariants/member-log.ts";
import { SingleBootstrap } from "../invariants/single-bootstrap.ts";
import { OneConfigurationAtATime } from "../invariants/one-configuration-at-a-time.ts";
import { OneVote } from "../invariants/one-vote.ts";
import { ReadIndexes } from "../invariants/read-indexes.ts";
import { ReplicasEqual } from "../invariants/replicas-equal.ts";
import { SnapshotConfiguration } from "../invariants/snapshot-configuration.ts";
import { StoreBehindLog } from "../invariants/store-behind-log.ts";
import { StateMachineSafety } from "../invariants/state-machine-safety.ts";
import type { StorageObserver } from "./observed-storage.ts";
import { FRAME_FORWARD } from "../../../src/node/frames/peer-frames.ts";
import type { FaultyMachine } from "../../../src/testing/test/faulty-process.ts";

/** The member on one machine, across restarts. */
class ObservedMember implements MemberView {
  readonly name: string;
  /** Empty until a joining node has an identity. */
  id: MemberId;
  readonly #machine: FaultyMachine;
  boot = 0;
  log = new MemberLog();
  readonly lostLogs: { readonly id: MemberId; readonly log: MemberLog }[] = [];
  inspect: (() => NodeInternals) | undefined;
  role: Role | undefined;
  term = 0;
  commitIndex = 0;
  configurationBefore: MemberView["configurationBefore"];
  termBefore = 0;
  appliedIndex = 0;
  revision = 0;
  persistedIndex = 0;
  lastMachine: MachineView | undefined;
  #sleepsBefore = 0;

  constructor(name: string, id: MemberId, machine: FaultyMachine) {
    this.name = name;
    this.id = id;
    this.#machine = machine;
  }

  now(): number {
    return this.#machine.now();
  }

  get hasSlept(): boolean {
    return this.#machine.suspendCount > this.#sleepsBefore;
  }

  onBoot(): void {
    this.boot++;
    this.inspect = undefined;
    this.role = undefined;
    this.lastMachine = undefined;
    this.#sleepsBefore = this.#machine.suspendCount;
  }

  get raft(): RaftView | undefined {
    return this.inspect?.().raft;
  }

  get machine(): MachineView | undefined {
    return this.inspect?.().machine;
  }
}

export class ClusterObserver {
  readonly model: DataModel = new DataModel();
  readonly elections: ElectionSafety = new ElectionSafety();
  readonly #members = new Map<string, ObservedMember>();
  readonly #invariants: readonly Invariant[];
  readonly #replicasEqual: ReplicasEqual;
  readonly history: HistoryRetentionInvariant;
  /** The IDs of all clusters whose bootstrap reached a disk. */
  readonly clusters: Set<string> = new Set();
  /** Called the first time that a member's disk holds an identity, or the start of a log. */
  onFirstWrite: ((name: string, kind: "identity" | "log") => void) | undefined;
  /** Called with the ID on a member's disk. */
  onMember: ((name: string, id: MemberId) => void) | undefined;
  /**
   * The first invariant violation. It is not thrown into the code under test, which would treat it
   * as its own error.
   */
  #failure: Error | undefined;

  constructor() {
    const committed = new CommittedEntries();
    this.history = new HistoryRetentionInvariant(() => this.model.now());
    this.#replicasEqual = new ReplicasEqual(this.model);
    // The invariant that records committed entries must come after all that read them.
    this.#invariants = [
      this.elections,
      new ElectedByQuorum(),
      new LeaseSafety(() => this.#members.values()),
      new LeaderAppendOnly(),
      new LogMatching(),
      new LeaderCompleteness(committed),
      new CommitOwnTerm(committed),
      new CommitDurability(committed, () => this.#members.values()),
      new ReadIndexes(committed),
      new MonotonicIndexes(),
      new OneVote(),
      new DurableFirst(),
      new OneConfigurationAtATime(),
      new SingleBootstrap(),
      new AddressOnlyChange(),
      new SnapshotConfiguration(),
      new StoreBehindLog(),
      new StateMachineSafety(committed),
      this.#replicasEqual,
      this.history,
      new Timestamps(),
    ];
  }

  /** Starts observing a new process on the machine: its internal state and all of its storage operations. */
  open(
    machine: FaultyMachine,
    id: MemberId,
  ): StorageObserver & {
    readonly observe: (inspect: () => NodeInternals) => void;
    readonly onRecovered: (recovered: Recovered) => void;
  } {
    const { name } = machine;
    const member = this.#members.get(name) ?? new ObservedMember(name, id, machine);
    this.#members.set(name, member);
    member.onBoot();
    const boot = member.boot;
    const isCurrent = (): boolean => member.boot === boot;
    return {
      observe: (inspect) => {
        if (isCurrent()) member.inspect = inspect;
      },
      onRecovered: (recovered) => {
        if (!isCurrent()) return;
        this.#check((invariant) => invariant.onRecovered?.(member, recovered));
        if (recovered.identity !== undefined) this.#recordIdentity(member, recovered.identity);
        if (recovered.log !== undefined) member.log.recover(recovered.log);
      },
      onWrite: (write: LogWrite) => {
        if (!isCurrent()) return;
        this.#check((invariant) => invariant.onWrite?.(member, write));
        member.log.write(write);
      },
      onPersisted: (write: LogWrite) => {
        if (!isCurrent()) return;
        member.log.persisted(write);
        const { vote } = write;
        if (vote !== undefined) this.#check((invariant) => invariant.onVotePersisted?.(member, vote));
      },
      onIdentity: (bytes: Uint8Array) => {
        if (!isCurrent()) return;
        this.#recordIdentity(member, bytes);
        this.onFirstWrite?.(name, "identity");
      },
      onBootstrapped: (meta: SnapshotMeta) => {
        if (!isCurrent()) return;
        member.log.bootstrap(meta);
        this.onFirstWrite?.(name, "log");
      },
      onSnapshotStart: (meta: SnapshotMeta, resetLog: boolean) => {
        if (!isCurrent()) return;
        this.#check((invariant) => invariant.onSnapshot?.(member, meta, resetLog));
        member.log.onSnapshotStart(meta, resetLog);
      },
      onStored: (meta: SnapshotMeta) => {
        if (isCurrent()) this.#check((invariant) => invariant.onStored?.(member, meta));
      },
      onSnapshotDone: (meta: SnapshotMeta, resetLog: boolean) => {
        if (isCurrent()) member.log.onSnapshotDone(meta, resetLog);
      },
    };
  }

  #recordIdentity(member: ObservedMember, bytes: Uint8Array): void {
    const identity = decodeIdentity(bytes);
    member.id = identity.memberId;
    if (identity.initialBase !== undefined) this.clusters.add(identity.clusterId);
    this.onMember?.(member.name, member.id);
    this.#check((invariant) => invariant.onIdentity?.(member, identity));
  }

  /** Returns whether this many members have the bootstrap configuration as their log's base. */
  isBootstrapped(count: number): boolean {
    return [...this.#members.values()].filter((member) => member.log.isBootstrapped).length >= count;
  }

  /** Records that the machine's disk was wiped, which voids its member's promises. */
  wiped(name: string): void {
    const member = this.#members.get(name);
    if (member === undefined) return;
    this.#check((invariant) => invariant.onWiped?.(member));
    member.lostLogs.push({ id: member.id, log: member.log });
    member.log = new MemberLog();
  }

  /** Records that the machine's process has exited. */
  closed(name: string): void {
    const member = this.#members.get(name);
    if (member !== undefined) member.inspect = undefined;
  }

  onFrame(name: string, to: MemberId, frame: Uint8Array): void {
    const type = frame[0] ?? 0;
    const member = this.#members.get(name);
    // Appends promise nothing, and are large.
    if (member === undefined || type === 0 || type >= FRAME_FORWARD || type === APPEND_ENTRIES_TYPE) return;
    const message = decodeRaftMessage(frame, { from: member.id, to });
    if (message === undefined) return;
    this.#check((invariant) => invariant.onSend?.(member, message));
  }

  #check(notify: (invariant: Invariant) => void): void {
    try {
      for (const invariant of this.#invariants) notify(invariant);
    } catch (error) {
      this.#failure ??= error as Error;
    }
  }

  /** Runs after each event. Throws if an invariant was violated. */
  checkInvariants(): void {
    for (const member of this.#members.values()) {
      if (member.inspect === undefined) continue;
      const { raft } = member.inspect();
      if (raft !== undefined && (raft.role !== member.role || raft.term !== member.term)) this.#roleChanged(member, raft);
    }
    for (const member of this.#members.values()) {
      if (member.inspect === undefined) continue;
      const { raft, machine } = member.inspect();
      if (raft !== undefined && raft.commitIndex !== member.commitIndex) {
        this.#check((invariant) => invariant.onCommit?.(member, raft, member.commitIndex));
        member.commitIndex = raft.commitIndex;
      }
      member.configurationBefore = raft?.configuration;
      member.termBefore = member.term;
      if (raft !== undefined && raft.persistedIndex !== member.persistedIndex) {
        this.#check((invariant) => invariant.onPersisted?.(member, raft));
        member.persistedIndex = raft.persistedIndex;
      }
      if (machine !== undefined && (machine !== member.lastMachine || machine.revision !== member.revision)) {
        this.#check((invariant) => invariant.onRevision?.(member, machine));
        member.revision = machine.revision;
      }
      if (machine !== undefined && (machine !== member.lastMachine || machine.appliedIndex !== member.appliedIndex)) {
        this.#check((invariant) => invariant.onApplied?.(member, machine, member.appliedIndex));
        if (member.lastMachine !== undefined && machine !== member.lastMachine) this.model.stateReplaced(member.name);
        member.lastMachine = machine;
        member.appliedIndex = machine.appliedIndex;
      }
    }
    if (this.#failure !== undefined) throw this.#failure;
  }

  #roleChanged(member: ObservedMember, raft: RaftView): void {
    const before = member.role === undefined ? undefined : { role: member.role, term: member.term };
    // A new process starts from what is on its disk.
    if (before === undefined) member.commitIndex = 0;
    this.#check((invariant) => invariant.onRole?.(member, raft, before));
    member.role = raft.role;
    member.term = raft.term;
  }

  /**
   * Compares the states of all members that have applied everything up to `index`. Returns how many
   * there are.
   */
  compareStates(index: number): number {
    let compared = 0;
    for (const member of this.#members.values()) {
      const machine = member.machine;
      if (machine === undefined || machine.appliedIndex !== index) continue;
      this.#replicasEqual.compareHashes(member, machine);
      compared++;
    }
    return compared;
  }
}

/** Duplicates the number in transport/message-codec.ts. A test checks that they match. */
export const APPEND_ENTRIES_TYPE = 3;
