/**
 * Persists a node's state to its record store. The store trails the log and is written in batches,
 * each of which ends at an entry, records that entry's index, and is split into slices.
 * Periodically the store is synced and the log references it, after which the earlier log can be
 * discarded.
 *
 * The state is read only between entries. A batch's contents are fixed when it starts, and stay in
 * memory until written.
 *
 *   1. Once enough has been applied since the last batch, the writer records the next batch's
 *      target, between entries, and copies the part of the state that is not addressable by
 *      revision (the preamble).
 *   2. Once the log is durable locally through the target, the writer deletes the compacted
 *      records, then puts the events since the last batch, the changed pages, and the header. The
 *      batch takes effect only when its last part is written.
 *   3. Once the log after the last referenced state is large enough, the writer syncs the store,
 *      the log references it, and the earlier log is discarded.
 *
 * If the disk is full, the batch is abandoned and retried later while the log keeps growing. A
 * batch needs memory for one slice, the pages, and the old data overwritten since the last batch.
 */
import { assert } from "../../core/assert.ts";
import { readSnapshot } from "../../core/kv/snapshots/writing.ts";
import type { KvMachine, Pin } from "../../core/kv/machine/machine.ts";
import { CAUSES } from "../../core/kv/table/event-queue.ts";
import { DELETE_HEADER_BYTES, TAG_DELETE, TAG_PUT } from "../../core/kv/snapshots/format.ts";
import { KV_HEADER_BYTES, packKv } from "../../core/kv/table/packed-kv.ts";
import { ByteWriter, equalBytes } from "../../core/bytes.ts";
import type { Table, TableCursor } from "../../core/kv/table/table.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { EngineError, asEngineError } from "../../errors.ts";
import { NUMBER_KEY_LENGTH, numberKey, writeNumberKey } from "../../storage/records/record-index.ts";
import { PAGE_TAG } from "../../storage/image.ts";
import { PartWriter } from "../../storage/records/store-format.ts";
import type { StateStore, Storage } from "../../storage/storage.ts";
import { STORE_PAGE_BYTES, RECORD_TAG, type StoredSoFar } from "./stored-state.ts";
import type { CopyLag } from "./copy-lag.ts";
import { PlacesInRevision } from "./places-in-revision.ts";

/**
 * A batch starts once the log has grown by BATCH_LOG_BYTES since the last one, or by a sixteenth of
 * `logBytesMin` if that is less.
 */
const BATCH_LOG_BYTES = 4 << 20;
const BATCHES_BEHIND_LOG = 16;
/**
 * Every batch reads the entire preamble, so a batch starts only after the log has grown by four
 * times the preamble's size.
 */
const PREAMBLE_COST = 4;
const PREAMBLE_SLICE_BYTES = 256 << 10;
/** Records examined per iteration, whether or not they are written. */
const RECORDS_A_TURN = 4_096;
const PAGES_A_TURN = 64;

export interface StoreWriterOptions {
  readonly storage: Storage;
  readonly kv: KvMachine;
  /** What the store already holds. If undefined, the entire state is written to a new store. */
  readonly stored: StoredSoFar | undefined;
  /** Bytes of log after the last referenced state at which the next one is referenced. */
  readonly logBytesMin: number;
  readonly lag?: CopyLag | undefined;
  /** Describes the last applied entry, or returns undefined if it is currently unknown. */
  meta(): SnapshotMeta | undefined;
  /** Returns whether the log is durable locally through this index. */
  isPersisted(index: number): boolean;
  /** Called once the log references the store. The log before this entry may be discarded. */
  onNamed(meta: SnapshotMeta): Promise<void>;
  /** Yields to the node's other work for one iteration. */
  pause(): Promise<void>;
  /** Called when a batch completes or is abandoned. */
  onDone(): void;
  onFailed(error: EngineError): void;
}

/** The state that the store will hold once a batch completes. */
interface StoreTarget {
  readonly meta: SnapshotMeta;
  readonly endEvent: number;
  readonly revision: number;
  readonly compactRevision: number;
  readonly preamble: { read(bytesMax: number): Uint8Array | undefined; cancel(): void };
  readonly pin: Pin;
  readonly logBytes: number;
}

export class StoreWriter {
  readonly #options: StoreWriterOptions;
  /** Reused to assemble every batch. */
  readonly #parts = new PartWriter();
  #stored: StoredSoFar | undefined;
  #target: StoreTarget | undefined;
  #running: Promise<void> | undefined;
  #stopped = false;
  /**
   * Storage's logBytes when the last batch started. Reset to 0 when the log references the store,
   * because logBytes counts from there.
   */
  #batchedAt = 0;
  /** After a batch runs out of space, the next waits until logBytes reaches this value. */
  #retryAt = 0;
  /**
   * Set while reclaiming space on a full disk. Once this index is applied, the state is stored and
   * referenced, so that the earlier log can be discarded.
   */
  #freesFrom: number | undefined;

  constructor(options: StoreWriterOptions) {
    this.#options = options;
    this.#stored = options.stored;
  }

  /** What has been written so far. Undefined until the first batch completes. */
  get stored(): StoredSoFar | undefined {
    return this.#stored;
  }

  get running(): boolean {
    return this.#running !== undefined;
  }

  /** Resolves when no batch is in progress. Never rejects. */
  settled(): Promise<void> {
    return this.#running ?? Promise.resolve();
  }

  /** Starts no further batches. A running batch stops after its current slice. */
  stop(): void {
    this.#stopped = true;
    this.#forget();
    if (this.#running === undefined) this.#stored?.pin.release();
  }

  get isFreeing(): boolean {
    return this.#freesFrom !== undefined;
  }

  /**
   * Reclaims space on a full disk if the state needs at most half of the files. Deletes compacted
   * records and makes the log reference the store, however small the log is, so that it can be
   * discarded. Returns false if there is too little to reclaim or a batch is in progress. Does not
   * retry if the batch itself runs out of space.
   */
  free(): boolean {
    const { kv, storage, onDone } = this.#options;
    const stored = this.#stored;
    if (this.#stopped || this.isFreeing || this.#running !== undefined || this.#target !== undefined || stored === undefined)
      return false;
    const fileBytes = storage.diskBytes - storage.reserveBytes;
    if (kv.compactRevision <= stored.compactRevision || 2 * kv.usedBytes > fileBytes) return false;
    this.#freesFrom = Number.POSITIVE_INFINITY;
    storage.giveRoom().then(
      () => {
        this.#freesFrom = storage.lastIndex;
        onDone();
      },
      () => {}, // Storage reports its own failures.
    );
    return true;
  }

  /** Called once per iteration, between entries. */
  poll(): void {
    if (this.#stopped || this.#running !== undefined) return;
    this.#target ??= this.#isDue() ? this.#begin() : undefined;
    const target = this.#target;
    if (target === undefined || !this.#options.isPersisted(target.meta.lastIncludedIndex)) return;
    this.#run(target);
  }

  /**
   * Writes the entire state to a new store, which the log does not yet reference. Resolves when the
   * store is complete, or rejects if it cannot be written.
   */
  async writeAll(): Promise<StateStore> {
    const target = this.#begin();
    if (target === undefined)
      throw new EngineError("INTERNAL", "the state's last log entry is unknown", {
        invariant: "a stored state's last log entry must be known",
      });
    this.#target = target;
    try {
      return await this.#write(target);
    } finally {
      this.#forget();
    }
  }

  #isDue(): boolean {
    const { storage, logBytesMin, kv } = this.#options;
    if (this.#freesFrom !== undefined) return kv.appliedIndex >= this.#freesFrom;
    if (this.#stored === undefined) return storage.logBytes >= this.#retryAt;
    const { logBytes } = storage;
    if (logBytes < this.#retryAt) return false;
    const least = Math.max(
      Math.min(BATCH_LOG_BYTES, logBytesMin / BATCHES_BEHIND_LOG),
      PREAMBLE_COST * this.#stored.preamble.length,
    );
    return logBytes - this.#batchedAt > least;
  }

  #begin(): StoreTarget | undefined {
    const { kv, storage } = this.#options;
    const meta = this.#options.meta();
    if (meta === undefined || meta.lastIncludedIndex === this.#stored?.appliedIndex) return undefined;
    this.#options.lag?.begin();
    return {
      meta,
      endEvent: kv.table.endEvent,
      revision: kv.revision,
      compactRevision: kv.compactRevision,
      preamble: readSnapshot(kv).onlyPreamble(),
      pin: kv.holdHistory(),
      logBytes: storage.logBytes,
    };
  }

  #run(target: StoreTarget): void {
    assert(this.#running === undefined, "one batch is written at a time");
    const wasNew = this.#stored === undefined;
    this.#running = this.#write(target)
      .then((store) => this.#name(store, target.meta, wasNew))
      .catch((error: unknown) => this.#onError(asEngineError(error)))
      .finally(() => {
        this.#running = undefined;
        this.#freesFrom = undefined;
        this.#forget();
        if (this.#stopped) this.#stored?.pin.release();
        this.#options.onDone();
      });
  }

  #onError(error: EngineError): void {
    if (this.#stopped) return;
    // Storage reports its own failures.
    if (EngineError.is(error, "NO_SPACE"))
      this.#retryAt = this.#options.storage.logBytes + Math.min(BATCH_LOG_BYTES, this.#options.logBytesMin);
    else this.#options.onFailed(error);
  }

  #forget(): void {
    const target = this.#target;
    this.#target = undefined;
    if (target === undefined) return;
    this.#options.lag?.end();
    target.preamble.cancel();
    if (this.#stored?.pin !== target.pin) target.pin.release();
  }

  async #name(store: StateStore, meta: SnapshotMeta, isNew: boolean): Promise<void> {
    const { storage, logBytesMin } = this.#options;
    if (this.#stopped || !(isNew || this.isFreeing || storage.logBytes > logBytesMin)) return;
    try {
      await store.name({ resetLog: false });
    } catch (error) {
      // A new store's contents may not be durable, so the next batch starts another store.
      if (isNew) {
        this.#stored = undefined;
        await store.abandon();
      }
      throw error;
    }
    // logBytes now counts from the referenced state.
    this.#batchedAt = 0;
    if (!this.#stopped) await this.#options.onNamed(meta);
  }

  /** Resolves when the batch is complete. */
  async #write(target: StoreTarget): Promise<StateStore> {
    const { kv, storage } = this.#options;
    const { meta, endEvent, revision, compactRevision, pin } = target;
    const before = this.#stored;
    assert(compactRevision <= revision, "history is not compacted beyond the current revision");
    assert(revision >= (before?.revision ?? 0), "a store's revision never decreases");
    assert(endEvent >= (before?.endEvent ?? 0), "a batch continues after the events that are already stored");
    const store = before?.store ?? (await storage.createStore());
    try {
      this.#parts.clear();
      const batch = new Batch(kv.table, before?.places, this.#parts);
      const preamble = await this.#preamble(target);
      this.#batchedAt = target.logBytes;
      if (before === undefined) {
        batch.beginBase(compactRevision);
        // Only the last of these batches has a header, so the store holds no state until it is
        // complete.
        while (this.#stepped(batch.base())) await this.#flush(store, batch, true);
        batch.beginEvents(kv.table.seekEvent(compactRevision + 1), endEvent);
      } else {
        batch.beginDrops(
          kv.table.seekEvent(before.compactRevision + 1),
          kv.table.seekEvent(compactRevision + 1),
          before.revision,
        );
        while (this.#stepped(batch.drops())) await this.#flush(store, batch, false);
        batch.beginEvents(before.endEvent, endEvent);
      }
      while (this.#stepped(batch.events(compactRevision))) await this.#flush(store, batch, before === undefined);
      for (let number = 0; number * STORE_PAGE_BYTES < Math.max(preamble.length, before?.preamble.length ?? 0); number++) {
        batch.page(number, preamble, before?.preamble);
        if (batch.parts.isFull || number % PAGES_A_TURN === PAGES_A_TURN - 1)
          await this.#flush(store, batch, before === undefined);
      }
      this.#check();
      await store.write(batch.parts.take(), { last: true, header: { meta, pageBytes: preamble.length, isImage: false } });
      batch.settle();
      before?.pin.release();
      this.#stored = {
        store,
        places: batch.places,
        preamble,
        endEvent,
        revision,
        compactRevision,
        appliedIndex: meta.lastIncludedIndex,
        pin,
      };
      return store;
    } catch (error) {
      if (before === undefined) await store.abandon().catch(() => {}); // Report the original error.
      throw error;
    }
  }

  async #preamble(target: StoreTarget): Promise<Uint8Array> {
    const writer = new ByteWriter();
    for (
      let slice = target.preamble.read(PREAMBLE_SLICE_BYTES);
      slice !== undefined;
      slice = target.preamble.read(PREAMBLE_SLICE_BYTES)
    ) {
      writer.raw(slice);
      if (slice.length >= PREAMBLE_SLICE_BYTES) await this.#options.pause();
      this.#check();
    }
    target.preamble.cancel();
    return writer.written().slice();
  }

  #stepped(more: boolean): boolean {
    this.#check();
    return more;
  }

  #check(): void {
    if (this.#stopped) throw new EngineError("CLOSED", "the node is stopping", {});
  }

  async #flush(store: StateStore, batch: Batch, whole: boolean): Promise<void> {
    if (batch.parts.isFull) await store.write(batch.parts.take(), { last: whole });
    await this.#options.pause();
  }
}

/**
 * Collects one batch's records, a slice at a time. Each step returns true if more records of its
 * kind remain.
 */
class Batch {
  readonly parts: PartWriter;
  readonly places: PlacesInRevision;
  readonly #table: Table;
  readonly #isNew: boolean;
  /**
   * References and positions of the records that this batch adds, and references of those that it
   * deletes. They are applied to `places` only in settle(), because an abandoned batch is retried.
   */
  readonly #added: number[] = [];
  readonly #dropped: number[] = [];
  /** Records superseded before any batch wrote them, which this batch can skip too. */
  readonly #skipped = new Set<number>();
  #cursor: TableCursor | undefined;
  #compactRevision = 0;
  #at = 0;
  #end = 0;
  #storedRevision = 0;
  #bases = 0;
  /** The last event's revision, used to number the events within a revision. */
  #revision = -1;
  #place = 0;

  /**
   * `places` belongs to the store. It is undefined for a new store, so that an abandoned batch
   * leaves nothing behind.
   */
  constructor(table: Table, places: PlacesInRevision | undefined, parts: PartWriter) {
    this.#table = table;
    this.parts = parts;
    this.#isNew = places === undefined;
    this.places = places ?? new PlacesInRevision();
  }

  beginBase(compactRevision: number): void {
    this.#compactRevision = compactRevision;
    this.#cursor = this.#table.cursor({ start: new Uint8Array(0), end: undefined }, "ascending");
  }

  base(): boolean {
    const table = this.#table;
    for (let left = RECORDS_A_TURN; left > 0 && !this.parts.isFull; left--) {
      const newest = this.#cursor!.next();
      if (newest === 0) return false;
      const ref = table.asOf(newest, this.#compactRevision);
      if (ref === 0 || table.version(ref) === 0) continue;
      // Records arrive in key order, not revision order, so each gets a distinct number, which
      // makes it unique within its revision.
      this.#put(ref, ++this.#bases);
    }
    return true;
  }

  /**
   * Deletes the records superseded by the events from `from` to `end`. No batch has written records
   * above `storedRevision`.
   */
  beginDrops(from: number, end: number, storedRevision: number): void {
    this.#at = from;
    this.#end = end;
    this.#storedRevision = storedRevision;
  }

  drops(): boolean {
    const table = this.#table;
    for (let left = RECORDS_A_TURN; left > 0 && !this.parts.isFull; left--) {
      if (this.#at >= this.#end) return false;
      const event = table.event(this.#at++);
      const before = table.previous(event);
      if (before !== 0 && table.version(before) > 0) this.#drop(before);
      if (table.version(event) === 0) this.#drop(event);
    }
    return true;
  }

  beginEvents(from: number, end: number): void {
    this.#at = from;
    this.#end = end;
    this.#revision = -1;
  }

  events(compactRevision: number): boolean {
    const table = this.#table;
    for (let left = RECORDS_A_TURN; left > 0 && !this.parts.isFull; left--) {
      if (this.#at >= this.#end) return false;
      const ref = table.event(this.#at++);
      const revision = table.revision(ref);
      this.#place = revision === this.#revision ? this.#place + 1 : 0;
      this.#revision = revision;
      const isGone = revision <= compactRevision && (table.version(ref) === 0 || this.#skipped.has(ref));
      if (!isGone) this.#put(ref, this.#place);
    }
    return true;
  }

  /** Writes a page of the preamble if it has changed. */
  page(number: number, preamble: Uint8Array, before: Uint8Array | undefined): void {
    const from = number * STORE_PAGE_BYTES;
    const page = preamble.subarray(from, from + STORE_PAGE_BYTES);
    const old = before?.subarray(from, from + STORE_PAGE_BYTES) ?? new Uint8Array(0);
    if (equalBytes(page, old)) return;
    const key = numberKey(PAGE_TAG, number, 0);
    if (page.length > 0) this.parts.put(key, page);
    else this.parts.delete(key);
  }

  /** Called when the batch is complete. */
  settle(): void {
    for (const ref of this.#dropped) this.places.delete(ref);
    for (let at = 0; at < this.#added.length; at += 2) this.places.set(this.#added[at]!, this.#added[at + 1]!);
  }

  #drop(ref: number): void {
    const revision = this.#table.revision(ref);
    if (revision > this.#storedRevision) {
      this.#skipped.add(ref);
      return;
    }
    const at = this.parts.beginDelete(NUMBER_KEY_LENGTH);
    writeNumberKey(this.parts.view, at, { tag: RECORD_TAG, high: revision, low: this.places.get(ref) });
    this.#dropped.push(ref);
  }

  #put(ref: number, place: number): void {
    const table = this.#table;
    const cause = table.deletionCause(ref);
    const keyBytes = table.keyBytes(ref);
    const bytes = cause === undefined ? 1 + KV_HEADER_BYTES + keyBytes + table.valueBytes(ref) : DELETE_HEADER_BYTES + keyBytes;
    const at = this.parts.beginPut(NUMBER_KEY_LENGTH, bytes);
    writeNumberKey(this.parts.view, at, { tag: RECORD_TAG, high: table.revision(ref), low: place });
    const { bytes: part, view } = this.parts;
    const valueAt = at + NUMBER_KEY_LENGTH;
    if (cause === undefined) {
      part[valueAt] = TAG_PUT;
      packKv(view, valueAt + 1, table, ref);
    } else {
      view.setUint32(valueAt, TAG_DELETE | (CAUSES.indexOf(cause) << 8), true);
      view.setFloat64(valueAt + 4, table.revision(ref), true);
      view.setUint32(valueAt + 12, keyBytes, true);
      part.set(table.key(ref), valueAt + DELETE_HEADER_BYTES);
    }
    if (place === 0) return;
    if (this.#isNew) this.places.set(ref, place);
    else this.#added.push(ref, place);
  }
}
