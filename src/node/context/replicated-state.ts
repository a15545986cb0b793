/**
 * What a node's components see of its key-value state, which data/kv-state.ts implements on top of several of them.
 * One object lives for as long as the node is open, and installing a snapshot replaces the data within it.
 */
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import type { PackedTable } from "../../core/kv/table/packed-table.ts";
import type { GrowthCost } from "../../core/kv/commands/growth-cost.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { EngineError } from "../../errors.ts";
import type { FeatureFinding } from "../../protocol/diagnostics-messages.ts";
import type { ReadCall, AuthStaleness, CallId, FromNode, SharedMemory } from "../../protocol/messages.ts";
import type { CallHandlers, CallKind } from "../../protocol/call-table.ts";
import type { PendingCalls } from "./node-component.ts";
import type { InternalWrite } from "../../protocol/internal-write.ts";
import type { MachineEntry } from "../../core/kv/machine/entry-applier.ts";

/** A batch that the state itself wants proposed. Its header is not yet written. */
export interface StateBatch {
  readonly record: Uint8Array;
  readonly commands: number;
  /** Minimum number of bytes that applying it frees. */
  readonly bytes: number;
}

/** The calls that the node serves itself. */
export type NodeCall =
  | "write"
  | "members"
  | "announce"
  | "reloadPeerTls"
  | "certificates"
  | "moveLeader"
  | "changeMember"
  | "inspect"
  | "diagnostics"
  | "threadReport"
  | "backupPosition"
  | "backupEntries"
  | "backupTail"
  | "backupReport"
  | "ledgerReport"
  | "prepareToStop"
  | "attach"
  | "cancel"
  | "close";

/** Handlers for the calls that the state serves. The features' services serve the rest. */
export type StateHandlers = Partial<CallHandlers<Exclude<CallKind, NodeCall>>>;

/** The interface through which a state calls its node. */
export interface StateHost {
  post(message: FromNode): void;
  log(level: "info" | "warn" | "error", message: string, fields: Readonly<Record<string, string | number | boolean>>): void;
  /**
   * Calls `serve` once this node has applied everything that the call's consistency requires, or
   * else fails the call.
   */
  read(call: ReadCall, now: number, serve: () => void): void;
  /** Proposes an internal write, now or as soon as there is a leader. */
  write(write: InternalWrite): void;
  /**
   * Returns this member's reading of the lease clock, which a leader stamps on the entries that it
   * proposes.
   */
  leaseClock(): number;
  /** Returns when a quorum last confirmed that this member leads in the term, or undefined if it does not. */
  leadershipConfirmedAt(term: number): number | undefined;
  /** Returns the cluster's feature level according to this member's log. */
  featureLevel(): number;
  /** Empty until the cluster has been bootstrapped. */
  clusterId(): string;
  /** Returns how stale this member's auth store may have been at startup. */
  authStaleness(): AuthStaleness;
  saveAuthEnabled(isEnabled: boolean): void;
}

export interface ReplicatedState extends PendingCalls {
  readonly appliedIndex: number;
  /** The revision that a read's minRevision is compared with. */
  readonly revision: number;
  readonly clockMs: number;
  /** Starts applying an entry. Results are produced only if a `call` is waiting for them. */
  begin(entry: MachineEntry, call: CallId | undefined, delivery?: ResultDelivery): void;
  /** Applies up to this many records or commands of the entry. Returns true when the entry is finished. */
  step(maxRecords: number): boolean;
  /** Returns the results of the entry just finished, if they were requested. May be called only once. */
  results(): Uint8Array<ArrayBuffer>;
  /** The bytes that each thread has been sent but has not consumed. Channels share this limit with reads. */
  readonly unread: {
    freeBytes(call: CallId): number;
    /** Returns whether the calling thread has too many unread results to accept a large one. */
    isFarBehind(call: CallId): boolean;
    onSent(call: CallId, bytes: number): void;
  };
  /** Reports that results of this size are being sent to a call's thread. */
  onResultsSent(call: CallId, bytes: number): void;
  /** The quantities that quotas limit: total logical bytes, the history among them, and the key count. */
  readonly usedBytes: number;
  readonly historyBytes: number;
  readonly keys: number;
  readonly quota: { readonly enforcedBytes: number };
  /** Returns how much of a quota of this size only records may use. */
  reservedBytes(maxDataBytes: number): number;
  /** Number of active watches. */
  readonly watches: number;
  /** Returns an upper bound on what a batch adds to the state. Safe on arbitrary bytes. */
  growthCost(record: Uint8Array, commands: number): GrowthCost;
  /**
   * Builds a batch that frees `bytes` of history, or as much as is allowed. Undefined if there is
   * nothing to free.
   */
  compaction(bytes: number): StateBatch | undefined;
  /**
   * Builds the batch with which a leader enforces history retention, or advances stored schedules. Undefined if
   * nothing is due at this lease clock reading. Schedules wait while the disk is full, because they would use up its reserve.
   */
  leaderBatch(clockMs: number, isDiskFull: boolean): StateBatch | undefined;
  /** The lease clock reading at which leaderBatch() will next have something to propose, absent other changes. */
  leaderBatchAt(isDiskFull: boolean): number;
  /** Returns the features' findings for the doctor. */
  diagnose(now: number): readonly FeatureFinding[];
  readonly oldestRevisionAgeMs: number;
  readonly kv: KvMachine;
  /** Returns the current state as a stream. Called between entries. */
  snapshot(): SnapshotSource;
  /** Replaces the current state with the restored one. The log already references its snapshot. */
  replace(restored: { readonly kv: KvMachine; readonly table: PackedTable }): void;
  /**
   * Returns what a caller's thread needs to read without going through the node. Later additions
   * arrive as separate messages.
   */
  shared(): SharedMemory;
  /**
   * Called when Raft's commit index or leader lease changes, before any message that depends on the
   * change is sent.
   */
  onRaftAdvanced(raft: Raft): void;
  onApplied(): void;
  /**
   * Publishes what callers' threads read without going through the node. If `raft` is undefined,
   * the node serves nothing.
   */
  publish(raft: Raft | undefined): void;
  /** Lets callers' threads read leased records under this lease. */
  publishReadLease(lease: ReadLease): void;
  readonly leaseClients: LeaseClients;
  /** No read lease can miss the unversioned writes up to this sequence number any longer. */
  onPublished(sequence: number): void;
  /**
   * Called once this node has applied everything that was committed when it first heard from a
   * leader since opening. Returns whether anything was waiting for that.
   */
  onCaughtUp(now: number): boolean;
  /**
   * True while something is waiting for onCaughtUp(). Later writes and reads from local callers
   * queue behind it.
   */
  readonly holdsCalls: boolean;
  readonly handlers: StateHandlers;
  /** Continues work that spans several iterations. Returns whether more can be done immediately. */
  pump(now: number): boolean;
  /** Returns the latest time for the next pump(). */
  deadline(): number;
  /** The latest time for the next expire(), or Infinity if no dedicated call is needed. */
  readonly expireAt: number;
  /**
   * Marks the data as diverged or as trustworthy again. Diverged data is never served, and calls
   * waiting for it fail with the error from `createError`. replace() also restores trust.
   */
  setTrusted(isTrusted: boolean, createError: (mayHaveApplied: boolean) => EngineError): void;
}

export interface SnapshotSource {
  /**
   * Returns up to `maxBytes` bytes, possibly none for now, or undefined at the end. They are valid until
   * the next call.
   */
  read(maxBytes: number): Uint8Array | undefined;
  /** Stops reading, so that the pinned revision can be freed. */
  cancel(): void;
}

/** How a batch's results are delivered. The fields are documented on the "write" call in protocol/messages.ts. */
export interface ResultDelivery {
  readonly isWide: boolean;
  readonly isRelayed: boolean;
}

/** Allows local reads of leased records once `index` is applied, while both clocks are before their limits (read-leases.ts). */
export interface ReadLease {
  readonly index: number;
  readonly until: number;
  readonly wallUntil: number;
}

/** The entries that no read under a lease can miss: those up to `index`, except a few that wait for a client. */
export interface Coverage {
  readonly index: number;
  readonly except: readonly number[];
}

/** The clients to which a member has passed its read lease on. */
export interface LeaseClients {
  /** Returns the entries that neither this member nor any of its clients can miss. */
  coverage(now: number): Coverage;
  /** When the last result of coverage() may grow, unless an entry is applied first. */
  readonly coverageGrowsAt: number;
}
