/**
 * The in-memory MVCC table. It holds one packed record for every put and deletion still in history,
 * and chains each key's records from newest to oldest. Records are stored in SharedArrayBuffer
 * slabs, which one thread writes and any thread in the process may read.
 *
 * There are three indexes: a hash index for single keys, a counted ordered index for ranges, and
 * the events in revision order.
 */
import type { KeyInterval } from "../../bytes.ts";

/** The address of a record in the table's memory, or 0 for none. Valid until compact() frees the record. */
export type RecordRef = number;

export type DeletionCause = "request" | "expiry" | "revocation";

/**
 * 64 random bits that must be kept secret from clients, who could otherwise choose keys with
 * colliding hashes. The seed does not affect any result.
 */
export interface HashSeed {
  readonly low: number;
  readonly high: number;
}

export interface RestoredRecord {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly revision: number;
  readonly createRevision: number;
  readonly version: number;
  readonly lease: string | undefined;
}

/** Iterates over the newest records of an interval in key order. The table may change between calls. */
export interface TableCursor {
  /** Returns the next record, or 0 at the end. */
  next(): RecordRef;
}

/**
 * The in-memory storage of one state. Implemented by PackedTable, which tests compare against a
 * simple table.
 */
export interface Table {
  readonly hashSeed: HashSeed;
  /** Whether dispose() frees its records at once. That suits a copy of the state that is needed only briefly. */
  readonly isTemporary: boolean;
  /** The number of live keys. */
  readonly keys: number;
  readonly memoryBytes: number;

  /** Returns the key's newest record, which may be a tombstone, or 0 if there is none. */
  find(key: Uint8Array): RecordRef;
  /**
   * Appends a record for a key, copying the key and value. Revisions must be nondecreasing.
   * createRevision and version are derived from the previous record.
   */
  put(key: Uint8Array, value: Uint8Array, revision: number, lease?: string): RecordRef;
  /** Appends a tombstone for the key of `previous`, which must be its live record. */
  delete(previous: RecordRef, revision: number, cause: DeletionCause): RecordRef;
  /**
   * Inserts an existing record during a restore. `createRevision` and `version` are taken as given. Returns 0, and changes
   * nothing, if the key already has a record.
   */
  restore(record: RestoredRecord): RecordRef;

  /**
   * Postpones the work on the ordered index, which makes writes in scattered key order several times cheaper. No result
   * changes, because a call that needs that index first ends the bulk load, in one step.
   */
  beginBulkLoad(): void;
  readonly isBulkLoading: boolean;
  /** Visits about `maxKeys` keys, and returns true when the bulk load has ended. Nothing may be written until then. */
  endBulkLoad(maxKeys: number): boolean;

  revision(ref: RecordRef): number;
  /** Returns the revision at which the key was created, or 0 for a tombstone. */
  createRevision(ref: RecordRef): number;
  /** Returns the key's version, or 0 for a tombstone. */
  version(ref: RecordRef): number;
  lease(ref: RecordRef): string | undefined;
  /** Returns why the key was deleted, or undefined for a put. */
  deletionCause(ref: RecordRef): DeletionCause | undefined;
  /** Returns the key's previous record, or 0 if it is no longer in history. */
  previous(ref: RecordRef): RecordRef;
  /**
   * key() and value() return views into the slabs that are valid until the table next changes.
   * Never expose them to callers.
   */
  key(ref: RecordRef): Uint8Array;
  value(ref: RecordRef): Uint8Array;
  /** Copies the key, directly followed by the value. Faster than creating two views. */
  copyKeyAndValue(ref: RecordRef, to: DataView, at: number, keysOnly: boolean): void;
  /** keyBytes() and valueBytes() return the lengths without creating a view. */
  keyBytes(ref: RecordRef): number;
  valueBytes(ref: RecordRef): number;
  /**
   * Follows the chain from `ref` to the record that was current at `revision`. Returns 0 if there
   * is none.
   */
  asOf(ref: RecordRef, revision: number): RecordRef;

  /**
   * Opens a cursor over the keys of an interval that are live when it reaches them. With `revision`,
   * it also returns the keys deleted after that revision, and thus every key that was live at it.
   */
  cursor(interval: KeyInterval, order: "ascending" | "descending", revision?: number): TableCursor;
  /** Counts the live keys in the interval, in logarithmic time. */
  count(interval: KeyInterval): number;

  /**
   * The retained events have positions from `firstEvent` (inclusive) to `endEvent` (exclusive).
   * Puts and deletions are numbered in the order in which they were applied.
   */
  readonly firstEvent: number;
  readonly endEvent: number;
  event(position: number): RecordRef;
  /**
   * Returns the position of the first event whose revision is at least this one, or `endEvent` if
   * there is none.
   */
  seekEvent(revision: number): number;
  /** The logical size of history. */
  readonly historyBytes: number;

  /**
   * Frees everything that is invisible at `revision` and later: records superseded at or before it,
   * tombstones at or before it, and their events. Processes at most `maxRecords` records and
   * returns true when done. If a lower revision is pinned, the caller must pass that one instead.
   */
  compact(revision: number, maxRecords: number): boolean;

  /** Releases free memory that has not been reused since the last call. */
  trimMemory(): void;

  /** The table must not be used afterward. */
  dispose(): void;

  /** Makes everything up to this revision visible to readers in other threads. */
  publish(revision: number): void;
}

/** Like asOf(), but also returns 0 if the key was deleted at that revision. `newest` may be 0. */
export function liveAsOf(table: Table, newest: RecordRef, revision: number): RecordRef {
  const ref = newest === 0 ? 0 : table.asOf(newest, revision);
  return ref !== 0 && table.version(ref) > 0 ? ref : 0;
}
