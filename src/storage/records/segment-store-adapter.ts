/** Adapts the default store to the RecordStore interface. File I/O runs in the caller's thread. */
import { invalidArgument } from "../../errors.ts";
import { createNodeFileSystem } from "../../host/files/node-file-system.ts";
import { createNodeRandom } from "../../host/node-random.ts";
import type { FileSystem } from "../../host/files/file-system.ts";
import type { Random } from "../../host/random.ts";
import { assert } from "../../core/assert.ts";
import { checkBatch, checkKey } from "./record-validation.ts";
import type { RecordBatch, RecordRange, RecordStore } from "./record-store.ts";
import { STORE_SEGMENT_BYTES, STORE_SEGMENT_BYTES_MIN, BATCH_PART_BYTES_MAX } from "../limits.ts";
import { SegmentStore } from "./segment-store.ts";
import { openSegmentStore } from "./segment-store-recovery.ts";
import { BatchReader, packBatch } from "./store-format.ts";
import { listStoreSegments } from "./segment-store-file.ts";

export interface SegmentRecordStoreOptions {
  /** Size at which the next batch starts a new segment. Default 32 MiB, minimum 4 KiB. */
  readonly segmentBytes?: number | undefined;
  /** Default: the real file system. */
  readonly fileSystem?: FileSystem | undefined;
  readonly random?: Random | undefined;
}

/**
 * Opens or creates a store in plain files, as the built-in backend uses for its state. Call it to build your own store on it. It
 * holds at most 65,536 keys besides those that the engine writes. Rejects with CORRUPT, INCOMPATIBLE or the file system's error.
 */
export function openSegmentRecordStore(path: string): Promise<RecordStore> {
  return openSegmentRecordStoreWith(path, {});
}

export async function openSegmentRecordStoreWith(path: string, options: SegmentRecordStoreOptions): Promise<RecordStore> {
  const fileSystem = options.fileSystem ?? createNodeFileSystem({ sync: true });
  const segmentBytes = Math.max(STORE_SEGMENT_BYTES_MIN, options.segmentBytes ?? STORE_SEGMENT_BYTES);
  const storeOptions = { fileSystem, directory: path, segmentBytes, random: options.random ?? createNodeRandom() };
  const exists = fileSystem.exists(path) && listStoreSegments(storeOptions).length > 0;
  return new SegmentRecordStore(exists ? openSegmentStore(storeOptions) : SegmentStore.create(storeOptions));
}

class SegmentRecordStore implements RecordStore {
  readonly #store: SegmentStore;
  #closed = false;

  constructor(store: SegmentStore) {
    this.#store = store;
  }

  async get(key: Uint8Array): Promise<Uint8Array | undefined> {
    this.#checkOpen();
    checkKey(key);
    return this.#store.get(key);
  }

  entries(range: RecordRange): AsyncIterable<readonly (readonly [key: Uint8Array, value: Uint8Array])[]> {
    this.#checkOpen();
    const cursor = this.#store.openCursor(range);
    return (async function* () {
      try {
        for (let page = cursor.read(BATCH_PART_BYTES_MAX); page !== undefined; page = cursor.read(BATCH_PART_BYTES_MAX)) {
          const reader = new BatchReader();
          const problem = reader.add(page);
          assert(problem === undefined, "verified records are well-formed");
          yield reader.puts;
        }
      } finally {
        cursor.close();
      }
    })();
  }

  async write(batch: RecordBatch): Promise<void> {
    this.#checkOpen();
    checkBatch(batch);
    for (const { part, last } of packBatch(batch)) this.#store.write(part, last);
    while (this.#store.runBackgroundSlice(true));
  }

  async sync(): Promise<void> {
    this.#checkOpen();
    this.#store.sync();
  }

  bytes(): { readonly used: number; readonly free: number } {
    return this.#store.bytes;
  }

  async close(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    this.#store.close();
  }

  #checkOpen(): void {
    if (this.#closed) throw invalidArgument("store", "already closed");
  }
}
