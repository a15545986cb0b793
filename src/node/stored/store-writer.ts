/**
 * Writes the state of a node to its record store. The store follows the log. It is written in
 * batches, and each batch ends at an entry and has the index of that entry. Batches are cut into
 * slices. From time to time the store is synced and the log names it. Then the log need not reach
 * back further than that.
 *
 * The state is read only between two entries. When a batch is begun, its content is fixed. This
 * content stays in memory until it is written.
 *
 *   1. Enough was applied since the last batch. Between two entries, the writer notes the target of
 *      the next batch. It copies the part of the state that cannot be found by revision (the
 *      preamble).
 *   2. This member's own disk has the log up to the target. The writer deletes the records that
 *      history no longer has. Then it puts the events since the last batch, the pages that have
 *      changed, and the header. The batch counts only when its last part is written.
 *   3. The log behind the last named state is long enough. The writer syncs the store, the log
 *      names it, and the log before it is discarded.
 *
 * If the disk is full, the batch is given up and begun again later. The log goes on. A batch needs
 * memory for one slice, for the pages, and for old data that were replaced since the last batch.
 */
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
 * A batch is begun when the log has grown by BATCH_LOG_BYTES since the last one, or by a sixteenth
 * of `logBytesMin`, if that is less.
 */
const BATCH_LOG_BYTES = 4 << 20;
const BATCHES_BEHIND_LOG = 16;
/**
 * Every batch reads the whole preamble. So a batch is begun only after the log has grown by four
 * times the length of the preamble.
 */
const PREAMBLE_COST = 4;
const PREAMBLE_SLICE_BYTES = 256 << 10;
/** The number of records that one turn looks at, whether they are written or not. */
const RECORDS_A_TURN = 4_096;
const PAGES_A_TURN = 64;

export interface StoreWriterOptions {
  readonly storage: Storage;
  readonly kv: KvMachine;
  /**
   * Describes what the store holds already. If it is undefined, the whole state is written to a new
   * store.
   */
  readonly stored: StoredSoFar | undefined;
  /**
   * The length in bytes that the log reaches behind the last named state before the next one is
   * named.
   */
  readonly logBytesMin: number;
  readonly lag?: CopyLag | undefined;
  /** Describes the entry that was applied last. Returns undefined if that is not known now. */
  meta(): SnapshotMeta | undefined;
  /** Returns true if this member's own disk has the log up to this index. */
  isPersisted(index: number): boolean;
  /** Runs when the log has named the store. The log before this entry may be discarded. */
  onNamed(meta: SnapshotMeta): Promise<void>;
  /** Lets the node do its other work for one turn. */
  pause(): Promise<void>;
  /** Runs when a batch is done or was given up. */
  onDone(): void;
  onFailed(error: EngineError): void;
}

/** The state that a batch will have written at its end. */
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
  /** One batch after the other is put together in it. */
  readonly #parts = new PartWriter();
  #stored: StoredSoFar | undefined;
  #target: StoreTarget | undefined;
  #running: Promise<void> | undefined;
  #stopped = false;
  /**
   * The storage's logBytes when the last batch was begun. It is 0 after the store was named,
   * because logBytes counts from there.
   */
  #batchedAt = 0;
  /** After a batch found no space, the next one waits until logBytes reaches this number. */
  #retryAt = 0;
  /**
   * Set while space is being freed on a full disk. When the entry with this index is applied, the
   * state is stored and named. Then the log before it can go.
   */
  #freesFrom: number | undefined;

  constructor(options: StoreWriterOptions) {
    this.#options = options;
    this.#stored = options.stored;
  }

  /** Describes what is written so far. It is undefined before the first complete batch. */
  get stored(): StoredSoFar | undefined {
    return this.#stored;
  }

  get running(): boolean {
    return this.#running !== undefined;
  }

  /** Resolves when no batch is under way. It never rejects. */
  settled(): Promise<void> {
    return this.#running ?? Promise.resolve();
  }

  /** Begins no further batch. A batch that is under way ends after its present slice. */
  stop(): void {
    this.#stopped = true;
    this.#forget();
    if (this.#running === undefined) this.#stored?.pin.release();
  }

  get isFreeing(): boolean {
    return this.#freesFrom !== undefined;
  }

  /**
   * Frees space on a full disk, if the state needs no more than half of the files. It deletes the
   * records that history no longer has. It also lets the log name the store, however short the log
   * is, so that the log can be discarded. Returns false if there is not so much to free, or if a
   * batch is under way. If the batch itself finds no space, nothing more is tried.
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
      () => {}, // Storage reports its own failure.
    );
    return true;
  }

  /** Runs once in each turn of the node, between two entries. */
  poll(): void {
    if (this.#stopped || this.#running !== undefined) return;
    this.#target ??= this.#isDue() ? this.#begin() : undefined;
    const target = this.#target;
    if (target === undefined || !this.#options.isPersisted(target.meta.lastIncludedIndex)) return;
    this.#run(target);
  }

  /**
   * Writes the whole state to a new store. Resolves when the store is complete. The log does not
   * name it yet. Rejects if the store could not be written.
   */
  async writeAll(): Promise<StateStore> {
    const target = this.#begin();
    if (target === undefined)
      throw new EngineError("INTERNAL", "the log entry of the state is not known", {
        invariant: "the log entry of a stored state is known",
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
    // The storage reports its own failures.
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
      // The content of a new store may not be on the disk. So the next batch begins another store.
      if (isNew) {
        this.#stored = undefined;
        await store.abandon();
      }
      throw error;
    }
    // From now on, logBytes counts from the state that was named.
    this.#batchedAt = 0;
    if (!this.#stopped) await this.#options.onNamed(meta);
  }

  /** Resolves when the batch is complete. */
  async #write(target: StoreTarget): Promise<StateStore> {
    const { kv, storage } = this.#options;
    const { meta, endEvent, revision, compactRevision, pin } = target;
    const before = this.#stored;
    const store = before?.store ?? (await storage.createStore());
    try {
      this.#parts.clear();
      const batch = new Batch(kv.table, before?.places, this.#parts);
      const preamble = await this.#preamble(target);
      this.#batchedAt = target.logBytes;
      if (before === undefined) {
        batch.beginBase(compactRevision);
        // Only the last of these batches has a header. So the store holds no state before it is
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
      if (before === undefined) await store.abandon().catch(() => {}); // The caller gets the first error.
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
    if (this.#stopped) throw new EngineError("CLOSED", "the node stops", {});
  }

  async #flush(store: StateStore, batch: Batch, whole: boolean): Promise<void> {
    if (batch.parts.isFull) await store.write(batch.parts.take(), { last: whole });
    await this.#options.pause();
  }
}

/**
 * Collects the records of one batch, a slice at a time. Each step returns true if there are more
 * records of its kind.
 */
class Batch {
  readonly parts: PartWriter;
  readonly places: PlacesInRevision;
  readonly #table: Table;
  readonly #isNew: boolean;
  /**
   * The references and places of the records that this batch adds, and the references of those that
   * it deletes. settle() applies them to `places`, because a batch that was given up is begun
   * again.
   */
  readonly #added: number[] = [];
  readonly #dropped: number[] = [];
  /**
   * Records that were replaced before any batch has written them. This batch need not write them
   * either.
   */
  readonly #skipped = new Set<number>();
  #cursor: TableCursor | undefined;
  #compactRevision = 0;
  #at = 0;
  #end = 0;
  #storedRevision = 0;
  #bases = 0;
  /** The revision of the last event. It is used to number the events of one revision. */
  #revision = -1;
  #place = 0;

  /**
   * `places` belongs to the store. It is undefined for a new store. Then a batch that is given up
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
      // The records come in the order of their keys, not of their revisions. So each record gets a
      // number of its own, which no other record of its revision has.
      this.#put(ref, ++this.#bases);
    }
    return true;
  }

  /**
   * Deletes the records that the events from `from` to `end` have made unnecessary. No batch has
   * written records above `storedRevision`.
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

  /** Writes a page of the preamble, if it has changed. */
  page(number: number, preamble: Uint8Array, before: Uint8Array | undefined): void {
    const from = number * STORE_PAGE_BYTES;
    const page = preamble.subarray(from, from + STORE_PAGE_BYTES);
    const old = before?.subarray(from, from + STORE_PAGE_BYTES) ?? new Uint8Array(0);
    if (equalBytes(page, old)) return;
    const key = numberKey(PAGE_TAG, number, 0);
    if (page.length > 0) this.parts.put(key, page);
    else this.parts.delete(key);
  }

  /** Runs when the batch is complete. */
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
