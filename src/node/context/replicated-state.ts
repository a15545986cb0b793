/**
 * Defines what a node needs of the state that it replicates. The node, its applier and its
 * snapshots know no more of a state machine than this interface. There is one object for as long
 * as the node is open. When a snapshot is installed, its data take the place of the old ones
 * within that object.
 */
import type { BatchSession } from "../../core/batch.ts";
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import type { GrowthCost } from "../../core/kv/commands/growth-cost.ts";
import type { SpaceRefusal } from "../../core/kv/commands/no-space.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { EngineError } from "../../errors.ts";
import type { AccountsDoubt, CallId, FromNode, ToNode } from "./boundary.ts";
import type { CallHandlers, CallKind } from "./call-table.ts";
import type { PendingCalls } from "./node-part.ts";

/**
 * A committed entry. Without `commands` only its clock counts. Nobody may write to its bytes until
 * it is applied.
 */
export interface StateEntry {
  readonly index: number;
  readonly term: number;
  readonly clockMs: number;
  readonly commands: Uint8Array | undefined;
  readonly count: number;
  /** The entry is applied by the rules of this level (core/levels.ts). */
  readonly featureLevel: number;
  /** The numbers that the commands have in a client's session, if the state knows sessions. */
  readonly session: BatchSession | undefined;
  /** Names the callers of the commands (core/kv/accounts/caller.ts). */
  readonly callers?: Uint8Array | undefined;
}

/** A batch that the state itself wants proposed. Its header is not written yet. */
export interface StateBatch {
  readonly record: Uint8Array;
  readonly commands: number;
  /** The bytes that applying it frees at least. */
  readonly bytes: number;
}

/** The calls that the node serves itself, whatever it replicates. */
export type NodeCall =
  | "write"
  | "members"
  | "announce"
  | "renewLinks"
  | "certificates"
  | "moveLeader"
  | "changeMember"
  | "inspect"
  | "attach"
  | "cancel"
  | "close";

/** The handlers of the calls that a state serves. A call without a handler is refused. */
export type StateHandlers = Partial<CallHandlers<Exclude<CallKind, NodeCall>>>;

/** A state calls its node through this interface. */
export interface StateHost {
  post(message: FromNode): void;
  log(level: "info" | "warn" | "error", message: string, fields: Readonly<Record<string, string | number | boolean>>): void;
  /** Asks for a turn. */
  wake(): void;
  /** Stops the node and reports the error. */
  fail(error: EngineError): void;
  /**
   * Calls `serve` when this node has applied everything that the call's consistency demands.
   * Otherwise it fails the call.
   */
  read(call: ReadCall, now: number, serve: () => void): void;
  /** Proposes a write of the state itself, now or as soon as there is a leader. */
  write(write: OwnWrite): void;
  /**
   * Returns the lease clock as this member knows it. A leader writes this reading into the entries
   * that it proposes.
   */
  leaseClock(): number;
  /** Returns the feature level of the cluster, as the log of this member has it. */
  featureLevel(): number;
  /** Returns what this member could not know of the accounts when it was opened. */
  accountsDoubt(): AccountsDoubt;
  /** Remembers on disk whether auth is on. */
  noteAuth(isEnabled: boolean): void;
}

export type ReadCall = Pick<
  ToNode & { readonly kind: "read" },
  "call" | "consistency" | "minRevision" | "stalenessMsMax" | "timeoutMs"
>;

export interface ReplicatedState extends PendingCalls {
  /** It is false while the state is being restored. Then nothing is applied. */
  readonly isReady: boolean;
  readonly appliedIndex: number;
  /** The revision that is compared with a read's minRevision. */
  readonly revision: number;
  readonly clockMs: number;
  /** Begins to apply an entry. `call` waits for its results. Without a call, none are made. */
  begin(entry: StateEntry, call: CallId | undefined, delivery?: ResultDelivery): void;
  /**
   * Works on the entry, on up to this many records or commands. Returns true when the entry is
   * finished.
   */
  step(recordsMax: number): boolean;
  /**
   * Returns the results of the entry that was just finished, if they were wanted. It can be called
   * once.
   */
  results(): Uint8Array<ArrayBuffer>;
  /** Results of this size are on their way to the thread of a call. */
  onAnswered?(call: CallId, bytes: number): void;
  /** Returns whether the thread of a call has too many unread results to be sent a long one. */
  isBehind?(call: CallId): boolean;
  /**
   * Returns the reading of the lease clock at which something falls due next. An entry must then
   * carry that reading.
   */
  nextDue(): number | undefined;
  /**
   * Tidies a part of the memory. It is called between two entries, and returns true when there is
   * nothing left to tidy now.
   */
  maintain(): boolean;
  /**
   * The quotas bound these numbers: all logical bytes, the part of them that is history, and the
   * keys.
   */
  readonly usedBytes: number;
  readonly historyBytes: number;
  readonly keys: number;
  /** How many watches the state serves. */
  readonly watches?: number;
  /**
   * Tells how many commands of a batch can make the state larger. The batch may consist of any
   * bytes.
   */
  growth(record: Uint8Array, commands: number): "none" | "some" | "all";
  /** Returns what a batch adds to the state at most. The batch may consist of any bytes. */
  growthCost(record: Uint8Array, commands: number): GrowthCost;
  /**
   * Returns a copy of the batch in which all growing commands are replaced by refusals that every
   * member understands. Undefined if the state knows no such refusals.
   */
  withoutGrowth(record: Uint8Array, commands: number, refusal: SpaceRefusal): Uint8Array | undefined;
  /**
   * Makes a batch that frees `bytes` of history, or as much as is allowed. Undefined if there is
   * nothing to free.
   */
  compaction(bytes: number): StateBatch | undefined;
  /**
   * Makes the batch with which a leader keeps history within its limits, by age or number.
   * Undefined if nothing is due at this reading of the lease clock.
   */
  upkeep(clockMs: number): StateBatch | undefined;
  /**
   * The reading of the lease clock at which upkeep() will have something to propose if nothing else
   * happens.
   */
  readonly upkeepAt: number;
  /** The key-value data, if this state holds them. Only they can be kept in a record store. */
  readonly kv?: KvMachine;
  /**
   * Returns the present state as a stream, or undefined if that is not possible now. It is called
   * between two entries.
   */
  snapshot(): SnapshotSource | undefined;
  /** Begins a new state that is built from a stream beside the present one. */
  beginRestoring(meta: SnapshotMeta): StateRestoring;
  /** Replaces the present state by the one that was built. The log already names its snapshot. */
  replace(restored: StateRestoring, meta: SnapshotMeta): void;
  /**
   * Returns what a caller's thread needs to read without asking the node. What is added to it later
   * comes as messages of its own.
   */
  shared(): (FromNode & { readonly kind: "opened" })["shared"];
  /**
   * Raft's commit index or leader lease has changed. This is called before any message leaves that
   * depends on the change.
   */
  onRaftMoved(raft: Raft): void;
  onApplied(): void;
  /**
   * Publishes what callers' threads read without asking the node. With `raft` undefined the node
   * serves nothing.
   */
  publish(raft: Raft | undefined): void;
  /**
   * This node has applied everything that was committed when it first heard of a leader in this
   * opening. Returns true if something has waited for that.
   */
  onCaughtUp(now: number): boolean;
  /**
   * It is true while something waits for onCaughtUp(). Later writes and reads of this node's
   * callers wait behind it.
   */
  readonly holdsCalls: boolean;
  readonly handlers: StateHandlers;
  /** Continues work that takes several turns. Returns true if there is more to do at once. */
  pump(now: number): boolean;
  /** When pump() must be called next, at the latest. */
  deadline(): number;
  /** When expire() must be called next, at the latest. Infinity if no call of its own is needed. */
  readonly expireAt: number;
  /**
   * The data are wrong, or are right again. Wrong data are served to nobody. Calls that wait for them
   * fail with what `make` returns. replace() makes the data right again.
   */
  trust?(isRight: boolean, make: (mayHaveApplied: boolean) => EngineError): void;
  /** The node has ended. */
  close(): Promise<void>;
}

export interface SnapshotSource {
  /**
   * Returns up to `bytesMax` bytes, or none for now, or undefined at the end. One call must have
   * settled before the next one.
   */
  read(bytesMax: number): Uint8Array | undefined | Promise<Uint8Array | undefined>;
  /** Ends the reading, so that its revision can be freed. */
  cancel(): void;
}

/** A new state that is being built from a stream. */
export interface StateRestoring {
  /** Takes the next bytes. Returns what is wrong with them, or undefined. */
  write(bytes: Uint8Array): string | undefined;
  /** The stream has ended. Returns what is wrong with it, or undefined. */
  finish(meta: SnapshotMeta): string | undefined;
}

export interface OwnWrite {
  /** A command batch with free space for its headers. */
  readonly record: Uint8Array;
  readonly commands: number;
  readonly timeoutMs: number;
  done(results: Uint8Array): void;
  failed(error: EngineError): void;
}

/** How the results of a batch are delivered. The call "write" explains both fields. */
export interface ResultDelivery {
  readonly isWide: boolean;
  readonly isRelayed: boolean;
}
