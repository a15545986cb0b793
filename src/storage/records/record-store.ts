/**
 * The interface of a storage backend: an ordered key-value store with atomic batches. A member keeps its log in one such store,
 * and its applied state in another. docs/storage.md lists the guarantees that depend on each promise.
 */

/** The changes of one write. A key occurs at most once per batch. */
export interface RecordBatch {
  readonly puts: readonly (readonly [key: Uint8Array, value: Uint8Array])[];
  readonly deletes: readonly Uint8Array[];
}

/**
 * The keys from `start` (inclusive) to `end` (exclusive), or to the last key if `end` is absent. `start` may be empty.
 * Keys compare as unsigned bytes, and a prefix sorts before its extensions.
 */
export interface RecordRange {
  readonly start: Uint8Array;
  readonly end?: Uint8Array;
}

/**
 * An ordered key-value store, in which a member keeps its Raft log or its state. Keys are 1 to 255 bytes, and values up to
 * 64 MiB. Both are opaque. `recordStoreSuite` of d-engine/testing checks an implementation.
 *
 * After a crash or a power failure, every batch before a resolved sync() must be present. Later batches may be lost, but only
 * whole, and only from the end. **Acknowledged writes and votes are only as durable as sync().**
 *
 * A store runs on the member's disk thread, so it may block, although the log waits meanwhile. If a method throws or rejects, the
 * node stops with DISK_FAILED, unless the error has one of these values as its `code`:
 *
 * - "ENOSPC" or "EDQUOT", from write(): the disk is full, the batch has changed nothing, and the store remains usable. The node
 *   keeps running, and repeats the write later. From other methods, the node stops with NO_SPACE.
 * - "CORRUPT": the store's files are damaged. The node stops with CORRUPT.
 */
export interface RecordStore {
  /** Returns the value, or undefined if there is no such key. The caller may modify the result. */
  get(key: Uint8Array): Promise<Uint8Array | undefined>;
  /**
   * Iterates over the records in key order, in arrays of any length, which the caller may keep and modify. Leaving the loop ends
   * the iteration. The engine does not write to a store while it iterates over it.
   */
  entries(range: RecordRange): AsyncIterable<readonly (readonly [key: Uint8Array, value: Uint8Array])[]>;
  /**
   * Writes a batch atomically. Batches take effect in call order. Once the promise resolves, every read sees the batch, and the
   * caller may modify its bytes, so the store must copy those that it keeps.
   */
  write(batch: RecordBatch): Promise<void>;
  /**
   * Resolves when everything that a read can see is durable, including what was written before the store was opened. It has
   * nothing to do if each write() syncs, and so does opening.
   */
  sync(): Promise<void>;
  /**
   * `used` is the store's size in bytes, and `free` is the part of it that can be reclaimed. Estimates suffice. It is called
   * after every write, so it must be fast.
   */
  bytes(): { readonly used: number; readonly free: number };
  /** Syncs what was written, and closes the store. */
  close(): Promise<void>;
}

/**
 * Opens the store in the directory `path`, or creates an empty one there. It is the default export of a backend's module. Several
 * stores are open at a time. Each must keep all its data in its directory, which the engine may rename or remove.
 *
 * The module may also export a string `name`, which identifies its format. Without one, its URL does.
 */
export type OpenRecordStore<Options = unknown> = (path: string, options: Options) => Promise<RecordStore>;

/** An OpenRecordStore with its options applied. */
export type StoreOpener = (path: string) => Promise<RecordStore>;

/**
 * A reference to a module that runs in another thread, since functions cannot be passed between
 * threads. Its default export is called with `options`.
 */
export interface ModuleRef {
  /** A file: URL, an absolute path or a package name. */
  readonly module: string | URL;
  /** Plain JSON. It is stored in the data directory, so pass the path of a secret instead of the secret. */
  readonly options?: unknown;
}

export const RECORD_KEY_BYTES_MAX = 255;
