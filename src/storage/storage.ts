/**
 * A member's storage as seen by its node: the log, the record store that the log references, and
 * the member's identity. Calls are asynchronous because the disk thread performs the I/O, giving
 * priority to the log. Only appendInline() writes in the caller's thread. After a failure every
 * call rejects; see `failed`.
 */
import type { LatencyCounts } from "../core/latency-histogram.ts";
import type { Entry } from "../core/raft/entry.ts";
import type { SnapshotMeta } from "../core/raft/message.ts";
import type { RecoveredLog, Vote } from "../core/raft/ready.ts";
import type { EngineError } from "../errors.ts";
import type { DiscardedTail } from "./storage-errors.ts";

/** The value of the option `recordStore`, with a module as a specifier that import() accepts. It is valid JSON. */
export type BackendSetting = "segments" | "sqlite" | { readonly module: string; readonly options?: unknown };

/** One log write, all of which becomes durable together. */
export interface LogWrite {
  readonly vote: Vote | undefined;
  /**
   * Entries with consecutive indexes. If the log already has an entry at the first index, the write
   * replaces it and all that follow. For example, if the log ends at 7, writing entry 5 removes the
   * old entries 5, 6 and 7.
   */
  readonly entries: readonly Entry[];
}

/** The log alone. The conformance suite in log-store-suite.ts tests this interface. */
export interface LogStore {
  readonly firstIndex: number;
  readonly lastIndex: number;
  /**
   * Resolves when this write and all earlier ones are durable (fdatasync). Writes issued during a
   * sync share the next one (group commit). Rejects with INVALID_ARGUMENT if the write would leave
   * a gap or a term would decrease.
   */
  append(write: LogWrite): Promise<void>;
  /**
   * Returns the entries from `from` to `through`, inclusive. Returns fewer if they would exceed
   * `maxBytes` bytes, but always at least one. Rejects with INVALID_ARGUMENT if the range is not in
   * the log.
   */
  read(range: { readonly from: number; readonly through: number; readonly maxBytes: number }): Promise<readonly Entry[]>;
  /**
   * Removes entries up to and including `through`. Some may remain, because only whole files are
   * removed. Entries after the state that the log references are never removed.
   */
  discard(through: number): Promise<void>;
  close(): Promise<void>;
}

/** Describes the state that a record store holds. */
export interface StoreHeader {
  /** The last entry that the state includes, with its term, configuration and clock. */
  readonly meta: SnapshotMeta;
  /** Total size of the pages, in bytes (snapshot-stream.ts). */
  readonly pageBytes: number;
  /**
   * True if the pages hold the whole state as a snapshot stream. False if the store holds records,
   * and the pages hold only the rest of the state.
   */
  readonly isSnapshot: boolean;
  /** The approximate size of the records, for progress reports. A snapshot store has none. */
  readonly recordBytes?: number;
  /** The number of keys, for sizing their index, if it is known. */
  readonly keys?: number | undefined;
  /** The same for the records without history. */
  readonly records?: { readonly unversioned: number; readonly evictable: number };
}

/** The number keys from `start` (inclusive) to `end` (exclusive). */
export interface StoreRange {
  readonly start: Uint8Array;
  readonly end: Uint8Array;
  /** Allows any order instead of key order, so that the files can be read sequentially. */
  readonly isUnordered?: boolean;
}

export interface StoreWrite {
  readonly last: boolean;
  readonly header?: StoreHeader;
  /** For a batch of one part. The default store then rejects a key that it already has, with INVALID_ARGUMENT. */
  readonly isInsertOnly?: boolean;
}

/** One of this member's record stores, as seen by the node. See records/record-store.ts. */
export interface StateStore {
  /** The name by which the log references this store. */
  readonly file: string;
  /** The header of the last complete batch that had one, or undefined before the first. */
  readonly header: StoreHeader | undefined;
  /**
   * Writes one part of a batch (records/store-format.ts). The batch takes effect when its last part
   * is written. The last part may carry a `header` that describes the store's state from then on.
   * The caller must not touch `part` until the promise settles. Everything in a batch must already
   * be synced in the log, because the store must never be ahead of the log.
   */
  write(part: Uint8Array, batch: StoreWrite): Promise<void>;
  /**
   * Makes this store the starting point of recovery. Syncs all batches so far, appends a log record
   * that references the store and its state, and then removes the previously referenced store.
   *
   * `resetLog` drops the whole log, for a state from the leader that the log does not contain.
   * Without it, the log must contain the state's last included entry, or this rejects with
   * INVALID_ARGUMENT.
   */
  activate(options: { readonly resetLog: boolean }): Promise<void>;
  /**
   * Reads the records of a range, as of the first call to the returned function. Each call returns the next part, or undefined
   * at the end. `recycled` is an earlier part that the caller has finished with, whose memory is reused.
   */
  read(range: StoreRange): (recycled?: Uint8Array) => Promise<Uint8Array | undefined>;
  /** Removes a store that the log never referenced. A no-op after activate(). */
  abandon(): Promise<void>;
}

export interface Recovered {
  /** The bytes saved by saveIdentity(), or undefined in a new directory. */
  readonly identity: Uint8Array | undefined;
  /**
   * The recovered log, or undefined if neither bootstrap() nor StateStore.activate() created one.
   */
  readonly log: RecoveredLog | undefined;
  /** Whether these are not the files of the last recordOrigin(), but copies of them. */
  readonly isCopy?: boolean | undefined;
  readonly discarded?: readonly DiscardedTail[];
}

export interface Storage extends LogStore {
  readonly recovered: Recovered;
  /** The backend that holds the log and the stores. Undefined without a disk. */
  readonly backend?: { readonly name: string; readonly setting: BackendSetting } | undefined;
  /** See DataDirectoryLock.isFallback. */
  readonly hasFallbackLock?: boolean;
  /**
   * Inline append: writes and syncs entries synchronously, blocking the caller's thread, if they
   * are small and the disk is fast and idle (log/inline-appender.ts). Returns false if the entries are
   * not durable, in which case the caller must immediately pass the same entries to append().
   */
  appendInline?(entries: readonly Entry[]): boolean;
  /**
   * The store that the log references, or undefined if the log still starts from the empty
   * bootstrap state.
   */
  readonly store: StateStore | undefined;
  /** Creates an empty store, which can replace the one that the log currently references. */
  createStore(): Promise<StateStore>;
  /**
   * Bootstraps a new member's log, with an empty state at entry meta.lastIncludedIndex. The log is
   * durable when the promise resolves.
   *
   * A log with no entries and no vote may be bootstrapped again. It keeps any store that it
   * references, which must then hold the state at entry meta.lastIncludedIndex. Rejects with
   * INVALID_ARGUMENT if the log cannot be bootstrapped again.
   */
  bootstrap(meta: SnapshotMeta): Promise<void>;
  /**
   * Replaces the identity atomically. The new one is durable when the promise resolves. If it rejects
   * with NO_SPACE while the disk is `full`, restoreReserve() saves it once there is space.
   */
  saveIdentity(bytes: Uint8Array): Promise<void>;
  /** Records that these files are the member's own, now and again when it closes. Does nothing on a full disk. */
  recordOrigin?(): Promise<void>;
  /**
   * Moves the files of a directory that was opened as corrupt into its subdirectory `name`, and
   * saves a new identity. Until then, such a storage rejects every other call. Absent for storage
   * without a disk.
   */
  archiveCorrupt?(name: string, identity: Uint8Array): Promise<void>;
  /** Size in bytes of the log after its base. The node uses this to decide when to advance the base. */
  readonly logBytes: number;
  /** Size in bytes of the rest of the log. Only followers can need these entries. */
  readonly oldLogBytes: number;
  readonly diskBytes: number;
  /**
   * Counts and latencies of log syncs and store batches since the storage was opened. Undefined
   * without a disk.
   */
  readonly times?: { readonly sync: LatencyCounts; readonly commit: LatencyCounts };
  /** Latency of the last fdatasync, in milliseconds. */
  readonly syncMs: number;
  /**
   * Whether the disk is full. The log then uses its reserved space, of which `reserveBytes` remain,
   * so the node should write only what it must. If a write does not fit there either,
   * `reserveBytes` is 0, and it and all later writes wait until restoreReserve() finds space.
   */
  readonly full: boolean;
  readonly reserveBytes: number;
  /** Sets the listener for changes of `full`, replacing the previous one. */
  onFullChange(listener: () => void): void;
  /**
   * Tries to reserve one more slice of space on a full disk. Returns true if there was space and
   * the caller should call again immediately. The last slice clears `full`.
   */
  restoreReserve(): Promise<boolean>;
  /**
   * Releases a part of `reserveBytes` on a full disk, so that the store has space for a batch. The built-in
   * log does so only once until `full` clears. Once the store has caught up with the current log,
   * discard() can remove those entries. Do not call restoreReserve() before then, because it would take
   * the space back.
   */
  releaseReserveAndRoll(): Promise<void>;
  /** On a full disk, makes space for a snapshot, which will replace the log and the store. */
  releaseHalfOfReserve(): Promise<void>;
  /**
   * Resolves with DISK_FAILED, NO_SPACE or CORRUPT if a file operation fails or a file is corrupt.
   * Every later call rejects with the same error.
   */
  readonly failed: Promise<EngineError>;
}
