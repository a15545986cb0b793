/**
 * The record store interface: an ordered key-value store behind the log, to which a member writes
 * its applied state in batches. Every batch is already synced in the log. At startup, the member
 * reads the whole store and replays from the log whatever the store had not synced.
 *
 * Keys and values are opaque to the store. A file failure must never block the process, so a store
 * must not read through memory maps.
 */

/**
 * The changes of one write. A key may occur only once per batch. The store may use the bytes until
 * the write settles.
 */
export interface RecordBatch {
  readonly puts: readonly (readonly [key: Uint8Array, value: Uint8Array])[];
  readonly deletes: readonly Uint8Array[];
}

/**
 * The keys from `start` (inclusive) to `end` (exclusive), or to the last key if `end` is absent.
 * Keys compare as unsigned bytes, and a prefix sorts before its extensions.
 */
export interface RecordRange {
  readonly start: Uint8Array;
  readonly end?: Uint8Array;
  /** Whether to iterate in descending key order. */
  readonly reverse?: boolean;
}

/**
 * Keys are 1 to 255 bytes, and values up to 64 MiB. Invalid arguments are rejected with INVALID_ARGUMENT.
 *
 * After a crash, everything before a resolved sync() must be present, and only a suffix of the later batches may
 * be lost. The store must copy the bytes that it keeps. It runs on the disk thread, so a blocking call stalls the
 * log. If it throws, the node stops with DISK_FAILED, or with CORRUPT if that is what it threw.
 *
 * @experimental
 */
export interface RecordStore {
  /** Returns a copy of the value, or undefined if there is no such key. */
  get(key: Uint8Array): Promise<Uint8Array | undefined>;
  /**
   * Iterates over the records in key order, as of the time of the call and unaffected by later
   * batches. Yields nonempty arrays of any length. Leaving the loop ends the iteration.
   */
  entries(range: RecordRange): AsyncIterable<readonly (readonly [key: Uint8Array, value: Uint8Array])[]>;
  /**
   * Writes a batch atomically, even across a machine crash. Once the promise resolves, every read sees the batch.
   * Batches take effect in call order. A batch that cannot be written must change nothing.
   */
  write(batch: RecordBatch): Promise<void>;
  /** Resolves when all previously written batches are durable. */
  sync(): Promise<void>;
  /** `used` is the store's size in bytes, and `free` is the part of it that can be reclaimed. */
  bytes(): { readonly used: number; readonly free: number };
  /** Syncs what was written, and closes the store. */
  close(): Promise<void>;
}

/**
 * Opens the store in the directory `path`, creating the directory if needed. A custom store module
 * has such a function as its default export.
 */
export type OpenRecordStore<Options = unknown> = (path: string, options: Options) => Promise<RecordStore>;

/**
 * A reference to a module that runs in another thread, since functions cannot be passed between
 * threads. Its default export is called with `options`.
 */
export interface ModuleRef {
  /** A file: URL, an absolute path or a package name. */
  readonly module: string | URL;
  /** Must be compatible with structuredClone(). */
  readonly options?: unknown;
}

export const RECORD_KEY_BYTES_MAX = 255;
