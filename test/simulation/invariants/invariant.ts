/**
 * The interface between invariants and the simulation. Each invariant has its own file in this
 * directory, checks events as they happen, and throws CheckFailure at the first violation. It keeps
 * its own records, and reads no member state other than the fields declared here.
 */
import type { SnapshotView } from "../../../src/core/kv/state/snapshot-view.ts";
import type { Configuration, MemberId } from "../../../src/core/raft/configuration.ts";
import type { Message, SnapshotMeta } from "../../../src/core/raft/message.ts";
import type { Role, Vote } from "../../../src/core/raft/ready.ts";
import type { Identity } from "../../../src/node/context/node-context.ts";
import type { LogWrite, Recovered } from "../../../src/storage/storage.ts";
import type { Table } from "../../../src/core/kv/table/table.ts";
import type { MemberLog } from "./member-log.ts";

/** The part of a member's Raft state that invariants inspect. */
export interface RaftView {
  readonly role: Role;
  readonly term: number;
  readonly commitIndex: number;
  readonly firstIndex: number;
  readonly lastIndex: number;
  readonly persistedIndex: number;
  readonly configuration: Configuration;
  readonly configurationIndex: number;
  termAt(index: number): number | undefined;
  leaseUntil(): number;
}

/** The part of a member's state machine that invariants inspect. */
export interface MachineView {
  readonly appliedIndex: number;
  readonly revision: number;
  readonly compactRevision: number;
  readonly clockMs: number;
  /** Whether an entry is being applied. */
  readonly applying: boolean;
  readonly table: Table;
  timeOf(revision: number): number | undefined;
  revisionAt(timeMs: number): number | undefined;
  copy(): SnapshotView;
}

export interface MemberView {
  /** The member's configuration and term before the current event. */
  readonly configurationBefore: Configuration | undefined;
  readonly termBefore: number;
  readonly name: string;
  readonly id: MemberId;
  /** How many times the member has been opened. */
  readonly boot: number;
  readonly log: MemberLog;
  /** The logs of disks that the machine has since lost. They were acknowledged while they existed. */
  readonly lostLogs: readonly { readonly id: MemberId; readonly log: MemberLog }[];
  /** The monotonic clock of the member's machine. */
  now(): number;
  /** Whether the machine has been suspended since the process started. */
  readonly hasSlept: boolean;
  /** Undefined until startup has progressed far enough. */
  readonly raft: RaftView | undefined;
  readonly machine: MachineView | undefined;
}

export interface Invariant {
  /** The data directory was opened. `member.log` still holds the previous state. */
  onRecovered?(member: MemberView, recovered: Recovered): void;
  /** The identity was saved to the member's disk, or found there. */
  onIdentity?(member: MemberView, identity: Identity): void;
  /** The member's disk was wiped. */
  onWiped?(member: MemberView): void;
  /** Called before `member.log` records the write. */
  onWrite?(member: MemberView, write: LogWrite): void;
  /** The term and vote are durable. */
  onVotePersisted?(member: MemberView, vote: Vote): void;
  /** Called when the message is sent. `to` is the receiver's ID. */
  onSend?(member: MemberView, message: Message): void;
  /** The role or term has changed since the last event. */
  onRole?(member: MemberView, raft: RaftView, before: { readonly role: Role; readonly term: number } | undefined): void;
  onCommit?(member: MemberView, raft: RaftView, before: number): void;
  onPersisted?(member: MemberView, raft: RaftView): void;
  /** The log is about to reference a snapshot. */
  onSnapshot?(member: MemberView, meta: SnapshotMeta, resetLog: boolean): void;
  /** A batch is about to advance the referenced record store to the state after this entry. */
  onStored?(member: MemberView, meta: SnapshotMeta): void;
  /** The revision has changed since the last event, possibly to one in the middle of an entry. */
  onRevision?(member: MemberView, machine: MachineView): void;
  onApplied?(member: MemberView, machine: MachineView, before: number): void;
}
