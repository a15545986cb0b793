/** What the state machine offers the features that store unversioned records, and what it asks of them. */
import type { SpaceKind } from "../unversioned/space-budget.ts";
import type { MvccStore } from "./mvcc-store.ts";
import type { ByteWriter } from "../../bytes.ts";
import type { RecordCommand } from "../declarations/command-set.ts";
import type { RejectionCode, LimitExcess, CommandRejection } from "../rejections.ts";
import type { StorageUsage } from "./usage-counters.ts";
import type { RecordHeader, SnapshotRecord } from "../unversioned/record-format.ts";
import type { RecordRef } from "../table/table.ts";
import type { Caller } from "../auth/caller.ts";

/**
 * An entry does no optional work once it has written this many bytes of records, which stay in memory until it
 * ends. Otherwise, short commands that rewrite the same large records could exhaust the memory. Replicated.
 */
export const ENTRY_WRITTEN_BYTES_MAX: number = 16 << 20;

/** The state at the current entry and command. */
export interface RecordContext {
  readonly data: MvccStore;
  /** The revision of the last completed command. */
  readonly revision: number;
  /** The entry's index in the log. */
  readonly index: number;
  /** The entry's level (feature-levels.ts). */
  readonly featureLevel: number;
  /** The lease clock reading. */
  readonly clockMs: number;
  /** The cluster's wall clock, for due times and retention. */
  readonly wallMs: number;
  /** The clock of rate limits. Unlike the wall clock, it never steps. */
  readonly windowMs: number;
  /** Undefined for the application. */
  readonly caller: Caller | undefined;
  /** The caller, if it is a user of the auth store. */
  readonly user: string | undefined;
  /** Whether the entry has written ENTRY_WRITTEN_BYTES_MAX. */
  readonly isEntryFull: boolean;
  /** Whether respond() has an effect, so that the body is worth encoding. */
  readonly wantsResult: boolean;
  respond(succeeded: boolean, body: ByteWriter): void;
  reject(code: RejectionCode, lease?: string, max?: number): void;
  /** Rejects the command because of a user or prefix limit. */
  rejectExcess(excess: LimitExcess): void;
}

/** A feature's part of one state machine. It is as deterministic as the rest, and no input may make it throw. */
export interface FeatureMachine<Command extends RecordCommand = RecordCommand> {
  /** The types in the headers of its records, which no other feature uses. */
  readonly recordTypes: readonly number[];
  readonly spaceKinds: readonly SpaceKind[];
  /** Set if its records are in `data.evictable`. It must change nothing else. */
  readonly isEvictable?: true;
  /** Applies a valid and authorized command, and responds to it or rejects it. */
  apply(prefix: Uint8Array, command: Command): void;
  /** One of its records in WALL_TIMERS or WINDOW_TIMERS is due. It must do a bounded amount of work, and move or delete that. */
  onTimer(ref: RecordRef): void;
  /** Work that is due regardless of time. step() does a bounded part of it, and returns false if there is none. */
  readonly maintenance?: { readonly isPending: boolean; step(): boolean };
  /** Writes what it has put off until the entry's last command. It must take constant time. */
  onEntryEnd?(): void;
  /** A lease has expired or has been revoked. */
  onLeaseRemoved?(lease: string, cause: "expiry" | "revocation"): void;
  /** Returns the prefix of the records that depend on a lease. Using the lease requires write permission on it. */
  prefixOfLease?(lease: string): Uint8Array | undefined;
}

/** The machine of a feature whose commands a transaction may contain. All of them are checked before any runs. */
export interface TxnMachine<Command extends RecordCommand = RecordCommand> {
  /** Precedes the first check of each transaction. */
  beginTxn?(): void;
  checkInTxn(prefix: Uint8Array, command: Command): CommandRejection | undefined;
  /** Returns what the command counts toward user and prefix limits, and a key that they apply to. */
  growthInTxn(prefix: Uint8Array, command: Command): (StorageUsage & { readonly key: Uint8Array }) | undefined;
  /** Returns whether the command had an effect, or bytes such as the ID of the existing record that has absorbed it. */
  runInTxn(prefix: Uint8Array, command: Command): boolean | Uint8Array;
  /** Follows the last operation of a transaction that has run. */
  endTxn?(): void;
}

/** Validates a feature's records while a snapshot is restored. */
export interface RecordValidator {
  /** Returns whether the record is one of this feature's, and is valid by itself. */
  isValid(record: SnapshotRecord): boolean;
  /** Returns whether a valid record may have a negative tiebreak. By default none may. */
  hasSignedTiebreak?(header: RecordHeader): boolean;
  /** Returns false if a valid record of this feature conflicts with the earlier ones. */
  accepts?(record: SnapshotRecord): boolean;
}
