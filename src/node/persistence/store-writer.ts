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
 *      records, then puts the events since the last batch, the changed unversioned records and
 *      pages, and the header. The batch takes effect only when its last part is written.
 *   3. Once the log after the last referenced state is large enough, the writer syncs the store,
 *      the log references it, and the earlier log is discarded.
 *
 * If the disk is full, the batch is abandoned and retried later while the log keeps growing. A
 * batch needs memory for one slice, the pages, and the old data overwritten since the last batch.
 */
import { assert } from "../../core/assert.ts";
import { readSnapshot } from "../../core/kv/snapshots/snapshot-serializer.ts";
import type { KvMachine, Pin } from "../../core/kv/machine/machine.ts";
import { CAUSES } from "../../core/kv/table/event-queue.ts";
import { DELETE_HEADER_BYTES, TAG_DELETE, TAG_PUT } from "../../core/kv/snapshots/format.ts";
import { KV_HEADER_BYTES, packKv } from "../../core/kv/table/packed-kv.ts";
import { ByteWriter, equalBytes } from "../../core/bytes.ts";
import type { Table, TableCursor } from "../../core/kv/table/table.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { EngineError, asEngineError } from "../../errors.ts";
import { NUMBER_KEY_BYTES, numberKey, writeNumberKey } from "../../storage/records/record-index.ts";
import { PAGE_TAG } from "../../storage/snapshot-stream.ts";
import { PartWriter } from "../../storage/records/store-format.ts";
import type { StateStore, Storage } from "../../storage/storage.ts";
import { STORE_PAGE_BYTES, RECORD_TAG, type StoreProgress } from "./stored-state.ts";
import type { CheckpointLag } from "./checkpoint-lag.ts";
import { SubRevisions } from "./sub-revisions.ts";
import { unversionedPositionOf, writeUnversioned, type UnversionedPosition } from "./unversioned-batch.ts";

/**
 * Minimum log size that triggers a checkpoint; every batch exceeds it. Between this and the
 * maximum, a checkpoint is due once the log is as large as the state, because a snapshot is then
 * the cheaper way to catch up a follower.
 */
const CHECKPOINT_LOG_BYTES_MIN = 4 << 20;
/** A batch is written to the record store once the log has grown by this much since the last one. */
const STORE_BATCH_LOG_BYTES = 4 << 20;
/** If the checkpoint threshold is small, batches start sooner, so that about this many are written per checkpoint. */
const STORE_BATCHES_PER_CHECKPOINT = 16;
/**
 * Every batch reads the entire preamble, so a batch starts only after the log has grown by this
 * many times the preamble's size.
 */
const STORE_PREAMBLE_COST_FACTOR = 4;
/** A batch is also due once superseded unversioned records take this multiple of its log bytes. A typical job has about as much. */
const STORE_SUPERSEDED_FACTOR = 4;
/** Bytes of the preamble read before yielding to the node's other work. */
const STORE_PREAMBLE_SLICE_BYTES = 256 << 10;
/** Records examined per iteration, whether or not they are written. */
const STORE_ITERATION_RECORDS_MAX = 4_096;
/** Preamble pages compared per iteration, whether or not they are written. */
const STORE_ITERATION_PAGES_MAX = 64;

export interface StoreWriterOptions {
  readonly storage: Storage;
  readonly kv: KvMachine;
  /** What the store already holds. If undefined, the entire state is written to a new store. */
  readonly stored: StoreProgress | undefined;
  /** A checkpoint is taken once the log has grown by this many bytes since the last one, or sooner if the state is small. */
  readonly minLogBytes: number;
  readonly lag?: CheckpointLag | undefined;
  /** Describes the last applied entry, or returns undefined if it is currently unknown. */
  meta(): SnapshotMeta | undefined;
  /** Returns whether the log is durable locally through this index. */
  isPersisted(index: number): boolean;
  /** Called once the log references the store. The log before this entry may be discarded. */
  onCheckpoint(meta: SnapshotMeta): Promise<void>;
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
  readonly unversioned: UnversionedPosition;
  readonly preamble: { read(maxBytes: number): Uint8Array | undefined; cancel(): void };
  readonly pin: Pin;
  readonly logBytes: number;
}

export class StoreWriter {
  /** What has been written so far. Undefined until the first batch completes. */
  stored: StoreProgress | undefined;
  readonly #options: StoreWriterOptions;
  /** Reused to assemble every batch. */
  readonly #parts = new PartWriter();
  #target: StoreTarget | undefined;
  #runningBatch: Promise<void> | undefined;
  #stopped = false;
  /**
   * Storage's logBytes when the last batch started. Reset to 0 when the log references the store,
   * because logBytes counts from there.
   */
  #logBytesAtLastBatch = 0;
  /** After a batch runs out of space, the next waits until logBytes reaches this value. */
  #retryAtLogBytes = 0;
  /**
   * Set while reclaiming space on a full disk. Once this index is applied, the state is stored and
   * referenced, so that the earlier log can be discarded.
   */
  #reclaimIndex: number | undefined;

  constructor(options: StoreWriterOptions) {
    this.#options = options;
    this.stored = options.stored;
  }

  /** Resolves when no batch is in progress. Never rejects. */
  settled(): Promise<void> {
    return this.#runningBatch ?? Promise.resolve();
  }

  /** Starts no further batches. A running batch stops after its current slice. */
  stop(): void {
    this.#stopped = true;
    this.#releaseTarget();
    if (this.#runningBatch === undefined) this.stored?.pin.release();
  }

  get isReclaiming(): boolean {
    return this.#reclaimIndex !== undefined;
  }

  /**
   * Reclaims space on a full disk if the state needs at most half of the files. Deletes compacted
   * records and makes the log reference the store, however small the log is, so that it can be
   * discarded. Returns false if there is too little to reclaim or a batch is in progress. Does not
   * retry if the batch itself runs out of space.
   */
  reclaim(): boolean {
    const { kv, storage, onDone } = this.#options;
    const stored = this.stored;
    const isBusy = this.isReclaiming || this.#runningBatch !== undefined || this.#target !== undefined;
    if (this.#stopped || isBusy || stored === undefined) return false;
    const fileBytes = storage.diskBytes - storage.reserveBytes;
    const hasGarbage =
      kv.compactRevision > stored.compactRevision || kv.unversioned.supersededBytes > stored.unversioned.supersededBytes;
    if (!hasGarbage || 2 * kv.usedBytes > fileBytes) return false;
    this.#reclaimIndex = Number.POSITIVE_INFINITY;
    storage.releaseReserveAndRoll().then(
      () => {
        this.#reclaimIndex = storage.lastIndex;
        onDone();
      },
      () => {}, // Storage reports its own failures.
    );
    return true;
  }

  /** Called once per iteration, between entries. */
  poll(): void {
    if (this.#stopped || this.#runningBatch !== undefined) return;
    this.#target ??= this.#isDue() ? this.#createTarget() : undefined;
    const target = this.#target;
    if (target === undefined || !this.#options.isPersisted(target.meta.lastIncludedIndex)) return;
    this.#run(target);
  }

  /**
   * Writes the entire state to a new store, which the log does not yet reference. Resolves when the
   * store is complete, or rejects if it cannot be written.
   */
  async writeAll(): Promise<StateStore> {
    const target = this.#createTarget();
    assert(target !== undefined, "a stored state's last log entry must be known");
    this.#target = target;
    try {
      return await this.#write(target);
    } finally {
      this.#releaseTarget();
    }
  }

  #isDue(): boolean {
    const { storage, minLogBytes, kv } = this.#options;
    if (this.#reclaimIndex !== undefined) return kv.appliedIndex >= this.#reclaimIndex;
    if (this.stored === undefined) return storage.logBytes >= this.#retryAtLogBytes;
    const { logBytes } = storage;
    if (logBytes < this.#retryAtLogBytes) return false;
    const thresholdBytes = Math.max(
      Math.min(STORE_BATCH_LOG_BYTES, minLogBytes / STORE_BATCHES_PER_CHECKPOINT),
      STORE_PREAMBLE_COST_FACTOR * this.stored.preamble.length,
    );
    // A short command can supersede many records, which stay in memory until the next batch.
    const supersededBytes = kv.unversioned.supersededBytes - this.stored.unversioned.supersededBytes;
    return logBytes - this.#logBytesAtLastBatch > thresholdBytes || supersededBytes > STORE_SUPERSEDED_FACTOR * thresholdBytes;
  }

  #createTarget(): StoreTarget | undefined {
    const { kv, storage } = this.#options;
    const meta = this.#options.meta();
    if (meta === undefined || meta.lastIncludedIndex === this.stored?.appliedIndex) return undefined;
    this.#options.lag?.begin();
    return {
      meta,
      endEvent: kv.table.endEvent,
      revision: kv.revision,
      compactRevision: kv.compactRevision,
      unversioned: unversionedPositionOf(kv.unversioned),
      preamble: readSnapshot(kv).onlyPreamble(),
      pin: kv.holdHistory(),
      logBytes: storage.logBytes,
    };
  }

  #run(target: StoreTarget): void {
    assert(this.#runningBatch === undefined, "one batch is written at a time");
    const wasNew = this.stored === undefined;
    this.#runningBatch = this.#write(target)
      .then((store) => this.#checkpoint(store, target.meta, wasNew))
      .catch((error: unknown) => this.#onError(asEngineError(error)))
      .finally(() => {
        this.#runningBatch = undefined;
        this.#reclaimIndex = undefined;
        this.#releaseTarget();
        if (this.#stopped) this.stored?.pin.release();
        this.#options.onDone();
      });
  }

  #onError(error: EngineError): void {
    if (this.#stopped) return;
    // Storage reports its own failures.
    if (EngineError.is(error, "NO_SPACE"))
      this.#retryAtLogBytes = this.#options.storage.logBytes + Math.min(STORE_BATCH_LOG_BYTES, this.#options.minLogBytes);
    else this.#options.onFailed(error);
  }

  #releaseTarget(): void {
    const target = this.#target;
    this.#target = undefined;
    if (target === undefined) return;
    this.#options.lag?.end();
    target.preamble.cancel();
    if (this.stored?.pin !== target.pin) target.pin.release();
  }

  async #checkpoint(store: StateStore, meta: SnapshotMeta, isNew: boolean): Promise<void> {
    const { storage, minLogBytes, kv } = this.#options;
    const dueBytes = Math.min(minLogBytes, Math.max(CHECKPOINT_LOG_BYTES_MIN, kv.usedBytes));
    if (this.#stopped || !(isNew || this.isReclaiming || storage.logBytes > dueBytes)) return;
    try {
      await store.activate({ resetLog: false });
    } catch (error) {
      // A new store's contents may not be durable, so the next batch starts another store.
      if (isNew) {
        this.stored = undefined;
        await store.abandon();
      }
      throw error;
    }
    // logBytes now counts from the referenced state.
    this.#logBytesAtLastBatch = 0;
    if (!this.#stopped) await this.#options.onCheckpoint(meta);
  }

  /** Resolves when the batch is complete. */
  async #write(target: StoreTarget): Promise<StateStore> {
    const { kv, storage } = this.#options;
    const { meta, endEvent, revision, compactRevision, unversioned, pin } = target;
    const previous = this.stored;
    assert(compactRevision <= revision, "history is not compacted beyond the current revision");
    assert(revision >= (previous?.revision ?? 0), "a store's revision never decreases");
    assert(endEvent >= (previous?.endEvent ?? 0), "a batch continues after the events that are already stored");
    const store = previous?.store ?? (await storage.createStore());
    try {
      this.#parts.clear();
      const batch = new Batch(kv.table, previous?.subRevisions, this.#parts);
      const preamble = await this.#readPreamble(target);
      this.#logBytesAtLastBatch = target.logBytes;
      if (previous === undefined) {
        batch.beginBase(compactRevision);
        // Only the last of these batches has a header, so the store holds no state until it is
        // complete.
        while (this.#continueIf(batch.writeBase())) await this.#flush(store, batch, true);
        batch.beginEvents(kv.table.seekEvent(compactRevision + 1), endEvent);
      } else {
        batch.beginDeletes(
          kv.table.seekEvent(previous.compactRevision + 1),
          kv.table.seekEvent(compactRevision + 1),
          previous.revision,
        );
        while (this.#continueIf(batch.writeDeletes())) await this.#flush(store, batch, false);
        batch.beginEvents(previous.endEvent, endEvent);
      }
      while (this.#continueIf(batch.writeEvents(compactRevision))) await this.#flush(store, batch, previous === undefined);
      const records = writeUnversioned(batch.parts, kv.unversioned.table, previous?.unversioned, unversioned);
      while (this.#continueIf(batch.advance(records))) await this.#flush(store, batch, previous === undefined);
      const pageBytes = Math.max(preamble.length, previous?.preamble.length ?? 0);
      for (let pageNumber = 0; pageNumber * STORE_PAGE_BYTES < pageBytes; pageNumber++) {
        batch.writePage(pageNumber, preamble, previous?.preamble);
        if (batch.parts.isFull || pageNumber % STORE_ITERATION_PAGES_MAX === STORE_ITERATION_PAGES_MAX - 1)
          await this.#flush(store, batch, previous === undefined);
      }
      this.#throwIfStopped();
      await store.write(batch.parts.take(), { last: true, header: { meta, pageBytes: preamble.length, isSnapshot: false } });
      batch.commit();
      previous?.pin.release();
      this.stored = {
        store,
        subRevisions: batch.subRevisions,
        preamble,
        endEvent,
        revision,
        compactRevision,
        unversioned,
        appliedIndex: meta.lastIncludedIndex,
        pin,
      };
      return store;
    } catch (error) {
      if (previous === undefined) await store.abandon().catch(() => {}); // Report the original error.
      throw error;
    }
  }

  async #readPreamble(target: StoreTarget): Promise<Uint8Array> {
    const writer = new ByteWriter();
    for (let slice; (slice = target.preamble.read(STORE_PREAMBLE_SLICE_BYTES)) !== undefined;) {
      writer.raw(slice);
      if (slice.length >= STORE_PREAMBLE_SLICE_BYTES) await this.#options.pause();
      this.#throwIfStopped();
    }
    target.preamble.cancel();
    return writer.written().slice();
  }

  #continueIf(more: boolean): boolean {
    this.#throwIfStopped();
    return more;
  }

  #throwIfStopped(): void {
    if (this.#stopped) throw new EngineError("CLOSED", "the node is stopping", {});
  }

  async #flush(store: StateStore, batch: Batch, isLast: boolean): Promise<void> {
    if (batch.parts.isFull) await store.write(batch.parts.take(), { last: isLast });
    await this.#options.pause();
  }
}

/**
 * Collects one batch's records, a slice at a time. Each step returns true if more records of its
 * kind remain.
 */
class Batch {
  readonly parts: PartWriter;
  readonly subRevisions: SubRevisions;
  readonly #table: Table;
  readonly #isNew: boolean;
  /**
   * References and positions of the records that this batch adds, and references of those that it
   * deletes. They are applied to `subRevisions` only in commit(), because an abandoned batch is retried.
   */
  readonly #added: number[] = [];
  readonly #deleted: number[] = [];
  /** Records superseded before any batch wrote them, which this batch can skip too. */
  readonly #skipped = new Set<number>();
  #cursor: TableCursor | undefined;
  #compactRevision = 0;
  #nextEvent = 0;
  #endEvent = 0;
  #storedRevision = 0;
  #baseCount = 0;
  /** The last event's revision, used to number the events within a revision. */
  #revision = -1;
  #subRevision = 0;

  /**
   * `subRevisions` belongs to the store. It is undefined for a new store, so that an abandoned batch
   * leaves nothing behind.
   */
  constructor(table: Table, subRevisions: SubRevisions | undefined, parts: PartWriter) {
    this.#table = table;
    this.parts = parts;
    this.#isNew = subRevisions === undefined;
    this.subRevisions = subRevisions ?? new SubRevisions();
  }

  beginBase(compactRevision: number): void {
    this.#compactRevision = compactRevision;
    this.#cursor = this.#table.cursor({ start: new Uint8Array(0), end: undefined }, "ascending", compactRevision);
  }

  writeBase(): boolean {
    const table = this.#table;
    for (let remaining = STORE_ITERATION_RECORDS_MAX; remaining > 0 && !this.parts.isFull; remaining--) {
      const newest = this.#cursor!.next();
      if (newest === 0) return false;
      const ref = table.asOf(newest, this.#compactRevision);
      if (ref === 0 || table.version(ref) === 0) continue;
      // Records arrive in key order, not revision order, so each gets a distinct number, which
      // makes it unique within its revision.
      this.#put(ref, ++this.#baseCount);
    }
    return true;
  }

  /**
   * Deletes the records superseded by the events from `from` to `end`. No batch has written records
   * above `storedRevision`.
   */
  beginDeletes(from: number, end: number, storedRevision: number): void {
    this.#nextEvent = from;
    this.#endEvent = end;
    this.#storedRevision = storedRevision;
  }

  writeDeletes(): boolean {
    const table = this.#table;
    for (let remaining = STORE_ITERATION_RECORDS_MAX; remaining > 0 && !this.parts.isFull; remaining--) {
      if (this.#nextEvent >= this.#endEvent) return false;
      const event = table.event(this.#nextEvent++);
      const previous = table.previous(event);
      if (previous !== 0 && table.version(previous) > 0) this.#delete(previous);
      if (table.version(event) === 0) this.#delete(event);
    }
    return true;
  }

  beginEvents(from: number, end: number): void {
    this.#nextEvent = from;
    this.#endEvent = end;
    this.#revision = -1;
  }

  writeEvents(compactRevision: number): boolean {
    const table = this.#table;
    for (let remaining = STORE_ITERATION_RECORDS_MAX; remaining > 0 && !this.parts.isFull; remaining--) {
      if (this.#nextEvent >= this.#endEvent) return false;
      const ref = table.event(this.#nextEvent++);
      const revision = table.revision(ref);
      this.#subRevision = revision === this.#revision ? this.#subRevision + 1 : 0;
      this.#revision = revision;
      const isCompacted = revision <= compactRevision && (table.version(ref) === 0 || this.#skipped.has(ref));
      if (!isCompacted) this.#put(ref, this.#subRevision);
    }
    return true;
  }

  advance(records: Iterator<void>): boolean {
    for (let remaining = STORE_ITERATION_RECORDS_MAX; remaining > 0 && !this.parts.isFull; remaining--)
      if (records.next().done === true) return false;
    return true;
  }

  /** Writes a page of the preamble if it has changed. */
  writePage(pageNumber: number, preamble: Uint8Array, previousPreamble: Uint8Array | undefined): void {
    const from = pageNumber * STORE_PAGE_BYTES;
    const page = preamble.subarray(from, from + STORE_PAGE_BYTES);
    const old = previousPreamble?.subarray(from, from + STORE_PAGE_BYTES) ?? new Uint8Array(0);
    if (equalBytes(page, old)) return;
    const key = numberKey(PAGE_TAG, pageNumber, 0);
    if (page.length > 0) this.parts.put(key, page);
    else this.parts.delete(key);
  }

  /** Called when the batch is complete. */
  commit(): void {
    for (const ref of this.#deleted) this.subRevisions.delete(ref);
    for (let offset = 0; offset < this.#added.length; offset += 2)
      this.subRevisions.set(this.#added[offset]!, this.#added[offset + 1]!);
  }

  #delete(ref: number): void {
    const revision = this.#table.revision(ref);
    if (revision > this.#storedRevision) {
      this.#skipped.add(ref);
      return;
    }
    const offset = this.parts.beginDelete(NUMBER_KEY_BYTES);
    writeNumberKey(this.parts.view, offset, { tag: RECORD_TAG, high: revision, low: this.subRevisions.get(ref) });
    this.#deleted.push(ref);
  }

  #put(ref: number, subRevision: number): void {
    const table = this.#table;
    const cause = table.deletionCause(ref);
    const keyBytes = table.keyBytes(ref);
    const bytes = cause === undefined ? 1 + KV_HEADER_BYTES + keyBytes + table.valueBytes(ref) : DELETE_HEADER_BYTES + keyBytes;
    const offset = this.parts.beginPut(NUMBER_KEY_BYTES, bytes);
    writeNumberKey(this.parts.view, offset, { tag: RECORD_TAG, high: table.revision(ref), low: subRevision });
    const { bytes: part, view } = this.parts;
    const valueOffset = offset + NUMBER_KEY_BYTES;
    if (cause === undefined) {
      part[valueOffset] = TAG_PUT;
      packKv(view, valueOffset + 1, table, ref);
    } else {
      view.setUint32(valueOffset, TAG_DELETE | (CAUSES.indexOf(cause) << 8), true);
      view.setFloat64(valueOffset + 4, table.revision(ref), true);
      view.setUint32(valueOffset + 12, keyBytes, true);
      part.set(table.key(ref), valueOffset + DELETE_HEADER_BYTES);
    }
    if (subRevision === 0) return;
    if (this.#isNew) this.subRevisions.set(ref, subRevision);
    else this.#added.push(ref, subRevision);
  }
}
