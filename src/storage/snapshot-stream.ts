/**
 * Snapshots stored as a byte stream of the whole state (Raft, section 7), in the pages of a record
 * store. They are used for restored backups, and for data that is not
 * kept as records. Each snapshot is written to a new store, which replaces the previous one once
 * the log references it.
 *
 * A store that holds records also has pages, for the part of the state that is not in the records.
 */
import type { SnapshotMeta } from "../core/raft/message.ts";
import { numberKey, readNumberKey } from "./records/record-index.ts";
import { NewStore } from "./new-store.ts";
import { readRecords } from "./records/store-format.ts";
import { corruptFileError } from "./storage-errors.ts";
import type { StateStore, Storage } from "./storage.ts";
import { SNAPSHOT_SLICE_BYTES } from "./limits.ts";

/** The key tag of pages, followed by the page number. */
export const PAGE_TAG = 112;

/** Writes one snapshot. Calls must not overlap, except that abandon() may be called at any time. */
export class SnapshotStreamWriter {
  bytes = 0;
  readonly #store: NewStore;
  readonly #meta: SnapshotMeta;
  #pageCount = 0;

  constructor(storage: Pick<Storage, "createStore">, meta: SnapshotMeta) {
    this.#store = new NewStore(storage);
    this.#meta = meta;
  }

  /** Appends the next chunk of the stream, up to one slice in size. */
  async write(bytes: Uint8Array): Promise<void> {
    if (bytes.byteLength === 0) return;
    this.#store.parts.put(numberKey(PAGE_TAG, this.#pageCount++, 0), bytes);
    this.bytes += bytes.byteLength;
    if (this.#store.parts.isFull) await this.#store.flush();
  }

  /**
   * Writes a source's whole stream, awaiting `pause` after each slice to let other work run. Aborts
   * if `pause` rejects.
   */
  async writeAll(
    source: { read(maxBytes: number): Uint8Array | undefined | Promise<Uint8Array | undefined> },
    pause: () => Promise<void>,
  ): Promise<void> {
    for (let slice; (slice = await source.read(SNAPSHOT_SLICE_BYTES)) !== undefined;) {
      await this.write(slice);
      // The slice may be empty or merely buffered, in which case only this pause yields to other
      // work.
      await pause();
    }
  }

  /**
   * Finishes the snapshot and makes it the starting point of recovery. See StateStore.activate() for
   * `resetLog`, and StoreHeader for `keys`.
   */
  async commit({ resetLog, keys }: { readonly resetLog: boolean; readonly keys?: number }): Promise<void> {
    const store = await this.#store.settle();
    await store.write(this.#store.parts.take(), {
      last: true,
      header: { meta: this.#meta, pageBytes: this.bytes, isSnapshot: true, keys },
    });
    await store.activate({ resetLog });
  }

  /** Removes what was written. A no-op after commit(). Never rejects. */
  abandon(): Promise<void> {
    return this.#store.abandon();
  }
}

/**
 * Reads a store's pages in order. Each page is a view that is valid until the next one is
 * requested. Throws CORRUPT if a page is missing.
 */
export async function* readPages(store: Pick<StateStore, "file" | "header" | "read">): AsyncGenerator<Uint8Array, void> {
  const { file, header } = store;
  const readNextPart = store.read({ start: numberKey(PAGE_TAG, 0, 0), end: numberKey(PAGE_TAG + 1, 0, 0) });
  let pages = 0;
  let bytes = 0;
  for (let part = await readNextPart(); part !== undefined; part = await readNextPart(part)) {
    const pageViews: Uint8Array[] = [];
    const records = part;
    readRecords(records, {
      put: (keyOffset, keyBytes, _offset, end) => {
        const pageNumber = readNumberKey(records.subarray(keyOffset, keyOffset + keyBytes))!.high;
        if (pageNumber !== pages++) throw corruptFileError(file, 0, `page ${pages - 1}`, `page ${pageNumber}`);
        bytes += end - keyOffset - keyBytes;
        pageViews.push(records.subarray(keyOffset + keyBytes, end));
      },
    });
    yield* pageViews;
  }
  if (bytes !== header!.pageBytes) throw corruptFileError(file, 0, `${header!.pageBytes} bytes of pages`, `${bytes}`);
}
