/** Public types for revert, export and import. A `key` in them is a string unless it is not valid UTF-8. */
import type { BackupLocation } from "../../client/backup-access.ts";
import type {
  Bytes,
  CallOptions,
  Key,
  KeyRange,
  KeyValue,
  LeaseId,
  RangeOptions,
  ReadOptions,
  Revision,
} from "../../client/kv.ts";

/** A key and its value in another data set, such as a backup. */
export interface SourceKeyValue {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly lease?: LeaseId | undefined;
}

/** The methods of a client that a revert reads from. */
export interface RevertSource {
  range(range: KeyRange, options: RangeOptions): Promise<{ readonly revision: Revision }>;
  scan(range: KeyRange, options: ReadOptions): AsyncIterable<KeyValue>;
  getRevisionAt(time: Date, options: CallOptions): Promise<Revision>;
  getRevisionTime(revision: Revision, options: CallOptions): Promise<Date | undefined>;
}

/** `timeoutMs` applies to each request. */
export interface UndoOptions extends CallOptions {
  /**
   * A state machine is more than its keys, so only a backup can copy or restore one. By default, meeting one rejects with
   * INVALID_ARGUMENT. "skip" leaves it out.
   */
  readonly ifMachine?: "reject" | "skip" | undefined;
}

export interface RevertOptions extends UndoOptions {
  /** A revision, or a time in any form that getRevisionAt() accepts. */
  readonly to: Revision | Date | string;
  /**
   * Where to read that state: a continuous backup, which is replayed in this process's memory, or another
   * client. In a namespace, the same namespace is read from a backup, whereas a client is read as it is.
   * Default: this client's history.
   */
  readonly from?: BackupLocation | RevertSource | undefined;
  /** The timeline of the backup in `from`. Required only if several could be meant. */
  readonly timeline?: string | undefined;
}

export interface RevertChange {
  readonly key: Key;
  readonly kind: "create" | "update" | "delete";
  /** The value at the time of the preview, or undefined if the key did not exist. */
  readonly current: Bytes | undefined;
  /** The value to restore, or undefined to delete the key. */
  readonly value: Bytes | undefined;
}

/** A preview of a revert. Nothing is written until apply() is called. */
export interface RevertPlan {
  /** The revision whose data will be restored. */
  readonly toRevision: Revision;
  /** When that revision was written, if it has a timestamp. */
  readonly writtenAt: Date | undefined;
  /** In key order. */
  readonly changes: readonly RevertChange[];
  /**
   * Keys that differ but are left alone, because they are or were leased, or hold the state of a queue or another feature. It
   * also has the prefix of each state machine.
   */
  readonly skipped: readonly { readonly key: Key; readonly reason: "leased" | "reserved" | "machine" }[];
  /**
   * Writes the changes, atomically in groups of up to 64 keys. A key that has changed since the preview is
   * left alone and listed in `conflicts`. After an error, preview again to see what remains.
   */
  apply(options?: CallOptions): Promise<{ readonly applied: number; readonly conflicts: readonly Key[] }>;
}

export interface ExportOptions extends UndoOptions {
  /** Defaults to the current revision. */
  readonly revision?: Revision | undefined;
}

export interface ImportOptions extends UndoOptions {
  /** What to do with a key that has another value. Defaults to "keep". */
  readonly ifExists?: "keep" | "overwrite" | undefined;
  /** Validates and counts without writing. Default: false. */
  readonly dryRun?: boolean | undefined;
}

/** The number of lines by outcome. */
export interface ImportResult {
  readonly created: number;
  readonly updated: number;
  readonly unchanged: number;
  /** Keys that were kept because they have another value and `ifExists` is "keep", or changed during the import. */
  readonly conflicts: number;
  /** Leased keys and the state of features, which are never imported or overwritten. */
  readonly skipped: number;
}
