/**
 * An image is a whole state as a stream of bytes (Raft, section 7). It is stored in the pages of a
 * record store. There are images of a user's state machine, of a restored backup, and of key-value
 * data that are not kept as records. Each image is written to a new store, which replaces the one
 * before when the log names it.
 *
 * A store of records has pages too. They hold the part of the state that is not in the records.
 */
import type { SnapshotMeta } from "../core/raft/message.ts";
import { numberKey, readNumberKey } from "./records/record-index.ts";
import { PartWriter, readRecords } from "./records/store-format.ts";
import { corrupt } from "./storage-failure.ts";
import type { StateStore, Storage } from "./storage.ts";

/** The length of the slices in which streams are read and written. */
export const SNAPSHOT_SLICE_BYTES: number = 256 * 1024;
/** The tag in the keys of pages. The number of the page follows it. */
export const PAGE_TAG = 112;

/** Writes one image. Only one call may run at a time, but abandon() may be called at any time. */
export class ImageWriter {
  readonly #storage: Pick<Storage, "createStore">;
  readonly #meta: SnapshotMeta;
  readonly #parts = new PartWriter();
  #store: Promise<StateStore> | undefined;
  #pages = 0;
  #bytes = 0;

  constructor(storage: Pick<Storage, "createStore">, meta: SnapshotMeta) {
    this.#storage = storage;
    this.#meta = meta;
  }

  /** The length of the stream so far. */
  get bytes(): number {
    return this.#bytes;
  }

  /** Adds the next piece of the stream. It may be as long as a slice. */
  async write(bytes: Uint8Array): Promise<void> {
    if (bytes.byteLength === 0) return;
    this.#parts.put(numberKey(PAGE_TAG, this.#pages++, 0), bytes);
    this.#bytes += bytes.byteLength;
    // Each of these parts is a batch of its own. That is safe: without a header the store holds no
    // state yet.
    if (this.#parts.isFull) await (await this.#opened()).write(this.#parts.take(), { last: true });
  }

  /**
   * Writes the whole stream of a source. It awaits `pause` after each slice, so that other work can
   * go on. If `pause` rejects, the writing ends.
   */
  async writeAll(
    source: { read(bytesMax: number): Uint8Array | undefined | Promise<Uint8Array | undefined> },
    pause: () => Promise<void>,
  ): Promise<void> {
    for (
      let slice = await source.read(SNAPSHOT_SLICE_BYTES);
      slice !== undefined;
      slice = await source.read(SNAPSHOT_SLICE_BYTES)
    ) {
      await this.write(slice);
      // The slice may be empty, or it may only be added to a buffer. Then nothing else could run
      // without this pause.
      await pause();
    }
  }

  /** Ends the image and makes recovery start from it. StateStore.name() explains `resetLog`. */
  async commit(options: { readonly resetLog: boolean }): Promise<void> {
    const store = await this.#opened();
    await store.write(this.#parts.take(), { last: true, header: { meta: this.#meta, pageBytes: this.#bytes, isImage: true } });
    await store.name(options);
  }

  /** Removes what was written. After commit() it does nothing. It never rejects. */
  async abandon(): Promise<void> {
    const store = await this.#store?.catch(() => undefined);
    await store?.abandon();
  }

  #opened(): Promise<StateStore> {
    this.#store ??= this.#storage.createStore();
    return this.#store;
  }
}

/**
 * Reads the pages of a store, in their order. Each page is a view, which is valid until the next
 * page is requested. Throws CORRUPT if a page is missing.
 */
export async function* readPages(store: Pick<StateStore, "file" | "header" | "read">): AsyncGenerator<Uint8Array, void> {
  const { file, header } = store;
  const next = store.read({ start: numberKey(PAGE_TAG, 0, 0), end: numberKey(PAGE_TAG + 1, 0, 0) });
  let pages = 0;
  let bytes = 0;
  for (let part = await next(); part !== undefined; part = await next(part)) {
    const found: Uint8Array[] = [];
    const from = part;
    readRecords(from, {
      put: (keyAt, keyBytes, _at, end) => {
        const number = readNumberKey(from.subarray(keyAt, keyAt + keyBytes))!.high;
        if (number !== pages++) throw corrupt({ path: file, offset: 0, expected: `page ${pages - 1}`, found: `page ${number}` });
        bytes += end - keyAt - keyBytes;
        found.push(from.subarray(keyAt + keyBytes, end));
      },
      delete: () => {},
    });
    yield* found;
  }
  if (bytes !== header!.pageBytes)
    throw corrupt({ path: file, offset: 0, expected: `${header!.pageBytes} bytes of pages`, found: `${bytes}` });
}
