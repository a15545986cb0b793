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
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import { CAUSES } from "../../core/kv/table/event-queue.ts";
import { DELETE_HEADER_BYTES, TAG_DELETE, TAG_PUT } from "../../core/kv/snapshots/format.ts";
import { KV_HEADER_BYTES, packKv } from "../../core/kv/table/packed-kv.ts";
import type { RecordRef, Table } from "../../core/kv/table/table.ts";
import { ByteWriter, equalBytes, EMPTY_BYTES } from "../../core/bytes.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { EngineError, asEngineError } from "../../errors.ts";
import { NUMBER_KEY_BYTES, numberKey, writeNumberKey } from "../../storage/records/record-index.ts";
import { PAGE_TAG } from "../../storage/snapshot-stream.ts";
import { PartWriter } from "../../storage/records/store-format.ts";
import type { StateStore, StoreHeader } from "../../storage/storage.ts";
import {
  STORE_PAGE_BYTES,
  RECORD_TAG,
  countRecords,
  pinPosition,
  type StoreProgress,
  type StorePosition,
} from "./stored-state.ts";
import { SubRevisions } from "./sub-revisions.ts";
import { RECORD_TABLES, writeUnversioned } from "./unversioned-batch.ts";
import type { CheckpointOptions } from "./snapshotter.ts";

/**
 * Minimum log size that triggers a checkpoint; every batch exceeds it. Between this and the
 * maximum, a checkpoint is due once the log is as large as the state, because a snapshot is then
 * the cheaper way to catch up a follower.
 */
const CHECKPOINT_LOG_BYTES_MIN = 4 << 20;
/** A batch is written to the record store once the log has grown by this much since the last one. */
const STORE_BATCH_LOG_BYTES = 4 << 20;
/** While the log is not growing, this much is enough for a batch, so that a restart has little to replay. */
const STORE_IDLE_BATCH_LOG_BYTES = 256 << 10;
/** If the checkpoint threshold is small, batches start sooner, so that about this many are written per checkpoint. */
const STORE_BATCHES_PER_CHECKPOINT = 16;
/**
 * Every batch reads the entire preamble, so a batch starts only after the log has grown by this
 * many times the preamble's size.
 */
const STORE_PREAMBLE_COST_FACTOR = 4;
/**
 * A batch is also due once the superseded unversioned records exceed this multiple of the batch's log size threshold. A typical
 * job supersedes about this many bytes per byte of log.
 */
const STORE_SUPERSEDED_FACTOR = 4;
/** Bytes of the preamble read before yielding to the node's other work. */
const STORE_PREAMBLE_SLICE_BYTES = 256 << 10;
/** Records examined per iteration, whether or not they are written. */
const STORE_ITERATION_RECORDS_MAX = 4_096;
/** Preamble pages compared per iteration, whether or not they are written. */
const STORE_ITERATION_PAGES_MAX = 64;
/** The space that deleting a record takes in a store. */
const TOMBSTONE_BYTES = 22;

export interface StoreWriterOptions extends CheckpointOptions {
  readonly kv: KvMachine;
  /** What the store already holds. If undefined, the entire state is written to a new store. */
  readonly stored: StoreProgress | undefined;
  /** A checkpoint is taken once the log has grown by this many bytes since the last one, or sooner if the state is small. */
  readonly minLogBytes: number;
  /** Describes the last applied entry, or returns undefined if it is currently unknown. */
  meta(): SnapshotMeta | undefined;
  onFailed(error: EngineError): void;
}

/** The state that the store will hold once a batch completes. */
interface StoreTarget {
  readonly meta: SnapshotMeta;
  readonly preamble: { read(maxBytes: number): Uint8Array | undefined; cancel(): void };
  readonly position: StorePosition;
  readonly logBytes: number;
  /** The store that the batch is added to. If undefined, the entire state is written to a new one. */
  readonly base: StoreProgress | undefined;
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
    if (this.#stopped || isBusy) return false;
    const fileBytes = storage.diskBytes - storage.reserveBytes;
    const hasGarbage = stored === undefined || kv.compactRevision > stored.compactRevision || supersededSince(stored, kv) > 0;
    // A regular batch may have taken the deletions already, without a checkpoint.
    if (!(hasGarbage || this.#logBytesAtLastBatch > 0) || 2 * kv.storedBytes > fileBytes) return false;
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

  /** Called once per iteration, between entries. `isIdle` means that the log has not grown for a while. */
  poll(isIdle = false): void {
    if (this.#stopped || this.#runningBatch !== undefined) return;
    this.#target ??= this.#isDue(isIdle) ? this.#createTarget() : undefined;
    const target = this.#target;
    if (target === undefined || !this.#options.isPersisted(target.meta.lastIncludedIndex)) return;
    this.#run(target);
  }

  /** Writes one batch now, without a checkpoint. Rejects if it cannot be written. */
  async writeBatch(): Promise<void> {
    const target = this.#createTarget();
    assert(target !== undefined, "a stored state's last log entry must be known");
    this.#target = target;
    try {
      await this.#write(target);
    } finally {
      this.#releaseTarget();
    }
  }

  #isDue(isIdle: boolean): boolean {
    const { storage, minLogBytes, kv } = this.#options;
    if (this.#reclaimIndex !== undefined) return kv.appliedIndex >= this.#reclaimIndex;
    if (this.stored === undefined) return storage.logBytes >= this.#retryAtLogBytes;
    const { logBytes } = storage;
    if (logBytes < this.#retryAtLogBytes) return false;
    const thresholdBytes = Math.max(
      Math.min(isIdle ? STORE_IDLE_BATCH_LOG_BYTES : STORE_BATCH_LOG_BYTES, minLogBytes / STORE_BATCHES_PER_CHECKPOINT),
      STORE_PREAMBLE_COST_FACTOR * this.stored.preamble.length,
    );
    // A short command can supersede many records, which stay in memory until the next batch.
    const supersededBytes = supersededSince(this.stored, kv);
    return logBytes - this.#logBytesAtLastBatch > thresholdBytes || supersededBytes > STORE_SUPERSEDED_FACTOR * thresholdBytes;
  }

  #createTarget(): StoreTarget | undefined {
    const { kv, storage } = this.#options;
    const meta = this.#options.meta();
    if (meta === undefined || (meta.lastIncludedIndex === this.stored?.appliedIndex && !this.isReclaiming)) return undefined;
    this.#options.lag?.begin();
    const base = this.isReclaiming && this.#isNewStoreSmaller() ? undefined : this.stored;
    return { meta, preamble: readSnapshot(kv).onlyPreamble(), position: pinPosition(kv), logBytes: storage.logBytes, base };
  }

  /** After a backlog has been drained, its tombstones may not fit on a full disk, although what remains of the state does. */
  #isNewStoreSmaller(): boolean {
    const { kv } = this.#options;
    return this.stored !== undefined && TOMBSTONE_BYTES * (this.stored.records - countRecords(kv)) > kv.storedBytes;
  }

  #run(target: StoreTarget): void {
    assert(this.#runningBatch === undefined, "one batch is written at a time");
    this.#runningBatch = this.#write(target)
      .then((store) => this.#checkpoint(store, target.meta, target.base === undefined))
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
    if (this.stored?.pin !== target.position.pin) target.position.pin.release();
  }

  async #checkpoint(store: StateStore, meta: SnapshotMeta, isNew: boolean): Promise<void> {
    const { storage, minLogBytes, kv } = this.#options;
    const dueBytes = Math.min(minLogBytes, Math.max(CHECKPOINT_LOG_BYTES_MIN, kv.storedBytes));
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

  async #write(target: StoreTarget): Promise<StateStore> {
    const { kv, storage } = this.#options;
    const { meta, position, base: previous } = target;
    const { endEvent, revision, compactRevision } = position;
    assert(compactRevision <= revision, "history is not compacted beyond the current revision");
    assert(revision >= (previous?.revision ?? 0), "a store's revision never decreases");
    assert(endEvent >= (previous?.endEvent ?? 0), "a batch continues after the events that are already stored");
    const store = previous?.store ?? (await storage.createStore());
    try {
      this.#parts.clear();
      const batch = new Batch(kv, previous, this.#parts);
      const preamble = await this.#readPreamble(target);
      this.#logBytesAtLastBatch = target.logBytes;
      // Only the last of a new store's batches has a header, so it holds no state until it is complete.
      const isLast = previous === undefined;
      for (const _ of batch.collect(position, preamble)) {
        this.#throwIfStopped();
        if (this.#parts.isFull) await store.write(this.#parts.take(), { last: isLast });
        await this.#options.pause();
      }
      this.#throwIfStopped();
      const header = { meta, pageBytes: preamble.length, isSnapshot: false, ...sizeHintsOf(kv) };
      await store.write(this.#parts.take(), { last: true, header });
      batch.commit();
      this.#retryAtLogBytes = 0;
      this.stored?.pin.release();
      this.stored = { store, subRevisions: batch.subRevisions, preamble, ...position };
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

  #throwIfStopped(): void {
    if (this.#stopped) throw new EngineError("CLOSED", "the node is stopping", {});
  }
}

function sizeHintsOf({ storedBytes, table, data }: KvMachine): Pick<StoreHeader, "recordBytes" | "keys" | "records"> {
  const records = { unversioned: data.unversioned.table?.keys ?? 0, evictable: data.evictable.table?.keys ?? 0 };
  return { recordBytes: storedBytes, keys: table.keys, records };
}

/** Collects one batch's records. Its generators yield after each slice. */
class Batch {
  /** Belongs to the store. A new store gets its own, so that an abandoned batch leaves nothing behind. */
  readonly subRevisions: SubRevisions;
  readonly #kv: KvMachine;
  /** Undefined for a new store. */
  readonly #stored: StoreProgress | undefined;
  readonly #parts: PartWriter;
  /**
   * References and positions of the records that this batch adds, and references of those that it
   * deletes. They are applied to `subRevisions` only in commit(), because an abandoned batch is retried.
   */
  readonly #added: number[] = [];
  readonly #deleted: number[] = [];
  /** Records superseded before any batch wrote them, which this batch can skip too. */
  readonly #skipped = new Set<number>();
  #sliceRecords = 0;

  constructor(kv: KvMachine, stored: StoreProgress | undefined, parts: PartWriter) {
    this.#kv = kv;
    this.#stored = stored;
    this.#parts = parts;
    this.subRevisions = stored?.subRevisions ?? new SubRevisions();
  }

  *collect(target: StorePosition, preamble: Uint8Array): Generator<void> {
    const stored = this.#stored;
    if (stored === undefined) yield* this.#putBase(target);
    else yield* this.#deleteCompacted(stored, target);
    yield* this.#putEvents(stored?.endEvent ?? this.#kv.table.seekEvent(target.compactRevision + 1), target);
    for (const tags of RECORD_TABLES) {
      const { name } = tags;
      for (const _ of writeUnversioned(this.#parts, tags, this.#kv.data[name].table, stored?.[name], target[name]))
        if (this.#endsSlice()) yield;
    }
    yield* this.#writeChangedPages(preamble, stored?.preamble ?? EMPTY_BYTES);
  }

  /** Counts a record as examined, and returns whether it is the last of its slice. */
  #endsSlice(): boolean {
    if (++this.#sliceRecords < STORE_ITERATION_RECORDS_MAX && !this.#parts.isFull) return false;
    this.#sliceRecords = 0;
    return true;
  }

  *#putBase({ compactRevision }: StorePosition): Generator<void> {
    const { table } = this.#kv;
    const cursor = table.cursor({ start: new Uint8Array(0), end: undefined }, "ascending", compactRevision);
    let count = 0;
    for (let newest = cursor.next(); newest !== 0; newest = cursor.next()) {
      const ref = table.asOf(newest, compactRevision);
      // Records arrive in key order, not revision order, so each gets a distinct number, which
      // makes it unique within its revision.
      if (ref !== 0 && table.version(ref) !== 0) this.#put(ref, ++count);
      if (this.#endsSlice()) yield;
    }
  }

  /** Deletes the records superseded by the events that have been compacted since the last batch. */
  *#deleteCompacted(stored: StorePosition, target: StorePosition): Generator<void> {
    const { table } = this.#kv;
    const end = table.seekEvent(target.compactRevision + 1);
    for (let at = table.seekEvent(stored.compactRevision + 1); at < end; at++) {
      const event = table.event(at);
      const previous = table.previous(event);
      if (previous !== 0 && table.version(previous) > 0) this.#delete(previous, stored.revision);
      if (table.version(event) === 0) this.#delete(event, stored.revision);
      if (this.#endsSlice()) yield;
    }
  }

  *#putEvents(from: number, { endEvent, compactRevision }: StorePosition): Generator<void> {
    const { table } = this.#kv;
    let lastRevision = -1;
    let subRevision = 0;
    for (let at = from; at < endEvent; at++) {
      const ref = table.event(at);
      const revision = table.revision(ref);
      subRevision = revision === lastRevision ? subRevision + 1 : 0;
      lastRevision = revision;
      const isCompacted = revision <= compactRevision && (table.version(ref) === 0 || this.#skipped.has(ref));
      if (!isCompacted) this.#put(ref, subRevision);
      if (this.#endsSlice()) yield;
    }
  }

  *#writeChangedPages(preamble: Uint8Array, storedPreamble: Uint8Array): Generator<void> {
    for (let pageNumber = 0; pageNumber * STORE_PAGE_BYTES < Math.max(preamble.length, storedPreamble.length); pageNumber++) {
      const from = pageNumber * STORE_PAGE_BYTES;
      const page = preamble.subarray(from, from + STORE_PAGE_BYTES);
      if (page.length === 0) this.#parts.delete(numberKey(PAGE_TAG, pageNumber, 0));
      else if (!equalBytes(page, storedPreamble.subarray(from, from + STORE_PAGE_BYTES)))
        this.#parts.put(numberKey(PAGE_TAG, pageNumber, 0), page);
      if (this.#parts.isFull || pageNumber % STORE_ITERATION_PAGES_MAX === STORE_ITERATION_PAGES_MAX - 1) yield;
    }
  }

  /** Called when the batch is complete. */
  commit(): void {
    for (const ref of this.#deleted) this.subRevisions.delete(ref);
    for (let offset = 0; offset < this.#added.length; offset += 2)
      this.subRevisions.set(this.#added[offset]!, this.#added[offset + 1]!);
  }

  /** No batch has written records above `storedRevision`. */
  #delete(ref: number, storedRevision: number): void {
    const revision = this.#kv.table.revision(ref);
    if (revision > storedRevision) {
      this.#skipped.add(ref);
      return;
    }
    const offset = this.#parts.beginDelete(NUMBER_KEY_BYTES);
    writeNumberKey(this.#parts.view, offset, { tag: RECORD_TAG, high: revision, low: this.subRevisions.get(ref) });
    this.#deleted.push(ref);
  }

  #put(ref: number, subRevision: number): void {
    putVersion(this.#parts, this.#kv.table, ref, subRevision);
    if (subRevision === 0) return;
    if (this.#stored === undefined) this.subRevisions.set(ref, subRevision);
    else this.#added.push(ref, subRevision);
  }
}

/** Writes a key's put or deletion, at this position within its revision. */
export function putVersion(parts: PartWriter, table: Table, ref: RecordRef, subRevision: number): void {
  const cause = table.deletionCause(ref);
  const keyBytes = table.keyBytes(ref);
  const bytes = cause === undefined ? 1 + KV_HEADER_BYTES + keyBytes + table.valueBytes(ref) : DELETE_HEADER_BYTES + keyBytes;
  const offset = parts.beginPut(NUMBER_KEY_BYTES, bytes);
  const { bytes: part, view } = parts;
  writeNumberKey(view, offset, { tag: RECORD_TAG, high: table.revision(ref), low: subRevision });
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
}

function supersededSince({ unversioned, evictable }: StorePosition, kv: KvMachine): number {
  return kv.supersededBytes - unversioned.supersededBytes - evictable.supersededBytes;
}
