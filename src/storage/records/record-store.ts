/**
 * An ordered key-value store behind the log. A member writes the state that it has applied to the
 * store, in batches. Each batch is already synced in the log before it is written here. When the
 * member starts, it reads the whole store, and takes what the store has not synced from the log.
 *
 * A store does not know what the keys and values mean. A store must never block the process when a
 * file fails. So it must not read files through memory maps.
 */

/**
 * The changes of one write. Each key may occur only once in a batch. The store may use the bytes
 * until the write has settled.
 */
export interface RecordBatch {
  readonly puts: readonly (readonly [key: Uint8Array, value: Uint8Array])[];
  readonly deletes: readonly Uint8Array[];
}

/**
 * The keys from `start` up to, but not including, `end`. Without `end` the range goes to the last
 * key. Keys are compared as unsigned bytes, and a prefix comes before longer keys that begin with
 * it.
 */
export interface RecordRange {
  readonly start: Uint8Array;
  readonly end?: Uint8Array;
  /** Reads from the last key to the first, if it is true. */
  readonly reverse?: boolean;
}

/**
 * Keys are 1 to 255 bytes long, and values up to 64 MiB. Wrong arguments are refused with
 * INVALID_ARGUMENT.
 */
export interface RecordStore {
  /** Returns a copy of the value, or undefined if there is no such key. */
  get(key: Uint8Array): Promise<Uint8Array | undefined>;
  /**
   * Returns the records in the order of their keys, as they were at the call. Later batches do not
   * change them. They come in arrays of any length, but never in an empty one. The reading ends
   * when the caller leaves the loop.
   */
  entries(range: RecordRange): AsyncIterable<readonly (readonly [key: Uint8Array, value: Uint8Array])[]>;
  /**
   * Writes all of a batch or nothing, even if the machine crashes. Every read after the promise has
   * resolved sees the batch. Batches take effect in the order of the calls.
   */
  write(batch: RecordBatch): Promise<void>;
  /** Resolves when every batch that was written before is on disk. */
  sync(): Promise<void>;
  /**
   * `used` is the space that the store takes, in bytes. `free` is the part of it that can be used
   * again.
   */
  bytes(): { readonly used: number; readonly free: number };
  /** Syncs what was written, and closes the store. */
  close(): Promise<void>;
}

/**
 * Opens the store in the directory `path`, and makes the directory if there is none. A module that
 * is configured as a store exports such a function by default.
 */
export type OpenRecordStore<Options = unknown> = (path: string, options: Options) => Promise<RecordStore>;

/**
 * A module for code that runs in another thread, because functions cannot be passed to a thread.
 * The default export of the module is called with `options`.
 */
export interface ModuleRef {
  /** A file: URL or the name of a package. It must not be a relative path. */
  readonly module: string | URL;
  /** The options must survive structuredClone(). */
  readonly options?: unknown;
}

export const RECORD_KEY_BYTES_MAX = 255;
export const RECORD_VALUE_BYTES_MAX: number = 64 * 1024 * 1024;
