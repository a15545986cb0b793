/**
 * Defines what an invariant sees. Each invariant is a file of its own in this folder. It checks
 * things as they happen, and throws CheckFailure at the first event that breaks it. It keeps its
 * own records, and reads nothing of the members' code but the fields that are named here.
 */
import type { SnapshotBasis } from "../../core/kv/state/snapshot-basis.ts";
import type { Configuration, MemberId } from "../../core/raft/configuration.ts";
import type { Message, SnapshotMeta } from "../../core/raft/message.ts";
import type { Role, Vote } from "../../core/raft/ready.ts";
import type { Identity } from "../../node/context/node-context.ts";
import type { LogWrite, Recovered } from "../../storage/storage.ts";
import type { Table } from "../../core/kv/table/table.ts";
import type { MemberLog } from "./member-log.ts";

/** The part of a member's Raft that invariants look at. */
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

/** The part of a member's state machine that invariants look at. */
export interface MachineView {
  readonly appliedIndex: number;
  readonly revision: number;
  readonly compactRevision: number;
  readonly clockMs: number;
  /** It is true while an entry is being applied. */
  readonly applying: boolean;
  readonly table: Table;
  copy(): SnapshotBasis;
}

export interface MemberView {
  /** The configuration that the member had before the present event. */
  readonly configurationBefore: Configuration | undefined;
  readonly name: string;
  readonly id: MemberId;
  /** Counts how many times the member was opened. */
  readonly boot: number;
  readonly log: MemberLog;
  /**
   * The logs of disks that the machine has lost since. They were acknowledged while they were
   * there.
   */
  readonly lostLogs: readonly { readonly id: MemberId; readonly log: MemberLog }[];
  /** The monotonic clock of the member's machine. */
  now(): number;
  /** It is true if the machine was suspended since the process began. */
  readonly hasSlept: boolean;
  /** It is undefined until the opening has come so far. */
  readonly raft: RaftView | undefined;
  readonly machine: MachineView | undefined;
}

export interface Invariant {
  /** The data directory was opened. `member.log` still holds what was known before. */
  onRecovered?(member: MemberView, recovered: Recovered): void;
  /** The identity is on the member's disk, or was found there. */
  onIdentity?(member: MemberView, identity: Identity): void;
  /** The member's disk is gone. */
  onWiped?(member: MemberView): void;
  /** Called before `member.log` takes the write in. */
  onWrite?(member: MemberView, write: LogWrite): void;
  /** Term and vote are on disk. */
  onVotePersisted?(member: MemberView, vote: Vote): void;
  /** Called when the message leaves. `to` is the receiver's id. */
  onSend?(member: MemberView, message: Message): void;
  /** Role or term have changed since the last event. */
  onRole?(member: MemberView, raft: RaftView, before: { readonly role: Role; readonly term: number } | undefined): void;
  onCommit?(member: MemberView, raft: RaftView, before: number): void;
  onPersisted?(member: MemberView, raft: RaftView): void;
  /** The log is about to name a snapshot. */
  onSnapshot?(member: MemberView, meta: SnapshotMeta, resetLog: boolean): void;
  /**
   * A batch is about to bring the record store that the log names to the state after this entry.
   */
  onStored?(member: MemberView, meta: SnapshotMeta): void;
  /**
   * The data are at another revision than after the last event. That can be a revision within an
   * entry.
   */
  onRevision?(member: MemberView, machine: MachineView): void;
  onApplied?(member: MemberView, machine: MachineView, before: number): void;
}
