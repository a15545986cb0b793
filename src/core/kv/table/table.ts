/**
 * The memory of the data. It holds one packed record for each put and each deletion that is still
 * in history. The records of a key form a chain from the newest to the oldest. They lie in slabs
 * of SharedArrayBuffer, which any thread of the process may read. Only one thread writes.
 *
 * Three indexes lead to the records: a hash index for single keys, an ordered index with counts
 * for ranges, and the events in the order of their revisions.
 */
import type { KeyInterval } from "../../bytes.ts";

/** A place in the table's memory, or 0 for none. It is valid until compact() frees the record. */
export type RecordRef = number;

/** Why a key was deleted. */
export type DeletionCause = "request" | "expiry" | "revocation";

/**
 * Returns the newest records of an interval in key order. The table may change between two calls.
 */
export interface TableCursor {
  /** Returns the next record, or 0 at the end. */
  next(): RecordRef;
}

/**
 * The memory of one state. PackedTable implements it, and tests compare that with a simple table.
 */
export interface Table {
  /** The number of live keys. */
  readonly keys: number;
  /**
   * The logical bytes (docs/formats.md). They are equal on all members that hold the same records.
   */
  readonly dataBytes: number;
  /** The bytes of memory that the table uses. */
  readonly memoryBytes: number;

  /** Returns the newest record of the key, which may be a deletion, or 0 if there is none. */
  find(key: Uint8Array): RecordRef;
  /**
   * Adds the newest record of its key. Revisions never go down. createRevision and version follow
   * from the record before. The table copies key and value.
   */
  put(record: {
    readonly key: Uint8Array;
    readonly value: Uint8Array;
    readonly revision: number;
    readonly lease: string | undefined;
  }): RecordRef;
  /** Adds a deletion. The key must be live. */
  delete(record: { readonly key: Uint8Array; readonly revision: number; readonly cause: DeletionCause }): RecordRef;
  /**
   * Adds a record as it was elsewhere, while a state is restored. `createRevision` and `version`
   * are taken as given.
   */
  restore(record: {
    readonly key: Uint8Array;
    readonly value: Uint8Array;
    readonly revision: number;
    readonly createRevision: number;
    readonly version: number;
    readonly lease: string | undefined;
  }): RecordRef;

  revision(ref: RecordRef): number;
  /** Returns the revision in which the key was created, or 0 for a deletion. */
  createRevision(ref: RecordRef): number;
  /** Returns the version of the key, or 0 for a deletion. */
  version(ref: RecordRef): number;
  lease(ref: RecordRef): string | undefined;
  /** Returns why the key was deleted, or undefined for a put. */
  deletionCause(ref: RecordRef): DeletionCause | undefined;
  /** Returns the key's record before this one, or 0 if history no longer holds it. */
  previous(ref: RecordRef): RecordRef;
  /**
   * Return views into the slabs, valid until the next change of the table. Never pass them on to
   * callers.
   */
  key(ref: RecordRef): Uint8Array;
  value(ref: RecordRef): Uint8Array;
  /** Writes the key, and the value right behind it. That is faster than two views. */
  copyKeyAndValue(ref: RecordRef, to: DataView, at: number, keysOnly: boolean): void;
  /** Return the lengths of key and value without making a view. */
  keyBytes(ref: RecordRef): number;
  valueBytes(ref: RecordRef): number;
  /**
   * Follows the chain from `ref` to the record that was current at `revision`. Returns 0 if there
   * is none.
   */
  asOf(ref: RecordRef, revision: number): RecordRef;

  /**
   * Begins a walk over an interval. With `which` "all", the default, it includes deleted keys
   * whose deletion is still in history. With "live" it returns only the keys that are live when
   * the cursor reaches them.
   */
  cursor(interval: KeyInterval, order: "ascending" | "descending", which?: "all" | "live"): TableCursor;
  /** Counts the live keys in the interval, in logarithmic time. */
  count(interval: KeyInterval): number;

  /**
   * The positions of the events that are held: from `firstEvent` up to, but not including,
   * `endEvent`. Puts and deletions are numbered in the order in which they were applied.
   */
  readonly firstEvent: number;
  readonly endEvent: number;
  event(position: number): RecordRef;
  /**
   * Returns the position of the first event whose revision is at least this one, or `endEvent` if
   * there is none.
   */
  seekEvent(revision: number): number;
  /** The logical bytes of history. */
  readonly historyBytes: number;

  /**
   * Frees what nobody can see at `revision` or later: records that were superseded at or before
   * it, deletions at or before it, and their events. It handles at most `recordsMax` records and
   * returns true when nothing is left to do. If a lower revision is pinned, the caller passes that
   * one.
   */
  compact(revision: number, recordsMax: number): boolean;

  /** Makes everything up to this revision visible to readers in other threads. */
  publish(revision: number): void;
}
