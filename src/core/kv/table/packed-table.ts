/**
 * The implementation of Table. Keys and records are packed into SharedArrayBuffer slabs (layout.ts,
 * slab-allocator.ts). A hash index serves point lookups (key-index.ts), a counted B+tree orders the keys
 * (key-tree.ts), and events are a queue of references (event-queue.ts). Keys and records have no
 * JavaScript objects, and no structure is ever rebuilt as a whole.
 *
 * Logical sizes are identical on all tables that hold the same records and events:
 *
 * * A record counts as 64 bytes plus its value, and a tombstone as 64 bytes plus its key.
 * * An event counts as 16 bytes.
 * * `historyBytes` is the sum over all events, tombstones and superseded puts.
 *
 * The sizes shrink as compact() makes progress, not when it is first called.
 *
 * There is a single writer thread, and other threads read through SharedTableReader.
 * shared-control.ts describes how they synchronize.
 */
import { copyFromSlab, copyIntoSlab } from "./word-copy.ts";
import { EVENT_BYTES, RECORD_OVERHEAD_BYTES } from "./logical-bytes.ts";
import { assert } from "../../assert.ts";
import type { DeletionCause, HashSeed, RecordRef, RestoredRecord, Table, TableCursor } from "./table.ts";
import { EMPTY_BYTES, type KeyInterval } from "../../bytes.ts";
import { BulkLoad, inSlices } from "./bulk-load.ts";
import { EventQueue, CAUSES } from "./event-queue.ts";
import { hashKey } from "./key-hash.ts";
import { KeyIndex } from "./key-index.ts";
import { KeyTree } from "./key-tree.ts";
import {
  CAUSE_SHIFT,
  DELETION_NEXT,
  FLAG_LEASE,
  HIGH_BITS,
  KEY_BYTES,
  KEY_HASH,
  KEY_HEAD,
  KEY_HEADER_BYTES,
  LEASE_BYTES,
  leaseAt,
  RECORD_CREATE_HIGH,
  RECORD_CREATE_LOW,
  RECORD_HEADER_BYTES,
  RECORD_KEY,
  RECORD_LEASE_HIGH,
  RECORD_LEASE_LOW,
  RECORD_PREVIOUS,
  RECORD_REVISION_HIGH,
  RECORD_REVISION_LOW,
  RECORD_VALUE_BYTES,
  RECORD_VERSION_LOW,
  REVISION_LIMIT,
  SLAB_UNITS_LOG2,
  SLAB_UNITS_MASK,
  SLABS_MAX,
  VALUE_BYTES_MASK,
  VALUE_BYTES_MAX,
  versionAt,
  combineWords,
  type SharedTableGrowth,
  type SharedTableHandle,
} from "./layout.ts";
import { SharedControl } from "./shared-control.ts";
import { SlabAllocator } from "./slab-allocator.ts";
import { PackedCursor } from "./table-cursor.ts";

/**
 * Maximum number of keys in the hash index. With a uniform hash, no segment is then more than
 * two-thirds full at the largest directory size.
 */
const INDEX_KEYS_MAX = 1 << 26;
/**
 * Maximum number of unlinked allocations that can wait for readers to be notified. Each
 * notification makes concurrent reads retry, so frees are batched.
 */
const TABLE_UNLINKED_MAX = 4096;
/**
 * The number of events that compaction prefetches, so that the CPU overlaps the cache misses. This
 * halves compaction time.
 */
const COMPACTION_PREFETCH_EVENTS = 32;
/** Compacting one event frees at most the previous record, the event's own record, and its key. */
const UNLINKED_PER_EVENT = 3;
/** A put needs at most two allocations: one for the key and one for the record. */
const SLABS_PER_PUT = 2;

export interface TableOptions {
  readonly hashSeed: HashSeed;
  /**
   * A reduced memory limit, for tests. Defaults to 32,768 slabs. A slab is 1 MiB, or more if it
   * holds one large value.
   */
  readonly maxSlabs?: number;
  /** See Table. Such a table cannot be shared with other threads. */
  readonly isTemporary?: boolean;
}

/** Creates an empty table with no published revision. */
export function createTable(options: TableOptions): PackedTable {
  return new PackedTable(options);
}

/** Creates an empty table with a random hash seed, so that clients cannot choose keys that collide. */
export function createSeededTable(random: { uint32(): number }, options: Pick<TableOptions, "isTemporary"> = {}): PackedTable {
  return createTable({ hashSeed: { low: random.uint32(), high: random.uint32() }, ...options });
}

/** Methods without a comment are documented in the Table interface. */
export class PackedTable implements Table {
  historyBytes = 0;
  readonly isTemporary: boolean;
  readonly #control: SharedControl = new SharedControl();
  readonly #slabs: SlabAllocator;
  readonly #index: KeyIndex;
  readonly #tree: KeyTree;
  readonly #events: EventQueue = new EventQueue();
  readonly #seedLow: number;
  readonly #seedHigh: number;
  readonly #listeners: ((growth: SharedTableGrowth) => void)[] = [];
  readonly #unlinked: Uint32Array = new Uint32Array(TABLE_UNLINKED_MAX);
  /** While this is set, the tree lacks some keys, and regards all others as live. */
  #bulkLoad: BulkLoad | undefined;
  #bulkLoadEnd: Iterator<number, void> | undefined;
  #unlinkedCount = 0;
  #indexedKeys = 0;
  #liveKeys = 0;
  #lastRevision = 0;

  constructor(options: TableOptions) {
    this.#seedLow = options.hashSeed.low | 0;
    this.#seedHigh = options.hashSeed.high | 0;
    const onGrowth = (growth: SharedTableGrowth): void => {
      for (const listener of this.#listeners) listener(growth);
    };
    const control = this.#control.words;
    this.isTemporary = options.isTemporary === true;
    this.#slabs = new SlabAllocator(control, options.maxSlabs ?? SLABS_MAX, this.isTemporary ? undefined : onGrowth);
    this.#index = new KeyIndex(control, this.#slabs, onGrowth);
    this.#tree = new KeyTree(this.#slabs);
  }

  get hashSeed(): HashSeed {
    return { low: this.#seedLow, high: this.#seedHigh };
  }

  get keys(): number {
    return this.#liveKeys;
  }

  get memoryBytes(): number {
    return this.#slabs.memoryBytes + this.#index.memoryBytes + this.#tree.memoryBytes + this.#events.memoryBytes;
  }

  get isBulkLoading(): boolean {
    return this.#bulkLoad !== undefined;
  }

  get firstEvent(): number {
    return this.#events.first;
  }

  get endEvent(): number {
    return this.#events.end;
  }

  /**
   * Returns whether there is capacity for another put whose key and value have this size. The
   * address space allows 32 GiB of small records and 32,767 buffers. A put that does not fit
   * violates an invariant, so callers must check first.
   */
  fits(bytes: number): boolean {
    return bytes <= VALUE_BYTES_MAX && this.#slabs.slabsAvailable >= SLABS_PER_PUT && this.#indexedKeys < INDEX_KEYS_MAX;
  }

  find(key: Uint8Array): RecordRef {
    const keyRef = this.#index.find(key, hashKey(key, 0, key.length, this.#seedLow, this.#seedHigh));
    return keyRef === 0 ? 0 : this.#word(keyRef, KEY_HEAD);
  }

  /** Like put() for the key of `previous`, which must be its live record, but without a lookup or a lease. */
  replace(previous: RecordRef, value: Uint8Array, revision: number): RecordRef {
    const keyRef = this.#keyOfLive(previous, revision);
    const ref = this.#allocateRecord(value, undefined, 0, revision, this.createRevision(previous), this.version(previous) + 1);
    this.#supersede(keyRef, previous, ref);
    this.historyBytes += EVENT_BYTES;
    this.#events.push(ref);
    return ref;
  }

  delete(previous: RecordRef, revision: number, cause: DeletionCause): RecordRef {
    const keyRef = this.#keyOfLive(previous, revision);
    const keyBytes = this.#word(keyRef, KEY_BYTES);
    const ref = this.#allocateRecord(EMPTY_BYTES, undefined, CAUSES.indexOf(cause) + 1, revision, 0, 0);
    this.#supersede(keyRef, previous, ref);
    this.#liveKeys--;
    if (this.#bulkLoad === undefined) this.#tree.markDeleted(keyRef, revision);
    this.historyBytes += keyBytes + RECORD_OVERHEAD_BYTES + EVENT_BYTES;
    this.#events.push(ref);
    return ref;
  }

  /** slabView() and valueOffset() locate the value of a record without a lease, at less cost than value(). */
  slabView(ref: RecordRef): DataView {
    return this.#slabs.views[ref >>> SLAB_UNITS_LOG2]!;
  }

  valueOffset(ref: RecordRef): number {
    return (ref & SLAB_UNITS_MASK) * 8 + RECORD_HEADER_BYTES;
  }

  put(key: Uint8Array, value: Uint8Array, revision: number, lease?: string): RecordRef {
    this.#checkWrite(key, revision);
    const hash = hashKey(key, 0, key.length, this.#seedLow, this.#seedHigh);
    const keyRef = this.#index.find(key, hash);
    const previous = keyRef === 0 ? 0 : this.#word(keyRef, KEY_HEAD);
    // A new or deleted key starts at version 1.
    const isOverwrite = previous !== 0 && this.#isPut(previous);
    const createRevision = isOverwrite ? this.createRevision(previous) : revision;
    const version = isOverwrite ? this.version(previous) + 1 : 1;
    const ref = this.#allocateRecord(value, lease, 0, revision, createRevision, version);
    if (keyRef === 0) this.#addKey(key, hash, ref);
    else this.#supersede(keyRef, previous, ref);
    this.historyBytes += EVENT_BYTES;
    this.#events.push(ref);
    return ref;
  }

  /** Adds no event. Records may be restored in any revision order, but later puts must not have lower revisions. */
  restore(record: RestoredRecord): RecordRef {
    const { key, value, revision } = record;
    const hash = hashKey(key, 0, key.length, this.#seedLow, this.#seedHigh);
    if (this.#index.find(key, hash) !== 0) return 0;
    this.#checkWrite(key, Math.max(revision, this.#lastRevision));
    assert(
      record.createRevision <= revision && Number.isSafeInteger(record.version),
      "a restored record must have a valid create revision and version",
    );
    const ref = this.#allocateRecord(value, record.lease, 0, revision, record.createRevision, record.version);
    this.#addKey(key, hash, ref);
    return ref;
  }

  /** Prepares a new table for about this many keys. */
  reserve(keys: number): void {
    this.#index.reserve(keys);
  }

  beginBulkLoad(): void {
    assert(this.#indexedKeys === 0, "a bulk load starts with an empty table");
    this.#bulkLoad = new BulkLoad(this.#slabs, this.#tree);
  }

  endBulkLoad(maxKeys: number): boolean {
    if (this.#bulkLoad === undefined) return true;
    this.#bulkLoadEnd ??= this.#buildTree(this.#bulkLoad);
    for (let visited = 0; visited < maxKeys;) {
      const step = this.#bulkLoadEnd.next();
      if (step.done === true) {
        this.#bulkLoad = undefined;
        this.#bulkLoadEnd = undefined;
        return true;
      }
      visited += step.value;
    }
    return false;
  }

  *#buildTree(bulkLoad: BulkLoad): Generator<number, void> {
    const indexedKeys = this.#indexedKeys;
    const endEvent = this.#events.end;
    yield* bulkLoad.finish();
    if (this.#liveKeys < indexedKeys)
      yield* inSlices(this.#events.first, endEvent, (from, to) => {
        for (let at = from; at < to; at++) {
          const event = this.#events.at(at);
          const key = this.#word(event, RECORD_KEY);
          if (!this.#isPut(event) && this.#word(key, KEY_HEAD) === event) this.#tree.markDeleted(key, this.revision(event));
        }
      });
    assert(this.#indexedKeys === indexedKeys && this.#events.end === endEvent, "nothing is written while a bulk load ends");
  }

  revision(ref: RecordRef): number {
    return combineWords(this.#word(ref, RECORD_REVISION_LOW), this.#word(ref, RECORD_REVISION_HIGH));
  }

  createRevision(ref: RecordRef): number {
    return this.#isPut(ref) ? combineWords(this.#word(ref, RECORD_CREATE_LOW), this.#word(ref, RECORD_CREATE_HIGH)) : 0;
  }

  version(ref: RecordRef): number {
    return versionAt(this.#slabs.words[ref >>> SLAB_UNITS_LOG2]!, (ref & SLAB_UNITS_MASK) << 1);
  }

  lease(ref: RecordRef): string | undefined {
    return leaseAt(this.#slabs.words[ref >>> SLAB_UNITS_LOG2]!, (ref & SLAB_UNITS_MASK) << 1);
  }

  deletionCause(ref: RecordRef): DeletionCause | undefined {
    const cause = this.#word(ref, RECORD_VALUE_BYTES) >>> CAUSE_SHIFT;
    return cause === 0 ? undefined : CAUSES[cause - 1];
  }

  previous(ref: RecordRef): RecordRef {
    return this.#word(ref, RECORD_PREVIOUS);
  }

  key(ref: RecordRef): Uint8Array {
    const keyRef = this.#word(ref, RECORD_KEY);
    const from = (keyRef & SLAB_UNITS_MASK) * 8 + KEY_HEADER_BYTES;
    return this.#slabs.bytes[keyRef >>> SLAB_UNITS_LOG2]!.subarray(from, from + this.#word(keyRef, KEY_BYTES));
  }

  value(ref: RecordRef): Uint8Array {
    const word = this.#word(ref, RECORD_VALUE_BYTES);
    const from = (ref & SLAB_UNITS_MASK) * 8 + RECORD_HEADER_BYTES + ((word & FLAG_LEASE) === 0 ? 0 : LEASE_BYTES);
    return this.#slabs.bytes[ref >>> SLAB_UNITS_LOG2]!.subarray(from, from + (word & VALUE_BYTES_MASK));
  }

  copyKeyAndValue(ref: RecordRef, to: DataView, at: number, keysOnly: boolean): void {
    const { words } = this.#slabs;
    const key = this.#word(ref, RECORD_KEY);
    const keyBytes = this.#word(key, KEY_BYTES);
    copyFromSlab(words[key >>> SLAB_UNITS_LOG2]!, (key & SLAB_UNITS_MASK) * 2 + KEY_HEADER_BYTES / 4, keyBytes, to, at);
    if (keysOnly) return;
    const word = this.#word(ref, RECORD_VALUE_BYTES);
    const from = (ref & SLAB_UNITS_MASK) * 8 + RECORD_HEADER_BYTES + ((word & FLAG_LEASE) === 0 ? 0 : LEASE_BYTES);
    copyFromSlab(words[ref >>> SLAB_UNITS_LOG2]!, from >>> 2, word & VALUE_BYTES_MASK, to, at + keyBytes);
  }

  keyBytes(ref: RecordRef): number {
    return this.#word(this.#word(ref, RECORD_KEY), KEY_BYTES);
  }

  valueBytes(ref: RecordRef): number {
    return this.#word(ref, RECORD_VALUE_BYTES) & VALUE_BYTES_MASK;
  }

  asOf(ref: RecordRef, revision: number): RecordRef {
    let current = ref;
    while (current !== 0 && this.revision(current) > revision) current = this.#word(current, RECORD_PREVIOUS);
    return current;
  }

  cursor(interval: KeyInterval, order: "ascending" | "descending", revision: number = Number.POSITIVE_INFINITY): TableCursor {
    this.endBulkLoad(Number.POSITIVE_INFINITY);
    return new PackedCursor({ table: this, tree: this.#tree, slabs: this.#slabs }, interval, order, revision);
  }

  count(interval: KeyInterval): number {
    this.endBulkLoad(Number.POSITIVE_INFINITY);
    const below = interval.start.length === 0 ? 0 : this.#tree.rank(interval.start);
    const through = interval.end === undefined ? this.#liveKeys : this.#tree.rank(interval.end);
    return Math.max(0, through - below);
  }

  event(position: number): RecordRef {
    return this.#events.at(position);
  }

  seekEvent(revision: number): number {
    let low = this.#events.first;
    let high = this.#events.end;
    while (low < high) {
      const middle = Math.floor((low + high) / 2);
      if (this.revision(this.#events.at(middle)) < revision) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /**
   * Frees history. Only published revisions may be freed, since readers could not otherwise see the
   * change.
   */
  compact(revision: number, maxRecords: number): boolean {
    this.endBulkLoad(Number.POSITIVE_INFINITY);
    let finished = true;
    for (let processed = 0; this.#events.first < this.#events.end; processed++) {
      const event = this.#events.at(this.#events.first);
      const eventRevision = this.revision(event);
      if (eventRevision > revision) break;
      if (processed >= maxRecords) {
        finished = false;
        break;
      }
      assert(eventRevision <= this.#control.published, "only published revisions may be compacted");
      if (this.#unlinkedCount + UNLINKED_PER_EVENT > TABLE_UNLINKED_MAX) this.#reclaim();
      if (processed % COMPACTION_PREFETCH_EVENTS === 0)
        this.#prefetch(Math.min(COMPACTION_PREFETCH_EVENTS, maxRecords - processed));
      this.#compactEvent(event);
    }
    this.#reclaim();
    return finished;
  }

  trimMemory(): void {
    this.#slabs.trim();
  }

  dispose(): void {
    if (this.isTemporary) this.#slabs.dispose();
  }

  publish(revision: number): void {
    this.#control.publish(revision);
  }

  /**
   * Returns the handle from which another thread creates a SharedTableReader. That thread must also
   * receive every later growth notification, in order: see onSharedGrowth().
   */
  share(): SharedTableHandle {
    assert(!this.isTemporary, "a temporary table is not in shared memory");
    return {
      hashSeedLow: this.#seedLow,
      hashSeedHigh: this.#seedHigh,
      control: this.#control.buffer,
      buffers: [...this.#index.buffers(), ...this.#slabs.buffers()],
    };
  }

  /**
   * Calls the listener synchronously whenever a buffer is added or removed. Returns a function that
   * unsubscribes it.
   */
  onSharedGrowth(listener: (growth: SharedTableGrowth) => void): () => void {
    this.#listeners.push(listener);
    return () => {
      const at = this.#listeners.indexOf(listener);
      if (at >= 0) this.#listeners.splice(at, 1);
    };
  }

  /** Publishes a number to readers in other threads. The caller assigns slots from 0 to 14. */
  setShared(slot: number, value: number): void {
    this.#control.setShared(slot, value);
  }

  #word(ref: number, word: number): number {
    return this.#slabs.words[ref >>> SLAB_UNITS_LOG2]![((ref & SLAB_UNITS_MASK) << 1) + word]!;
  }

  #setWord(ref: number, word: number, value: number): void {
    this.#slabs.words[ref >>> SLAB_UNITS_LOG2]![((ref & SLAB_UNITS_MASK) << 1) + word] = value;
  }

  /** Changes a link that readers in other threads may be following. */
  #storeLink(ref: number, word: number, target: RecordRef): void {
    Atomics.store(this.#slabs.words[ref >>> SLAB_UNITS_LOG2]!, ((ref & SLAB_UNITS_MASK) << 1) + word, target);
  }

  #isPut(ref: number): boolean {
    return this.#word(ref, RECORD_VALUE_BYTES) >>> CAUSE_SHIFT === 0;
  }

  #checkWrite(key: Uint8Array, revision: number): void {
    assert(key.length > 0, "a key must not be empty");
    assert(revision >= this.#lastRevision && revision < REVISION_LIMIT, "revisions must not decrease");
    this.#lastRevision = revision;
  }

  #keyOfLive(ref: RecordRef, revision: number): number {
    assert(ref !== 0 && this.#isPut(ref), "a deleted or replaced key must be live");
    const keyRef = this.#word(ref, RECORD_KEY);
    assert(this.#word(keyRef, KEY_HEAD) === ref, "only a key's newest record can be superseded");
    assert(revision >= this.#lastRevision && revision < REVISION_LIMIT, "revisions must not decrease");
    this.#lastRevision = revision;
    return keyRef;
  }

  /** Writes a record that nothing references yet. Its key reference is left unset. */
  #allocateRecord(
    value: Uint8Array,
    lease: string | undefined,
    cause: number,
    revision: number,
    createRevision: number,
    version: number,
  ): RecordRef {
    assert(value.length <= VALUE_BYTES_MAX, "the value size must fit in the record header");
    const header = lease === undefined ? RECORD_HEADER_BYTES : RECORD_HEADER_BYTES + LEASE_BYTES;
    const ref = this.#slabs.allocate(header + value.length);
    const slab = ref >>> SLAB_UNITS_LOG2;
    const at = (ref & SLAB_UNITS_MASK) << 1;
    const words = this.#slabs.words[slab]!;
    const versionHigh = Math.floor(version / 4294967296);
    words[at + RECORD_PREVIOUS] = 0;
    words[at + RECORD_VALUE_BYTES] = value.length | (lease === undefined ? 0 : FLAG_LEASE) | (cause << CAUSE_SHIFT);
    words[at + RECORD_REVISION_LOW] = revision;
    words[at + RECORD_REVISION_HIGH] = Math.floor(revision / 4294967296) | ((versionHigh >>> 10) << HIGH_BITS);
    words[at + RECORD_CREATE_LOW] = createRevision;
    words[at + RECORD_CREATE_HIGH] = Math.floor(createRevision / 4294967296) | ((versionHigh & 0x3ff) << HIGH_BITS);
    words[at + RECORD_VERSION_LOW] = version;
    if (lease !== undefined) {
      assert(/^[0-9a-f]{16}$/.test(lease), "a lease ID must be 16 hex digits");
      words[at + RECORD_LEASE_HIGH] = Number.parseInt(lease.slice(0, 8), 16);
      words[at + RECORD_LEASE_LOW] = Number.parseInt(lease.slice(8), 16);
    }
    copyIntoSlab(value, words, this.#slabs.bytes[slab]!, at + (header >>> 2));
    return ref;
  }

  #addKey(key: Uint8Array, hash: number, record: RecordRef): void {
    const ref = this.#slabs.allocate(KEY_HEADER_BYTES + key.length);
    const slab = ref >>> SLAB_UNITS_LOG2;
    const at = (ref & SLAB_UNITS_MASK) << 1;
    const words = this.#slabs.words[slab]!;
    words[at + KEY_HEAD] = record;
    words[at + KEY_HASH] = hash;
    words[at + KEY_BYTES] = key.length;
    copyIntoSlab(key, words, this.#slabs.bytes[slab]!, at + KEY_HEADER_BYTES / 4);
    this.#setWord(record, RECORD_KEY, ref);
    this.#index.insert(ref, hash);
    if (this.#index.retired) this.#reclaim();
    if (this.#bulkLoad === undefined) this.#tree.insert(ref);
    else this.#bulkLoad.add(ref);
    this.#indexedKeys++;
    this.#liveKeys++;
  }

  /** Makes the record the newest one of an existing key. */
  #supersede(key: number, previous: RecordRef, record: RecordRef): void {
    this.#setWord(record, RECORD_PREVIOUS, previous);
    this.#setWord(record, RECORD_KEY, key);
    if (this.#isPut(previous)) {
      this.historyBytes += this.#logicalPutBytes(previous);
    } else {
      this.#setWord(previous, DELETION_NEXT, record);
      this.#liveKeys++;
      if (this.#bulkLoad === undefined) this.#tree.markLive(key);
    }
    this.#storeLink(key, KEY_HEAD, record);
  }

  #logicalPutBytes(ref: RecordRef): number {
    return (this.#word(ref, RECORD_VALUE_BYTES) & VALUE_BYTES_MASK) + RECORD_OVERHEAD_BYTES;
  }

  /**
   * Removes the oldest event and frees the records that only it kept alive: the put that it
   * superseded and, for a deletion, the tombstone, which is also unlinked from the record after it.
   */
  #compactEvent(event: RecordRef): void {
    this.#events.shift();
    this.historyBytes -= EVENT_BYTES;
    const previous = this.#word(event, RECORD_PREVIOUS);
    if (previous !== 0) {
      assert(this.#isPut(previous), "a tombstone must be compacted before the record that follows it");
      this.#storeLink(event, RECORD_PREVIOUS, 0);
      this.#unlinkRecord(previous, this.#logicalPutBytes(previous));
    }
    if (this.#isPut(event)) return;
    const successor = this.#word(event, DELETION_NEXT);
    const key = this.#word(event, RECORD_KEY);
    this.#unlinkRecord(event, this.#word(key, KEY_BYTES) + RECORD_OVERHEAD_BYTES);
    if (successor !== 0) {
      this.#storeLink(successor, RECORD_PREVIOUS, 0);
      return;
    }
    this.#index.remove(key, this.#word(key, KEY_HASH));
    this.#tree.remove(key);
    this.#unlinked[this.#unlinkedCount++] = key;
    this.#indexedKeys--;
  }

  /**
   * Prefetches the next events and their previous records.
   *
   * The assertions serve mainly to touch one word of each record, which halves compaction time: records are
   * scattered in memory, and loading many in a row lets the CPU overlap the cache misses.
   */
  #prefetch(events: number): void {
    const first = this.#events.first;
    const end = Math.min(this.#events.end, first + events);
    let revision = 0;
    for (let i = first; i < end; i++) {
      const next = this.revision(this.#events.at(i));
      assert(next >= revision, "events must be in revision order");
      revision = next;
    }
    for (let i = first; i < end; i++) {
      const event = this.#events.at(i);
      const previous = this.#word(event, RECORD_PREVIOUS);
      assert(
        previous === 0 || this.#word(previous, RECORD_KEY) === this.#word(event, RECORD_KEY),
        "all records in a version chain must have the same key",
      );
    }
  }

  #unlinkRecord(ref: RecordRef, bytes: number): void {
    this.historyBytes -= bytes;
    this.#unlinked[this.#unlinkedCount++] = ref;
  }

  /** Notifies readers that may still be using the unlinked allocations, then frees them. */
  #reclaim(): void {
    if (this.#unlinkedCount === 0 && !this.#index.retired) return;
    this.#control.reclaim();
    for (let i = 0; i < this.#unlinkedCount; i++) this.#slabs.release(this.#unlinked[i]!);
    this.#unlinkedCount = 0;
    this.#index.reclaim();
  }
}
