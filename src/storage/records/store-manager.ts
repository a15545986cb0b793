/**
 * Manages the record stores in a member's directory on behalf of the disk server. The log
 * references one store, and a second may exist that will replace it.
 *
 * The default store is synchronous. A custom store may be slow, in which case later store requests
 * wait but the log continues.
 */
import { EngineError, invalidArgument, incompatibleError } from "../../errors.ts";
import { FileError, type FileSystem } from "../../host/file-system.ts";
import { randomId, type Random } from "../../host/random.ts";
import { assert } from "../../core/assert.ts";
import { STORE_NAME } from "../log/log-state.ts";
import { isNoSpace, type DiscardedTail } from "../storage-errors.ts";
import type { ModuleRef, OpenRecordStore, RecordStore } from "./record-store.ts";
import { STORE_SEGMENT_BYTES, STORE_SEGMENT_BYTES_MIN } from "../limits.ts";
import { SegmentStore, type StoreCursor } from "./segment-store.ts";
import { openSegmentStore } from "./segment-store-recovery.ts";
import { BatchReader, PartWriter } from "./store-format.ts";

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
    }
  | { readonly kind: "syncStore"; readonly store: string }
  /** Responds with a cursor number for readStore. */
  | { readonly kind: "openCursor"; readonly store: string; readonly start: Uint8Array; readonly end: Uint8Array }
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

type StoreOpener = (path: string) => Promise<RecordStore>;

interface OpenStore {
  /** Whether a batch has been partly written. */
  readonly isInBatch: boolean;
  /** Aborts the unfinished batch, if any. */
  abort(): void;
  write(part: Uint8Array, last: boolean): void | Promise<void>;
  sync(): void | Promise<void>;
  get(key: Uint8Array): Uint8Array | undefined | Promise<Uint8Array | undefined>;
  openCursor(range: { readonly start: Uint8Array; readonly end: Uint8Array }): number;
  read(cursor: number, maxBytes: number, into?: Uint8Array): Uint8Array | undefined | Promise<Uint8Array | undefined>;
  readonly bytes: { readonly used: number; readonly free: number };
  /** A custom store lacks these two, because it reclaims space on its own. */
  runBackgroundSlice?(onlyUrgent: boolean): boolean;
  reclaim?(): void;
  close(): void | Promise<void>;
  closeUnclean(): void | Promise<void>;
}

export interface StoreManagerOptions {
  readonly fileSystem: FileSystem;
  readonly directory: string;
  readonly random: Random;
  readonly segmentBytes: number | undefined;
  /** Opens a custom store. Undefined if the default store is used. */
  readonly openStore: StoreOpener | undefined;
  onProgress(bytes: number, maxBytes: number): void;
  onDiscarded(tail: DiscardedTail): void;
}

export class StoreManager {
  readonly #options: StoreManagerOptions;
  readonly #openStores = new Map<string, OpenStore>();

  constructor(options: StoreManagerOptions) {
    this.#options = options;
  }

  get diskBytes(): number {
    let bytes = 0;
    for (const store of this.#openStores.values()) bytes += store.bytes.used;
    return bytes;
  }

  /** Size of the live records in the open stores. */
  get liveBytes(): number {
    let bytes = 0;
    for (const { bytes: store } of this.#openStores.values()) bytes += store.used - store.free;
    // A custom store may report nonsense.
    return bytes > 0 ? bytes : 0;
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

  handle(request: StoreRequestBody): StoreValue | Promise<StoreValue> {
    switch (request.kind) {
      case "createStore":
        return this.#create();
      case "openStore":
        return this.#openExisting(request.store);
      case "writeStore":
        return discardResult(this.#write(request));
      case "syncStore":
        return discardResult(this.#getStore(request.store).sync());
      case "openCursor":
        return this.#getStore(request.store).openCursor(request);
      case "readStore":
        return this.#getStore(request.store).read(request.cursor, request.maxBytes, request.into);
      case "removeStore":
        return this.#remove(request.store);
    }
  }

  /**
   * Performs one slice of background work and returns whether more may remain. Pauses while the
   * disk is full.
   */
  runBackgroundSlice(onlyUrgent: boolean): boolean {
    for (const store of this.#openStores.values()) if (store.runBackgroundSlice?.(onlyUrgent) === true) return true;
    return false;
  }

  /** Makes the stores reclaim as much space as they can on a full disk. */
  reclaim(): void {
    for (const store of this.#openStores.values()) store.reclaim?.();
  }

  /** Closes all stores. After a failure `clean` is false, and nothing more is written. */
  close(clean: boolean): void | Promise<void> {
    const closing: Promise<void>[] = [];
    for (const store of this.#openStores.values()) {
      const done = clean ? store.close() : store.closeUnclean();
      if (done !== undefined) closing.push(done);
    }
    this.#openStores.clear();
    if (closing.length > 0) return Promise.all(closing).then(() => {});
  }

  #getStore(name: string): OpenStore {
    const store = this.#openStores.get(name);
    if (store === undefined) throw invalidArgument("store", `${name} is not open`);
    return store;
  }

  #write({ store: name, part, first, last }: StoreRequestBody & { readonly kind: "writeStore" }): void | Promise<void> {
    const store = this.#getStore(name);
    // The remainder of an aborted batch must not become part of another.
    if (first) store.abort();
    else if (!store.isInBatch) throw invalidArgument("part", "its batch was aborted");
    return store.write(part, last);
  }

  #create(): string | Promise<string> {
    const { fileSystem, directory, random } = this.#options;
    const name = `${this.#options.openStore === undefined ? "store" : "module"}-${randomId(random)}`;
    // The directory must survive a crash, because the log will reference the store.
    const register = (store: OpenStore): string => {
      fileSystem.syncDirectory(directory);
      this.#openStores.set(name, store);
      return name;
    };
    // On a full disk, free the space that this attempt took.
    const onError = (error: unknown): never => {
      if (isNoSpace(error)) fileSystem.removeDirectory(`${directory}/${name}`);
      throw error;
    };
    try {
      const opened = this.#openAt(name, true);
      return opened instanceof Promise ? opened.then(register).catch(onError) : register(opened);
    } catch (error) {
      return onError(error);
    }
  }

  #openExisting(name: string): StoreValue | Promise<StoreValue> {
    const opened = this.#openAt(name, false);
    const register = (store: OpenStore): Uint8Array | undefined | Promise<Uint8Array | undefined> => {
      this.#openStores.set(name, store);
      return store.get(STORE_HEADER_KEY);
    };
    return opened instanceof Promise ? opened.then(register) : register(opened);
  }

  #openAt(name: string, isNew: boolean): OpenStore | Promise<OpenStore> {
    const { fileSystem, directory, random, segmentBytes, openStore, onProgress, onDiscarded } = this.#options;
    const path = `${directory}/${name}`;
    if (name.startsWith("module-")) {
      if (openStore === undefined) {
        const message = `the data in ${path} belongs to a custom record store; open the engine with that store's module`;
        throw incompatibleError(
          message,
          "record store",
          `a custom store in ${path}`,
          "the store that the engine was opened with",
        );
      }
      return wrapStoreErrors(path, "open", () => openStore(path)).then((store) => new CustomStore(path, store));
    }
    const options = {
      fileSystem,
      directory: path,
      random,
      onDiscarded,
      segmentBytes: Math.max(STORE_SEGMENT_BYTES_MIN, Math.min(segmentBytes ?? STORE_SEGMENT_BYTES, STORE_SEGMENT_BYTES)),
    };
    return new BuiltInStore(isNew ? SegmentStore.create(options) : openSegmentStore(options, onProgress));
  }

  #remove(name: string): undefined | Promise<undefined> {
    const { fileSystem, directory } = this.#options;
    const store = this.#openStores.get(name);
    this.#openStores.delete(name);
    const removeFiles = (): undefined => {
      fileSystem.removeDirectory(`${directory}/${name}`);
      fileSystem.syncDirectory(directory);
      return undefined;
    };
    const closing = store?.closeUnclean();
    return closing === undefined ? removeFiles() : closing.then(removeFiles, removeFiles);
  }
}

class BuiltInStore implements OpenStore {
  readonly #store: SegmentStore;
  readonly #cursors = new Map<number, StoreCursor>();
  #nextCursor = 1;
  /** Whether rewriting ran out of space. It is not retried until a write succeeds. */
  #isOutOfSpace = false;

  constructor(store: SegmentStore) {
    this.#store = store;
  }

  get bytes(): OpenStore["bytes"] {
    return this.#store.bytes;
  }

  write(part: Uint8Array, last: boolean): void {
    this.#store.write(part, last);
    this.#isOutOfSpace = false;
  }

  get isInBatch(): boolean {
    return this.#store.isInBatch;
  }

  abort(): void {
    if (this.#store.isInBatch) this.#store.abort();
  }

  sync(): void {
    this.#store.sync();
  }

  get(key: Uint8Array): Uint8Array | undefined {
    return this.#store.get(key);
  }

  openCursor(range: { readonly start: Uint8Array; readonly end: Uint8Array }): number {
    const cursor = this.#nextCursor++;
    this.#cursors.set(cursor, this.#store.openCursor(range));
    return cursor;
  }

  read(cursor: number, maxBytes: number, into?: Uint8Array): Uint8Array | undefined {
    const page = this.#cursors.get(cursor)?.read(maxBytes, into);
    if (page === undefined) this.#cursors.delete(cursor);
    return page;
  }

  runBackgroundSlice(onlyUrgent: boolean): boolean {
    return !this.#isOutOfSpace && this.#catchNoSpace(() => this.#store.runBackgroundSlice(onlyUrgent));
  }

  reclaim(): void {
    this.#isOutOfSpace = false;
    this.#catchNoSpace(() => this.#store.reclaim());
  }

  #catchNoSpace(run: () => boolean): boolean {
    try {
      return run();
    } catch (error) {
      if (!(isNoSpace(error) && error.operation !== "dataSync")) throw error;
      this.#isOutOfSpace = true;
      return false;
    }
  }

  close(): void {
    for (const cursor of this.#cursors.values()) cursor.close();
    this.#store.close();
  }

  closeUnclean(): void {
    this.#store.closeUnclean();
  }
}

/**
 * A custom store. Parts are buffered so that the store receives each batch whole. If the store
 * throws, the storage fails.
 */
class CustomStore implements OpenStore {
  readonly #path: string;
  readonly #store: RecordStore;
  readonly #cursors = new Map<number, AsyncIterator<readonly (readonly [Uint8Array, Uint8Array])[]>>();
  #nextCursor = 1;
  #batch = new BatchReader();

  constructor(path: string, store: RecordStore) {
    this.#path = path;
    this.#store = store;
  }

  get bytes(): OpenStore["bytes"] {
    try {
      const { used, free } = this.#store.bytes();
      return { used, free };
    } catch {
      return { used: 0, free: 0 };
    }
  }

  isInBatch = false;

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

  openCursor(range: { readonly start: Uint8Array; readonly end: Uint8Array }): number {
    const cursor = this.#nextCursor++;
    this.#cursors.set(cursor, this.#store.entries(range)[Symbol.asyncIterator]());
    return cursor;
  }

  async read(cursor: number): Promise<Uint8Array | undefined> {
    const iterator = this.#cursors.get(cursor);
    const next = iterator === undefined ? undefined : await wrapStoreErrors(this.#path, "entries", () => iterator.next());
    if (next === undefined || next.done === true) {
      this.#cursors.delete(cursor);
      return undefined;
    }
    const writer = new PartWriter();
    for (const [key, value] of next.value) writer.put(key, value);
    return writer.take().slice(); // The copy is transferred to another thread.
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
    throw new FileError({
      operation: `store ${operation}`,
      path,
      errno: String((error as { code?: unknown } | undefined)?.code ?? error),
      cause: error,
    });
  }
}

function discardResult(done: void | Promise<void>): undefined | Promise<undefined> {
  return done instanceof Promise ? done.then(() => undefined) : undefined;
}

/** Loads a module whose default export opens a store. Rejects with INVALID_ARGUMENT. */
export async function loadRecordStoreOpener(store: ModuleRef & { readonly module: string }): Promise<StoreOpener> {
  const { module, options } = store;
  let loaded: { readonly default?: unknown };
  try {
    // The inline comments are for bundlers. See node/user-machine/load-state-machine.ts.
    loaded = (await import(/* webpackIgnore: true */ /* @vite-ignore */ module)) as { readonly default?: unknown };
  } catch (error) {
    const details = { argument: "store", reason: String(error) };
    throw new EngineError("INVALID_ARGUMENT", `store: failed to load ${module}: ${details.reason}`, details, { cause: error });
  }
  if (typeof loaded.default !== "function") throw invalidArgument("store", `default export of ${module} is not a function`);
  const open = loaded.default as OpenRecordStore;
  return (path) => open(path, options);
}
