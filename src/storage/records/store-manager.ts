/**
 * Manages the record stores in a member's directory on behalf of the disk server. The log
 * references one store, and a second may exist that will replace it.
 *
 * The default store is synchronous. A custom store may be slow, in which case later store requests
 * wait but the log continues.
 */
import { EngineError, invalidArgument, incompatibleError } from "../../errors.ts";
import { FileError } from "../../host/files/file-system.ts";
import { randomId } from "../../host/random.ts";
import { assert } from "../../core/assert.ts";
import { STORE_NAME } from "../log/log-state.ts";
import type { StoreRange } from "../storage.ts";
import { isNoSpace } from "../storage-errors.ts";
import type { ModuleRef, OpenRecordStore, RecordStore, RecordRange } from "./record-store.ts";
import { STORE_SEGMENT_BYTES, STORE_SEGMENT_BYTES_MIN } from "../limits.ts";
import { SegmentStore } from "./segment-store.ts";
import { peekSmallRecordBytes } from "./index-hint.ts";
import { openSegmentStore } from "./segment-store-recovery.ts";
import { BatchReader, PartWriter } from "./store-format.ts";
import type { SegmentOptions } from "../log/segment-creation.ts";

/** Key of the record that describes the store's state. See StoreHeader in storage.ts. */
export const STORE_HEADER_KEY: Uint8Array = new TextEncoder().encode("header");

/** Temporary files that were never renamed. */
const TEMPORARY_FILE = /^(?:head|identity|shutdown)\.tmp$/;

export type StoreRequestBody =
  /** Opens the store that the log references. Responds with its header. */
  | { readonly kind: "openStore"; readonly store: string }
  /** Creates an empty store. Responds with its name. */
  | { readonly kind: "createStore" }
  /**
   * Writes one part of a batch. The disk may use the bytes until it responds. A part other than the
   * first is rejected if its predecessor is missing.
   */
  | {
      readonly kind: "writeStore";
      readonly store: string;
      readonly part: Uint8Array;
      readonly first: boolean;
      readonly last: boolean;
      readonly isInsertOnly?: boolean;
    }
  | { readonly kind: "syncStore"; readonly store: string }
  /** Responds with a cursor number for readStore. */
  | ({ readonly kind: "openCursor"; readonly store: string } & StoreRange)
  /**
   * Responds with a page of records, or undefined at the end. `into` is a buffer for the page, and
   * its ownership passes to the disk.
   */
  | {
      readonly kind: "readStore";
      readonly store: string;
      readonly cursor: number;
      readonly maxBytes: number;
      readonly into?: Uint8Array | undefined;
    }
  | { readonly kind: "removeStore"; readonly store: string };

export type StoreValue = Uint8Array | string | number | undefined;

export type StoreOpener = (path: string) => Promise<RecordStore>;

/** A custom store's results are promises. */
export type Eventually<T> = T | Promise<T>;

interface Cursor {
  read(maxBytes: number, into?: Uint8Array): Eventually<Uint8Array | undefined>;
  close?(): void;
}

interface OpenStore {
  readonly store: SegmentStore | CustomStore;
  readonly cursors: Map<number, Cursor>;
  /** Whether rewriting ran out of space. It is not retried until a write succeeds. */
  isOutOfSpace: boolean;
}

export interface StoreManagerOptions extends SegmentOptions {
  /** Opens a custom store. Undefined if the default store is used. */
  readonly openStore: StoreOpener | undefined;
}

export class StoreManager {
  readonly #options: StoreManagerOptions;
  readonly #openStores = new Map<string, OpenStore>();
  #lastCursor = 0;

  constructor(options: StoreManagerOptions) {
    this.#options = options;
  }

  get diskBytes(): number {
    let bytes = 0;
    for (const { store } of this.#openStores.values()) bytes += store.bytes.used;
    return bytes;
  }

  /** Size of the live records in the open stores. */
  get liveBytes(): number {
    let bytes = 0;
    for (const { store } of this.#openStores.values()) {
      const { used, free } = store.bytes;
      bytes += used - free;
    }
    // A custom store may report nonsense.
    return bytes > 0 ? bytes : 0;
  }

  /** See DiskProgress.expectedBytes. It is 0 unless there is exactly one store, which was closed cleanly. */
  peekExpectedBytes(): number {
    const { fileSystem, directory } = this.#options;
    const names = fileSystem.list(directory).filter((name) => STORE_NAME.test(name));
    return names.length === 1 ? peekSmallRecordBytes(fileSystem, `${directory}/${names[0]!}`) : 0;
  }

  /** Removes every store except `keep`, and all temporary files. No store may be open. */
  removeOthers(keep: string | null): void {
    const { fileSystem, directory } = this.#options;
    for (const name of fileSystem.list(directory)) {
      if (name !== keep && STORE_NAME.test(name)) fileSystem.removeDirectory(`${directory}/${name}`);
      else if (TEMPORARY_FILE.test(name)) fileSystem.remove(`${directory}/${name}`);
    }
    fileSystem.syncDirectory(directory);
  }

  handle(request: StoreRequestBody): Eventually<StoreValue> {
    if (request.kind === "createStore") return this.#create();
    if (request.kind === "removeStore") return this.#remove(request.store);
    if (request.kind === "openStore")
      return andThen(this.#openAt(request.store, false), (store) => this.#register(request.store, store).get(STORE_HEADER_KEY));
    const open = this.#openStores.get(request.store);
    if (open === undefined) throw invalidArgument("store", `${request.store} is not open`);
    const { store, cursors } = open;
    switch (request.kind) {
      case "writeStore":
        // The remainder of an aborted batch must not become part of another.
        if (request.first && store.isInBatch) store.abort();
        if (!request.first && !store.isInBatch) throw invalidArgument("part", "its batch was aborted");
        return andThen(store.write(request.part, request.last, request.isInsertOnly), () => {
          open.isOutOfSpace = false;
          return undefined;
        });
      case "syncStore":
        return andThen(store.sync(), () => undefined);
      case "openCursor":
        cursors.set(
          ++this.#lastCursor,
          request.isUnordered === true && store instanceof SegmentStore ? store.openScan(request) : store.openCursor(request),
        );
        return this.#lastCursor;
      case "readStore":
        return andThen(cursors.get(request.cursor)?.read(request.maxBytes, request.into), (page) => {
          if (page === undefined) cursors.delete(request.cursor);
          return page;
        });
    }
  }

  /** Performs one slice of background work and returns whether more may remain. Pauses while the disk is full. */
  runBackgroundSlice(onlyUrgent: boolean): boolean {
    for (const open of this.#openStores.values())
      if (!open.isOutOfSpace && rewrite(open, (store) => store.runBackgroundSlice(onlyUrgent))) return true;
    return false;
  }

  /** Makes the stores reclaim as much space as they can on a full disk. */
  reclaim(): void {
    for (const open of this.#openStores.values()) {
      open.isOutOfSpace = false;
      rewrite(open, (store) => store.reclaim());
    }
  }

  /** Closes all stores. After a failure `clean` is false, and nothing more is written. */
  close(clean: boolean): void | Promise<void> {
    // A scan that was not read to its end has a file open.
    for (const { cursors } of this.#openStores.values()) for (const cursor of cursors.values()) cursor.close?.();
    const results = [...this.#openStores.values()].map(({ store }) => (clean ? store.close() : store.closeUnclean()));
    this.#openStores.clear();
    const closing = results.filter((result) => result instanceof Promise);
    if (closing.length > 0) return Promise.all(closing).then(() => {});
  }

  #register(name: string, store: OpenStore["store"]): OpenStore["store"] {
    this.#openStores.set(name, { store, cursors: new Map(), isOutOfSpace: false });
    return store;
  }

  #create(): Eventually<string> {
    const { fileSystem, directory, random } = this.#options;
    const name = `${this.#options.openStore === undefined ? "store" : "module"}-${randomId(random)}`;
    const register = (store: OpenStore["store"]): string => {
      // The directory must survive a crash, because the log will reference the store.
      fileSystem.syncDirectory(directory);
      this.#register(name, store);
      return name;
    };
    return orElse(
      () => andThen(this.#openAt(name, true), register),
      (error) => {
        // On a full disk, free the space that this attempt took.
        if (isNoSpace(error)) fileSystem.removeDirectory(`${directory}/${name}`);
        throw error;
      },
    );
  }

  #openAt(name: string, isNew: boolean): Eventually<OpenStore["store"]> {
    const { directory, openStore } = this.#options;
    const path = `${directory}/${name}`;
    if (!name.startsWith("module-")) {
      const segmentBytes = Math.max(STORE_SEGMENT_BYTES_MIN, Math.min(this.#options.segmentBytes, STORE_SEGMENT_BYTES));
      const options = { ...this.#options, directory: path, segmentBytes };
      return isNew ? SegmentStore.create(options) : openSegmentStore(options);
    }
    if (openStore !== undefined)
      return wrapStoreErrors(path, "open", () => openStore(path)).then((store) => new CustomStore(path, store));
    const message = `the data in ${path} belongs to a custom record store; open the engine with that store's module`;
    throw incompatibleError(message, "record store", `a custom store in ${path}`, "the store that the engine was opened with");
  }

  #remove(name: string): Eventually<undefined> {
    const { fileSystem, directory } = this.#options;
    const open = this.#openStores.get(name);
    this.#openStores.delete(name);
    const removeFiles = (): undefined => {
      fileSystem.removeDirectory(`${directory}/${name}`);
      fileSystem.syncDirectory(directory);
      return undefined;
    };
    const closing = open?.store.closeUnclean();
    return closing === undefined ? removeFiles() : closing.then(removeFiles, removeFiles);
  }
}

/** Runs work that reclaims space in the default store. A custom store does that on its own. */
function rewrite(open: OpenStore, work: (store: SegmentStore) => boolean): boolean {
  try {
    return open.store instanceof SegmentStore && work(open.store);
  } catch (error) {
    if (!isNoSpace(error) || error.operation === "dataSync") throw error;
    open.isOutOfSpace = true;
    return false;
  }
}

/** Like a promise's then(), but synchronous unless the value is a promise. */
export function andThen<T, U>(value: Eventually<T>, next: (value: T) => Eventually<U>): Eventually<U> {
  return value instanceof Promise ? value.then(next) : next(value);
}

/** Like a promise's catch(), but synchronous unless the result is a promise. */
export function orElse<T>(run: () => Eventually<T>, onError: (error: unknown) => Eventually<T>): Eventually<T> {
  try {
    const result = run();
    return result instanceof Promise ? result.catch(onError) : result;
  } catch (error) {
    return onError(error);
  }
}

/**
 * A custom store. Parts are buffered so that the store receives each batch whole. If the store
 * throws, the storage fails.
 */
class CustomStore {
  /** Whether a batch has been partly written. */
  isInBatch = false;
  readonly #path: string;
  readonly #store: RecordStore;
  #batch = new BatchReader();

  constructor(path: string, store: RecordStore) {
    this.#path = path;
    this.#store = store;
  }

  get bytes(): SegmentStore["bytes"] {
    try {
      const { used, free } = this.#store.bytes();
      return { used, free };
    } catch {
      return { used: 0, free: 0 };
    }
  }

  abort(): void {
    this.isInBatch = false;
    this.#batch = new BatchReader();
  }

  async write(part: Uint8Array, last: boolean): Promise<void> {
    const problem = this.#batch.add(part);
    assert(problem === undefined, "batch parts are well-formed");
    this.isInBatch = !last;
    if (!last) return;
    const { puts, deletes } = this.#batch;
    this.#batch = new BatchReader();
    await wrapStoreErrors(this.#path, "write", () => this.#store.write({ puts, deletes }));
  }

  sync(): Promise<void> {
    return wrapStoreErrors(this.#path, "sync", () => this.#store.sync());
  }

  async get(key: Uint8Array): Promise<Uint8Array | undefined> {
    return (await wrapStoreErrors(this.#path, "get", () => this.#store.get(key)))?.slice();
  }

  openCursor(range: RecordRange): Cursor {
    const pages = this.#store.entries(range)[Symbol.asyncIterator]();
    const read = async (): Promise<Uint8Array | undefined> => {
      const next = await wrapStoreErrors(this.#path, "entries", () => pages.next());
      if (next.done === true) return undefined;
      const writer = new PartWriter();
      for (const [key, value] of next.value) writer.put(key, value);
      return writer.take().slice(); // The copy is transferred to another thread.
    };
    return { read };
  }

  close(): Promise<void> {
    return wrapStoreErrors(this.#path, "close", () => this.#store.close());
  }

  closeUnclean(): Promise<void> {
    return this.close();
  }
}

/** Wraps errors from a custom store in a FileError. CORRUPT passes through. */
async function wrapStoreErrors<T>(path: string, operation: string, run: () => Promise<T>): Promise<T> {
  try {
    return await run();
  } catch (error) {
    if (EngineError.is(error, "CORRUPT") || FileError.is(error)) throw error;
    const errno = String((error as { code?: unknown } | undefined)?.code ?? error);
    throw new FileError({ operation: `store ${operation}`, path, errno, cause: error });
  }
}

/** Loads a module whose default export opens a store. Rejects with INVALID_ARGUMENT. */
export async function loadRecordStoreOpener(store: ModuleRef & { readonly module: string }): Promise<StoreOpener> {
  const { module, options } = store;
  let loaded: { readonly default?: unknown };
  try {
    // The inline comments make bundlers leave this import alone.
    loaded = (await import(/* webpackIgnore: true */ /* @vite-ignore */ module)) as { readonly default?: unknown };
  } catch (error) {
    const details = { argument: "recordStore", reason: String(error) };
    throw new EngineError("INVALID_ARGUMENT", `recordStore: failed to load ${module}: ${details.reason}`, details, {
      cause: error,
    });
  }
  if (typeof loaded.default !== "function") throw invalidArgument("recordStore", `default export of ${module} is not a function`);
  const open = loaded.default as OpenRecordStore;
  return (path) => open(path, options);
}
