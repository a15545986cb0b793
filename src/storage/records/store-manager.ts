/**
 * Manages the record stores in a member's directory on behalf of the disk server. The log
 * references one store, and a second may exist that will replace it.
 *
 * The built-in store is synchronous. Another backend may be slow, in which case later store requests
 * wait but the log continues.
 */
import { invalidArgument } from "../../errors.ts";
import { randomId } from "../../host/random.ts";
import type { StoreOpener } from "./record-store.ts";
import { CheckedStore } from "./checked-store.ts";
import { BackendStateStore } from "./backend-state-store.ts";
import { andThen, orElse, type Eventually } from "../eventually.ts";
import { decodeJson } from "../../host/text.ts";
import { isSnapshotMeta, STORE_NAME } from "../log/log-state.ts";
import type { StoreHeader, StoreRange } from "../storage.ts";
import { isNoSpace } from "../storage-errors.ts";
import { STORE_SEGMENT_BYTES, STORE_SEGMENT_BYTES_MIN } from "../limits.ts";
import { SegmentStore } from "./segment-store.ts";
import { peekSmallRecordBytes } from "./index-hint.ts";
import { openSegmentStore } from "./segment-store-recovery.ts";
import type { SegmentOptions } from "../log/segment-creation.ts";

/** Key of the record that describes the store's state. See StoreHeader in storage.ts. */
export const STORE_HEADER_KEY: Uint8Array = new TextEncoder().encode("header");

/** Returns undefined unless the bytes are a valid header. */
export function readStoreHeader(bytes: Uint8Array | undefined): StoreHeader | undefined {
  const header = bytes === undefined ? undefined : (decodeJson(bytes) as Partial<StoreHeader> | undefined);
  if (header === undefined || !isSnapshotMeta(header.meta) || !Number.isSafeInteger(header.pageBytes)) return undefined;
  return header as StoreHeader;
}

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

interface Cursor {
  read(maxBytes: number, into?: Uint8Array): Eventually<Uint8Array | undefined>;
  close?(): unknown;
}

interface OpenStore {
  readonly store: SegmentStore | BackendStateStore;
  readonly cursors: Map<number, Cursor>;
  /** Whether rewriting ran out of space. It is not retried until a write succeeds. */
  isOutOfSpace: boolean;
}

export interface StoreManagerOptions extends SegmentOptions {
  /** Undefined for the built-in backend. */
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
    return bytes;
  }

  /** See DiskProgress.expectedBytes. It is 0 unless there is exactly one store, which was closed cleanly. */
  peekExpectedBytes(): number {
    const { fileSystem, directory } = this.#options;
    const names = fileSystem.list(directory).filter((name) => STORE_NAME.test(name));
    return names.length === 1 ? peekSmallRecordBytes(fileSystem, `${directory}/${names[0]!}`) : 0;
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
    const results = [...this.#openStores.values()].map((open) => closeStore(open, clean));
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
    const { fileSystem, directory, openStore } = this.#options;
    const path = `${directory}/${name}`;
    if (openStore === undefined) {
      const segmentBytes = Math.max(STORE_SEGMENT_BYTES_MIN, Math.min(this.#options.segmentBytes, STORE_SEGMENT_BYTES));
      const options = { ...this.#options, directory: path, segmentBytes };
      return isNew ? SegmentStore.create(options) : openSegmentStore(options);
    }
    const opening = isNew ? CheckedStore.create(fileSystem, path, openStore) : CheckedStore.open(fileSystem, path, openStore);
    return opening.then((store) => new BackendStateStore(store));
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
    const closing = open && closeStore(open, false);
    return closing === undefined ? removeFiles() : closing.then(removeFiles, removeFiles);
  }
}

/** A cursor that was not read to its end has a file or an iterator open, which must be closed first. */
function closeStore({ store, cursors }: OpenStore, clean: boolean): Eventually<void> {
  const closing = [...cursors.values()].map((cursor) => cursor.close?.()).filter((result) => result instanceof Promise);
  return andThen(closing.length === 0 ? undefined : Promise.allSettled(closing), () =>
    clean ? store.close() : store.closeUnclean(),
  );
}

/** Runs work that reclaims space in the built-in store. Other backends do that on their own. */
function rewrite(open: OpenStore, work: (store: SegmentStore) => boolean): boolean {
  try {
    return open.store instanceof SegmentStore && work(open.store);
  } catch (error) {
    if (!isNoSpace(error) || error.operation === "dataSync") throw error;
    open.isOutOfSpace = true;
    return false;
  }
}
