/**
 * A member's disk as its node sees it: the log, the record store that the log names, and the
 * member's identity. The calls are asynchronous, because the disk thread makes the file calls. It
 * serves the log first. Only appendAtOnce() writes in the caller's thread. After a failure every
 * call rejects: see `failed`.
 */
import type { CallTimes } from "../core/time-histogram.ts";
import type { Entry } from "../core/raft/entry.ts";
import type { SnapshotMeta } from "../core/raft/message.ts";
import type { RecoveredLog, Vote } from "../core/raft/ready.ts";
import type { EngineError } from "../errors.ts";
import type { DiscardedTail } from "./storage-failure.ts";

/** One write of the log. All of it becomes durable together. */
export interface LogWrite {
  readonly vote: Vote | undefined;
  /**
   * The entries have consecutive indexes. If the log already has an entry with the first index, the
   * write replaces that entry and all after it. For example, if the log ends at 7, a write of entry
   * 5 removes the old entries 5, 6 and 7.
   */
  readonly entries: readonly Entry[];
}

/** The log alone. The conformance suite in log-store-suite.ts tests this interface. */
export interface LogStore {
  readonly firstIndex: number;
  readonly lastIndex: number;
  /**
   * Resolves when this write and all writes before it are on disk (fdatasync). Writes that are made
   * during a sync share the next one. Rejects with INVALID_ARGUMENT if the write would leave a gap,
   * or if a term goes back.
   */
  append(write: LogWrite): Promise<void>;
  /**
   * Returns the entries from `from` to `through`, both included. It returns fewer if they would
   * exceed `bytesMax` bytes, but always at least one. Rejects with INVALID_ARGUMENT if the range is
   * not in the log.
   */
  read(range: { readonly from: number; readonly through: number; readonly bytesMax: number }): Promise<readonly Entry[]>;
  /**
   * Removes entries up to and including `through`. Some of them may stay, because files are removed
   * as a whole. Entries after the state that the log names always stay.
   */
  discard(through: number): Promise<void>;
  close(): Promise<void>;
}

/** Describes the state that a record store holds. */
export interface StoreHeader {
  /** The last entry that the state includes, with its term, configuration and clock. */
  readonly meta: SnapshotMeta;
  /** The length of all pages together, in bytes (image.ts). */
  readonly pageBytes: number;
  /**
   * It is true if the pages hold the whole state, as a stream. It is false if the store holds
   * records, and the pages hold only the rest of the state.
   */
  readonly isImage: boolean;
}

/**
 * A record store of this member, as the node writes and reads it. records/record-store.ts says what
 * a record store is.
 */
export interface StateStore {
  /** The name that the log uses for this store. */
  readonly file: string;
  /** The header of the last complete batch that had one. It is undefined before the first. */
  readonly header: StoreHeader | undefined;
  /**
   * Writes one part of a batch (records/store-format.ts). The batch takes effect when its last part
   * is written. The last part may come with a `header`, which describes the state that the store
   * holds from then on. The caller must not use the bytes of `part` until the promise settles.
   * Everything in a batch must already be synced in the log, because the store must never be ahead
   * of the log.
   */
  write(part: Uint8Array, batch: { readonly last: boolean; readonly header?: StoreHeader }): Promise<void>;
  /**
   * Makes recovery start from this store. All batches so far are synced first. Then the log gets a
   * record that names the store and the state in it, and the store that was named before is
   * removed.
   *
   * With `resetLog` the whole log is dropped. This is for a state from the leader that the log does
   * not contain. Without it, the log must hold the last entry that the state includes. Otherwise
   * this rejects with INVALID_ARGUMENT.
   */
  name(options: { readonly resetLog: boolean }): Promise<void>;
  /**
   * Reads the records with keys from `start` up to, but not including, `end`, in the order of their
   * keys. Each call of the returned function gives the next part, and undefined at the end. The
   * records are shown as they were at its first call. `done` is an earlier part that the caller no
   * longer uses. Its memory is used for a later part.
   */
  read(range: { readonly start: Uint8Array; readonly end: Uint8Array }): (done?: Uint8Array) => Promise<Uint8Array | undefined>;
  /** Removes a store that was never named. After name() it does nothing. */
  abandon(): Promise<void>;
}

export interface Recovered {
  /** The bytes that saveIdentity() saved. It is undefined in a new directory. */
  readonly identity: Uint8Array | undefined;
  /**
   * The log as it was found. It is undefined if neither found() nor StateStore.name() has begun
   * one.
   */
  readonly log: RecoveredLog | undefined;
  readonly discarded?: readonly DiscardedTail[];
}

export interface Storage extends LogStore {
  readonly recovered: Recovered;
  /**
   * Writes and syncs entries before it returns, if they are short and the disk is quick and idle
   * (log/lent-tail.ts). The caller's thread is blocked meanwhile. Returns false if the entries are
   * not durable. Then the caller must pass the same entries to append() at once.
   */
  appendAtOnce?(entries: readonly Entry[]): boolean;
  /**
   * The store that the log names. It is undefined if the log still begins with the empty state of
   * its founding.
   */
  readonly store: StateStore | undefined;
  /** Creates an empty store, which can take the place of the one that the log names now. */
  createStore(): Promise<StateStore>;
  /**
   * Begins the log of a new member, with an empty state at entry meta.lastIncludedIndex. The log is
   * durable when the promise resolves.
   *
   * A log without entries and without a vote may be begun again. If it names a store, it keeps that
   * store, which must then hold the state at entry meta.lastIncludedIndex. Rejects with
   * INVALID_ARGUMENT if the log cannot be begun again.
   */
  found(meta: SnapshotMeta): Promise<void>;
  /** Replaces the identity as a whole. The new one is durable when the promise resolves. */
  saveIdentity(bytes: Uint8Array): Promise<void>;
  /**
   * Moves the files of a directory that was opened as corrupt into its subdirectory `name`, and saves
   * a new identity. Until then such a storage rejects every other call. It is absent without a disk.
   */
  setAside?(name: string, identity: Uint8Array): Promise<void>;
  /**
   * The length of the log after the state that it names, in bytes. The node uses this to decide
   * when to name the next state.
   */
  readonly logBytes: number;
  /** The length of the rest of the log, in bytes. Only followers can need these entries. */
  readonly oldLogBytes: number;
  readonly diskBytes: number;
  /**
   * How many syncs of the log and how many batches for the store there were since the storage was
   * opened, and how long they took. It is undefined if there is no disk.
   */
  readonly times?: { readonly sync: CallTimes; readonly commit: CallTimes };
  /** How long the last fdatasync took, in milliseconds. */
  readonly syncMs: number;
  /**
   * It is true if the disk has no space. The log then uses space that it reserved for this case.
   * `reserveBytes` of it are left, so the node should only write what it must. If a write does not
   * fit there either, the storage fails.
   */
  readonly full: boolean;
  readonly reserveBytes: number;
  /** Sets the function that is called when `full` changes. It replaces the one before. */
  onFullChange(listener: () => void): void;
  /**
   * Tries to reserve one more slice of space on a full disk. Returns true if there was space and
   * the caller should try again at once. `full` ends with the last slice.
   */
  makeRoom(): Promise<boolean>;
  /**
   * Frees a quarter of `reserveBytes` on a full disk, so that the store has space for a batch. This
   * happens only once until `full` ends. When the store has written what is in the log now,
   * discard() can remove that from the log. Do not call makeRoom() before that, because it would
   * take the space again.
   */
  giveRoom(): Promise<void>;
  /**
   * Resolves with DISK_FAILED, NO_SPACE or CORRUPT if a file call fails or a file is corrupt. After
   * that every call rejects with the same error.
   */
  readonly failed: Promise<EngineError>;
}
