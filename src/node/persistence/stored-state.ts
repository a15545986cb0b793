/**
 * Loads the key-value state from a store, which holds either records or a snapshot. See
 * docs/formats.md for the format.
 *
 *   "r" revision, sub     a put or deletion in the portable stream format. `sub` is its
 *                         position within the revision.
 *   "u" sequence, 0       an unversioned record in the same format
 *   "v" sequence, 0       an evictable record
 *   "p" number, 0         a page of the stream. A snapshot stores the whole stream in pages.
 *                         Other stores keep only the part before the first record.
 *   "header"              the entry after which the state was captured, and whether it is a
 *                         snapshot. Written by the storage layer.
 *
 * Records at or below the compact revision form the base of the state, and those above it are the
 * history's events.
 */
import { KV_HEADER_BYTES } from "../../core/kv/table/packed-kv.ts";
import { DELETE_HEADER_BYTES, SNAPSHOT_HEADER_BYTES, TAG_BASE, TAG_PUT } from "../../core/kv/snapshots/format.ts";
import { SnapshotFault, SnapshotRestorer } from "../../core/kv/snapshots/snapshot-restorer.ts";
import { createSeededTable, type PackedTable } from "../../core/kv/table/packed-table.ts";
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import { EngineError, incompatibleError } from "../../errors.ts";
import type { Random } from "../../host/random.ts";
import { readPages } from "../../storage/snapshot-stream.ts";
import { numberKey, readNumberKey } from "../../storage/records/record-index.ts";
import { readRecords } from "../../storage/records/store-format.ts";
import type { StateStore } from "../../storage/storage.ts";
import { assert } from "../../core/assert.ts";
import type { NodeOptions } from "../context/node-options.ts";
import { SubRevisions } from "./sub-revisions.ts";
import { RECORD_TABLES, unversionedPositionOf, type UnversionedPosition } from "./unversioned-batch.ts";
import { corruptDataError } from "../../storage/storage-errors.ts";
import type { Pin } from "../../core/kv/table/pins.ts";

/** Returns whether the node stores its data as records. */
export function usesStore({ directory, store }: NodeOptions): boolean {
  return directory !== undefined && store !== "memory";
}

export const RECORD_TAG = 114;
export const STORE_PAGE_BYTES = 4096;

/** A state between two entries, as a store holds it or will hold it. */
export interface StorePosition {
  /** The store has all events before this one. */
  readonly endEvent: number;
  readonly revision: number;
  readonly compactRevision: number;
  readonly unversioned: UnversionedPosition;
  readonly evictable: UnversionedPosition;
  /** Index of the last entry in the batch that completes the state. */
  readonly appliedIndex: number;
  /** Pins the history after the compact revision in memory. */
  readonly pin: Pin;
}

/** What a store holds, and everything needed to continue writing to it. */
export interface StoreProgress extends StorePosition {
  readonly store: StateStore;
  /** Each stored record's position within its revision. */
  readonly subRevisions: SubRevisions;
  readonly preamble: Uint8Array;
}

/** Pins the current state. The caller must release the pin. */
export function pinPosition(kv: KvMachine): StorePosition {
  const { table, revision, compactRevision, appliedIndex } = kv;
  const unversioned = unversionedPositionOf(kv.unversioned);
  const evictable = unversionedPositionOf(kv.data.evictable);
  return { endEvent: table.endEvent, revision, compactRevision, unversioned, evictable, appliedIndex, pin: kv.holdHistory() };
}

/**
 * Loads a store's state. Rejects with CORRUPT or INCOMPATIBLE if this version cannot read it.
 * `stored` is undefined if the store holds a snapshot. `onProgress` receives values from 0 to 1.
 */
export async function loadStoredState(
  store: StateStore,
  random: Random,
  onProgress: (progress: number) => void,
): Promise<{
  readonly machine: { readonly kv: KvMachine; readonly table: PackedTable };
  readonly stored: StoreProgress | undefined;
}> {
  const { header } = store;
  assert(header !== undefined, "a store that the log references must have a header");
  const table = createSeededTable(random);
  const loader = new StoreLoader(store, table, onProgress);
  await loader.loadPages();
  if (!header.isSnapshot) {
    await loader.loadRecords();
    for (const { keyTag } of RECORD_TABLES) await loader.loadUnversioned(keyTag);
  }
  const { lastIncludedIndex: index, lastIncludedTerm: term } = header.meta;
  const kv = loader.restorer.finish({ index, term });
  if (kv instanceof SnapshotFault) throw corruptStoreError(store, `${kv.reason} at the end`);
  const machine = { kv, table };
  if (header.isSnapshot) return { machine, stored: undefined };
  return { machine, stored: { store, subRevisions: loader.subRevisions, preamble: loader.preamble, ...pinPosition(kv) } };
}

class StoreLoader {
  readonly restorer: SnapshotRestorer;
  readonly subRevisions = new SubRevisions();
  /** The concatenated pages of a record store. Empty for a snapshot. */
  preamble: Uint8Array = new Uint8Array(0);
  readonly #store: StateStore;
  readonly #table: PackedTable;
  readonly #onProgress: (progress: number) => void;
  #compactRevision = 0;
  #revision = 1;

  constructor(store: StateStore, table: PackedTable, onProgress: (progress: number) => void) {
    this.#store = store;
    this.#table = table;
    this.#onProgress = onProgress;
    this.restorer = new SnapshotRestorer({ table, isStored: !store.header!.isSnapshot });
  }

  async loadPages(): Promise<void> {
    const { isSnapshot, pageBytes } = this.#store.header!;
    if (!isSnapshot) this.preamble = new Uint8Array(pageBytes);
    let bytes = 0;
    for await (const page of readPages(this.#store)) {
      if (!isSnapshot) this.preamble.set(page, bytes);
      this.#feed(page);
      bytes += page.length;
      this.#onProgress(isSnapshot ? bytes / pageBytes : 0);
    }
    if (isSnapshot) return;
    if (bytes < SNAPSHOT_HEADER_BYTES) throw corruptStoreError(this.#store, `${bytes} bytes of pages`);
    const view = new DataView(this.preamble.buffer);
    this.#revision = view.getFloat64(8, true);
    this.#compactRevision = view.getFloat64(16, true);
  }

  async loadRecords(): Promise<void> {
    const readPage = this.#store.read({ start: numberKey(RECORD_TAG, 0, 0), end: numberKey(RECORD_TAG + 1, 0, 0) });
    for (let page = await readPage(); page !== undefined; page = await readPage(page)) {
      /**
       * The bytes from runFrom to runEnd have been read but not yet fed. They are packed together
       * within the page, with the keys between them removed.
       */
      let runFrom = 0;
      let runEnd = 0;
      let revision = 0;
      this.#forEachRecord(page, (key, offset, end) => {
        const { high, low } = readNumberKey(key)!;
        revision = high;
        if (high <= this.#compactRevision) page[offset] = TAG_BASE;
        if (runFrom === runEnd) {
          runFrom = offset;
          runEnd = offset;
        }
        const start = runEnd;
        page.copyWithin(start, offset, end);
        runEnd += end - offset;
        if (low === 0) return;
        this.#feed(page.subarray(runFrom, runEnd));
        this.#setSubRevision(page.subarray(start, runEnd), low);
        runFrom = runEnd;
      });
      if (runEnd > runFrom) this.#feed(page.subarray(runFrom, runEnd));
      this.#onProgress(Math.min(1, revision / this.#revision));
    }
  }

  async loadUnversioned(tag: number): Promise<void> {
    const readPage = this.#store.read({ start: numberKey(tag, 0, 0), end: numberKey(tag + 1, 0, 0) });
    for (let page = await readPage(); page !== undefined; page = await readPage(page)) {
      this.#forEachRecord(page, (_key, offset, end) => this.#feed(page.subarray(offset, end)));
      this.#onProgress(1);
    }
  }

  /**
   * Sets the position of a record that was just fed to the table. A put's key follows its kv
   * header, and a deletion's key follows the deletion header.
   */
  #setSubRevision(record: Uint8Array, subRevision: number): void {
    const view = new DataView(record.buffer, record.byteOffset, record.byteLength);
    const isPut = record[0] === TAG_BASE || record[0] === TAG_PUT;
    const keyOffset = isPut ? 1 + KV_HEADER_BYTES : DELETE_HEADER_BYTES;
    const keyBytes = view.getUint32(isPut ? 33 : 12, true);
    this.subRevisions.set(this.#table.find(record.subarray(keyOffset, keyOffset + keyBytes)), subRevision);
  }

  #feed(bytes: Uint8Array): void {
    const fault = this.restorer.write(bytes);
    if (fault === undefined) return;
    if (fault.reason === "version") {
      const message = "the store was written by a newer version of d-engine";
      throw incompatibleError(message, `format of ${this.#store.file}`, "a newer version", "this version's format");
    }
    throw corruptStoreError(this.#store, `${fault.reason} at byte ${fault.offset} of the stream`);
  }

  #forEachRecord(page: Uint8Array, onRecord: (key: Uint8Array, valueOffset: number, end: number) => void): void {
    const problem = readRecords(page, {
      put: (keyOffset, keyBytes, _at, end) => onRecord(page.subarray(keyOffset, keyOffset + keyBytes), keyOffset + keyBytes, end),
      delete: () => {},
    });
    assert(problem === undefined, "records returned by a store must be well-formed");
  }
}

function corruptStoreError({ file }: StateStore, found: string): EngineError<"CORRUPT"> {
  return corruptDataError(`${file} does not contain a valid state: ${found}`, file, "a valid state", found);
}
