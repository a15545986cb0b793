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
import { SNAPSHOT_HEADER_BYTES, TAG_BASE } from "../../core/kv/snapshots/format.ts";
import { SnapshotFault, SnapshotRestorer } from "../../core/kv/snapshots/snapshot-restorer.ts";
import { createSeededTable, type PackedTable } from "../../core/kv/table/packed-table.ts";
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import { EngineError, incompatibleError } from "../../errors.ts";
import { zlibCrc32 } from "../../host/node-builtins.ts";
import type { Random } from "../../host/random.ts";
import { readPages } from "../../storage/snapshot-stream.ts";
import { numberKey, readNumberKey } from "../../storage/records/record-index.ts";
import { readRecords } from "../../storage/records/store-format.ts";
import type { StateStore, StoreRange } from "../../storage/storage.ts";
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
  /** About the number of records in the store. */
  readonly records: number;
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
  const { endEvent } = table;
  const records = countRecords(kv);
  return { endEvent, revision, compactRevision, unversioned, evictable, appliedIndex, records, pin: kv.holdHistory() };
}

/** Returns about how many records a store needs for the current state. A key's newest event counts twice. */
export function countRecords({ table, compactRevision, data }: KvMachine): number {
  const events = table.endEvent - table.seekEvent(compactRevision + 1);
  return table.keys + events + (data.unversioned.table?.keys ?? 0) + (data.evictable.table?.keys ?? 0);
}

/**
 * Loads a store's state. Rejects with CORRUPT or INCOMPATIBLE if this version cannot read it.
 * `stored` is undefined if the store holds a snapshot. `pause` yields to other work on this thread, and `onProgress` receives
 * values from 0 to 1.
 */
export async function loadStoredState(
  store: StateStore,
  random: Random,
  pause: () => Promise<void>,
  onProgress: (progress: number) => void,
): Promise<{
  readonly machine: { readonly kv: KvMachine; readonly table: PackedTable };
  readonly stored: StoreProgress | undefined;
}> {
  const { header } = store;
  assert(header !== undefined, "a store that the log references must have a header");
  const table = createSeededTable(random);
  table.reserve(header.keys ?? 0);
  const loader = new StoreLoader(store, table, onProgress);
  await loader.loadPages();
  if (!header.isSnapshot) await loader.loadRecords();
  while (!loader.restorer.buildIndexes()) await pause();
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
  readonly #onProgress: (progress: number) => void;
  #compactRevision = 0;
  #loadedBytes = 0;
  /** The position of the record that is being read within its revision. */
  #subRevision = 0;

  constructor(store: StateStore, table: PackedTable, onProgress: (progress: number) => void) {
    this.#store = store;
    this.#onProgress = onProgress;
    const { isSnapshot, records } = store.header!;
    this.restorer = new SnapshotRestorer({ table, isStored: !isSnapshot, crc32: zlibCrc32, expectedRecords: records });
  }

  async loadPages(): Promise<void> {
    const { isSnapshot, pageBytes } = this.#store.header!;
    if (!isSnapshot) this.preamble = new Uint8Array(pageBytes);
    let bytes = 0;
    for await (const page of readPages(this.#store)) {
      if (!isSnapshot) this.preamble.set(page, bytes);
      this.#check(this.restorer.write(page));
      bytes += page.length;
      this.#onProgress(isSnapshot ? bytes / pageBytes : 0);
    }
    if (isSnapshot) return;
    if (bytes < SNAPSHOT_HEADER_BYTES) throw corruptStoreError(this.#store, `${bytes} bytes of pages`);
    this.#compactRevision = new DataView(this.preamble.buffer).getFloat64(16, true);
  }

  async loadRecords(): Promise<void> {
    this.restorer.listener = {
      onVersion: (_tag, _table, ref) => {
        if (this.#subRevision !== 0) this.subRevisions.set(ref, this.#subRevision);
      },
    };
    const firstEvent = numberKey(RECORD_TAG, this.#compactRevision + 1, 0);
    await this.#loadRange({ start: numberKey(RECORD_TAG, 0, 0), end: firstEvent, isUnordered: true });
    await this.#loadRange({ start: firstEvent, end: numberKey(RECORD_TAG + 1, 0, 0) });
    for (const { keyTag } of RECORD_TABLES)
      await this.#loadRange({ start: numberKey(keyTag, 0, 0), end: numberKey(keyTag + 1, 0, 0), isUnordered: true });
  }

  async #loadRange(range: StoreRange): Promise<void> {
    const readPage = this.#store.read(range);
    for (let page = await readPage(); page !== undefined; page = await readPage(page)) this.#loadPage(page);
  }

  #loadPage(page: Uint8Array): void {
    const view = new DataView(page.buffer, page.byteOffset, page.byteLength);
    const problem = readRecords(page, {
      put: (keyOffset, keyBytes, _offset, end) => {
        const key = readNumberKey(page, keyOffset, keyBytes);
        if (key === undefined) throw corruptStoreError(this.#store, `a key of ${keyBytes} bytes`);
        const offset = keyOffset + keyBytes;
        if (key.tag === RECORD_TAG && key.high <= this.#compactRevision) page[offset] = TAG_BASE;
        this.#subRevision = key.tag === RECORD_TAG ? key.low : 0;
        this.#check(this.restorer.writeRecord(page, view, offset, end));
      },
    });
    assert(problem === undefined, "records returned by a store must be well-formed");
    this.#loadedBytes += page.length;
    this.#onProgress(Math.min(1, this.#loadedBytes / (this.#store.header!.recordBytes || 1)));
  }

  #check(fault: SnapshotFault | undefined): void {
    if (fault === undefined) return;
    if (fault.reason === "version") {
      const message = "the store was written by a newer version of d-engine";
      throw incompatibleError(message, `format of ${this.#store.file}`, "a newer version", "this version's format");
    }
    throw corruptStoreError(this.#store, `${fault.reason} at byte ${fault.offset} of the stream`);
  }
}

function corruptStoreError({ file }: StateStore, found: string): EngineError<"CORRUPT"> {
  return corruptDataError(`${file} does not contain a valid state: ${found}`, file, "a valid state", found);
}
