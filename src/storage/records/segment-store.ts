/**
 * The default record store: append-only segment files with an in-memory index, read with pread. All
 * methods are synchronous and do little work per call, so that the disk thread can interleave other
 * requests. segment-store-recovery.ts reopens the store.
 *
 * When more than half of the stored bytes are dead, the oldest segment's live records are rewritten
 * at the end and synced, and the segment is removed. Only the oldest segment is ever removed, so by
 * the time a tombstone is dropped, all older copies of its record are gone.
 *
 * Batches are written immediately but are durable only after sync(). The store must not be used
 * after a failed file operation, except for a write that ran out of disk space.
 */
import { grown, EMPTY_BYTES } from "../../core/bytes.ts";
import { invalidArgument } from "../../errors.ts";
import type { FileHandle } from "../../host/files/file-system.ts";
import { assert } from "../../core/assert.ts";
import { LOG_RECORD_HEADER_BYTES, roundUpToSector, sealGroup } from "../log/log-format.ts";
import { ReadWindow, type SegmentReader } from "../log/segment.ts";
import type { StoreRange } from "../storage.ts";
import { corruptFileError } from "../storage-errors.ts";
import { writeIndexHint, type IndexedSegments } from "./index-hint.ts";
import { countLive, PendingBatch } from "./pending-batch.ts";
import { OFFSET_SPAN, RecordIndex, type FrozenIndex } from "./record-index.ts";
import { BATCH_PART_BYTES_MAX } from "../limits.ts";
import type { RecordRange } from "./record-store.ts";
import {
  PART_LAST,
  PART_MOVED,
  PART_HEADER_BYTES,
  putChecksum,
  PUT_OVERHEAD_BYTES,
  readRecords,
  writePart,
  isValidPut,
} from "./store-format.ts";
import { StoreScan } from "./store-scan.ts";
import { createStoreSegment, openStoreReader, type StoreSegment } from "./segment-store-file.ts";
import type { SegmentOptions } from "../log/segment-creation.ts";

/**
 * Maximum number of keys per store that are not number keys. They are kept in a map, which costs
 * far more memory per key.
 */
const STORE_OTHER_KEYS_MAX = 65_536;
/** Size of a small store's segments. Each segment costs a few syncs to create and remove. */
const STORE_SEGMENT_BYTES_SMALL = 1024 * 1024;
/**
 * Between STORE_SEGMENT_BYTES_SMALL and the maximum, a segment's size is this fraction of the live records' size, so that
 * unreclaimed space is proportional to the data.
 */
const STORE_SEGMENT_LIVE_FRACTION = 0.25;
/** The store syncs automatically at about this many unsynced bytes, which keeps every sync short. */
const STORE_UNSYNCED_BYTES_MAX = 1024 * 1024;
/** Bytes that segment rewriting may read per byte written. This is more than it needs to keep up. */
const STORE_REWRITE_PACE = 4;
/** Maximum number of store segments with an open file, which bounds the descriptors that a large store uses. */
const STORE_OPEN_FILES_MAX = 8;
/** Size of a read-ahead window, so that sequential reads of small records do not each cost a system call. */
const STORE_READ_AHEAD_BYTES = 256 * 1024;
/** Headroom added when a page has to grow to fit its last record, so that the buffer also fits the next page. */
const STORE_PAGE_HEADROOM_BYTES = 16 * 1024;
/** Maximum number of segments with a read-ahead window. The least recently used window is evicted. */
const STORE_READ_AHEAD_WINDOWS_MAX = 8;
/** The buffer for rewritten records is retained up to this size, because V8 is slow to collect such garbage. */
const STORE_REWRITE_BUFFER_RETAINED_BYTES = 2 * 1024 * 1024;
/**
 * A record that starts within this distance of the last one read counts as sequential access and
 * triggers read-ahead.
 */
const STORE_READ_AHEAD_GAP_BYTES = 64 * 1024;

export class SegmentStore {
  readonly #options: SegmentOptions;
  readonly #index: RecordIndex;
  readonly #segments: StoreSegment[];
  readonly #slots: (StoreSegment | undefined)[] = [];
  readonly #pending = new PendingBatch();
  #groupNumber: number;
  /** The last segment is synced up to here. */
  #durableBytes: number;
  /** The end of the unfinished batch in the last segment, or 0 if there is none. */
  #batchEndOffset = 0;
  /**
   * Parts of an aborted batch may follow the end of the last segment, so the next batch must start
   * a new one.
   */
  #mustRoll = false;
  #rewriting: { readonly segment: StoreSegment; readonly reader: SegmentReader; offset: number } | undefined;
  /** Buffers for rewriting segments. They are reused because V8 is slow to collect garbage of this size. */
  readonly #rewriteWindow = new ReadWindow();
  #moveBuffer: Uint8Array = EMPTY_BYTES;
  /** How many bytes rewriting may still read while other work waits. */
  #rewriteCredit = 0;
  /** Whether a record has died or a segment was added since #needsRewrite() was last false. */
  #mayNeedRewrite = true;
  /** Whether the disk is full, in which case dead records are reclaimed even if there are few. */
  #isDiskFull = false;
  /** `bytes` is the part of `buffer` that was filled by the last read. */
  readonly #windows = new Map<StoreSegment, { from: number; buffer: Uint8Array; bytes: Uint8Array; lastEnd: number }>();

  /** `initial` comes from recovery or create(). The last segment is synced and open for writing. */
  constructor(options: SegmentOptions, initial: IndexedSegments) {
    this.#options = options;
    this.#index = initial.index;
    this.#segments = initial.segments;
    this.#groupNumber = initial.groupNumber;
    this.#durableBytes = this.#activeSegment.usedBytes;
    for (const segment of initial.segments) this.#slots[segment.slot] = segment;
  }

  /** Creates the directory and an empty store in it. */
  static create(options: SegmentOptions): SegmentStore {
    options.fileSystem.makeDirectory(options.directory);
    const segment = createStoreSegment(options, { slot: 0, groupNumber: 1, head: { store: 1, segment: 1, previousBytes: 0 } });
    return new SegmentStore(options, { index: new RecordIndex(), segments: [segment], groupNumber: 1 });
  }

  get #activeSegment(): StoreSegment {
    return this.#segments[this.#segments.length - 1]!;
  }

  /** The size at which the next batch starts a new segment. It follows the size of the data. */
  get #segmentBytes(): number {
    const { used, free } = this.bytes;
    return Math.min(this.#options.segmentBytes, Math.max(STORE_SEGMENT_BYTES_SMALL, (used - free) * STORE_SEGMENT_LIVE_FRACTION));
  }

  get records(): number {
    return this.#index.count;
  }

  /** Total file size, and how much of it rewriting would free. */
  get bytes(): { readonly used: number; readonly free: number } {
    let used = 0;
    let live = 0;
    for (const segment of this.#segments) {
      used += segment.fileBytes;
      live += segment.liveBytes;
    }
    return { used, free: used - live };
  }

  get(key: Uint8Array): Uint8Array | undefined {
    const entry = this.#index.get(key);
    return entry && this.#read(entry.position, entry.bytes).slice(PUT_OVERHEAD_BYTES + key.length);
  }

  /**
   * Writes one part of a batch. The batch takes effect when its last part is written. A key may
   * occur only once per batch, and with `isInsertOnly`, only once in the store.
   *
   * The part starts with space for a header. This method fills in the header and the checksums of
   * the puts. Throws INVALID_ARGUMENT if the records are malformed.
   */
  write(part: Uint8Array, last: boolean, isInsertOnly = false): void {
    const pending = this.#pending;
    if (this.#batchEndOffset === 0) {
      if (this.#mustRoll || this.#activeSegment.usedBytes >= this.#segmentBytes) this.#roll();
      this.#batchEndOffset = this.#activeSegment.usedBytes;
    }
    const position = this.#activeSegment.slot * OFFSET_SPAN + this.#batchEndOffset;
    const view = new DataView(part.buffer, part.byteOffset, part.byteLength);
    let puts = 0;
    const problem = readRecords(part, {
      put: (keyOffset, keyBytes, start, end) => {
        puts++;
        view.setUint32(start + LOG_RECORD_HEADER_BYTES, putChecksum(view, start, end), true);
        pending.put(part, keyOffset, keyBytes, position + start, end - start);
      },
      delete: (keyOffset, keyBytes) => pending.delete(part, keyOffset, keyBytes),
    });
    if (problem !== undefined || this.#index.otherKeys + pending.otherKeys > STORE_OTHER_KEYS_MAX) {
      this.abort();
      if (problem !== undefined) throw invalidArgument("part", problem);
      throw invalidArgument("batch", `more than ${STORE_OTHER_KEYS_MAX} keys that are not number keys`);
    }
    const records = last ? this.#index.count + pending.growth(this.#index) : 0;
    try {
      if (isInsertOnly && records !== this.#index.count + puts) throw invalidArgument("batch", "a key occurs more than once");
      this.#append(part, { flags: last ? PART_LAST : 0, records, offset: this.#batchEndOffset });
    } catch (error) {
      this.abort();
      throw error;
    }
    this.#batchEndOffset += roundUpToSector(part.byteLength);
    this.#rewriteCredit += part.byteLength * STORE_REWRITE_PACE;
    if (!last) return this.#syncIfDue(this.#batchEndOffset);
    const current = this.#activeSegment;
    current.usedBytes = this.#batchEndOffset;
    this.#batchEndOffset = 0;
    if (pending.apply(this.#index, this.#slots)) this.#mayNeedRewrite = true;
    if (this.#index.count !== records) throw invalidArgument("batch", "a key occurs more than once");
    this.#syncIfDue(current.usedBytes);
  }

  get isInBatch(): boolean {
    return this.#batchEndOffset > 0;
  }

  abort(): void {
    this.#pending.clear();
    this.#batchEndOffset = 0;
    // Parts of this batch may follow the end, and must never be read as parts of another.
    this.#mustRoll = true;
  }

  /** Syncs all complete batches. */
  sync(): void {
    this.#syncTo(this.#activeSegment.usedBytes);
  }

  /** Opens a cursor over a range, unaffected by later writes. The cursor must be closed. */
  openCursor(range: RecordRange): StoreCursor {
    return new StoreCursor(this.#index.freeze(range), (position, bytes) => this.#read(position, bytes));
  }

  /** Like openCursor(), in the order of the files, and for number keys that have one tag. */
  openScan(range: StoreRange): StoreScan {
    return new StoreScan(this.#options, this.#slots, this.#index.freezePositions(range));
  }

  /**
   * Performs one slice of rewriting, if there is enough to reclaim. With `onlyUrgent`, does only as
   * much as is needed to keep up with writes. Returns whether more may remain.
   */
  runBackgroundSlice(onlyUrgent: boolean): boolean {
    if (this.#batchEndOffset > 0 || this.#index.isFrozen || (onlyUrgent && this.#rewriteCredit <= 0)) return false;
    if (this.#rewriting === undefined && !(this.#mayNeedRewrite && this.#needsRewrite())) {
      this.#mayNeedRewrite = false;
      this.#isDiskFull = false;
      return false;
    }
    this.#rewriteSlice();
    return true;
  }

  /**
   * Prepares to reclaim space on a full disk, so that runBackgroundSlice() removes the dead records if they
   * make up more than half of the stored bytes. If the last segment is more than half dead, starts
   * a new one so that it can be removed too. Returns false if there is too little to reclaim.
   */
  reclaim(): boolean {
    const { used, free } = this.bytes;
    if (this.#batchEndOffset > 0 || free * 2 <= used) return false;
    const { liveBytes, usedBytes } = this.#activeSegment;
    if (liveBytes * 2 < usedBytes) this.#roll();
    this.#isDiskFull = true;
    this.#mayNeedRewrite = true;
    return true;
  }

  /** Syncs, and records the sync in the file so that the next open has nothing to copy or scan. */
  close(): void {
    try {
      if (this.#batchEndOffset > 0) this.abort();
      // The next open would take the parts of an aborted batch at the end of the store for a torn write.
      if (this.#mustRoll) this.#roll();
      this.sync();
      // The marker is not synced, so the hint must not count it.
      const groupNumber = this.#groupNumber;
      const current = this.#activeSegment;
      if (current.usedBytes > current.headBytes) {
        const marker = new Uint8Array(PART_HEADER_BYTES);
        this.#append(marker, { flags: PART_LAST | PART_MOVED, records: this.#index.count, offset: current.usedBytes });
      }
      writeIndexHint(this.#options, { index: this.#index, segments: this.#segments, groupNumber });
    } finally {
      this.closeUnclean();
    }
  }

  /** Closes the files without writing anything. */
  closeUnclean(): void {
    this.#rewriting?.reader.close();
    this.#rewriting = undefined;
    for (const segment of this.#segments) {
      segment.file?.close();
      segment.file = undefined;
    }
  }

  #append(part: Uint8Array, info: { readonly flags: number; readonly records: number; readonly offset: number }): void {
    const current = this.#activeSegment;
    const { flags, records, offset } = info;
    writePart(part, { durableBytes: this.#durableBytes, flags, records });
    const number = this.#groupNumber + 1;
    sealGroup({ position: { segment: current.number, nonce: current.nonce, offset }, kind: "data", number }, part);
    // Numbers are never reused, even after a failure.
    this.#groupNumber = number;
    current.file!.write(part, offset);
    current.fileBytes = Math.max(current.fileBytes, offset + roundUpToSector(part.byteLength));
  }

  #syncIfDue(bytes: number): void {
    if (bytes - this.#durableBytes >= STORE_UNSYNCED_BYTES_MAX && this.#options.hasLog?.() !== false) this.#syncTo(bytes);
  }

  #syncTo(bytes: number): void {
    if (bytes <= this.#durableBytes) return;
    this.#activeSegment.file!.dataSync();
    this.#durableBytes = bytes;
  }

  #roll(): void {
    const previous = this.#activeSegment;
    this.#syncTo(previous.usedBytes);
    let slot = this.#slots.indexOf(undefined);
    if (slot < 0) slot = this.#slots.length;
    const groupNumber = this.#groupNumber + 1;
    const head = { store: 1, segment: previous.number + 1, previousBytes: previous.usedBytes } as const;
    const segment = createStoreSegment(this.#options, { slot, groupNumber, head });
    this.#groupNumber = groupNumber;
    this.#slots[slot] = segment;
    this.#segments.push(segment);
    this.#durableBytes = segment.usedBytes;
    this.#mustRoll = false;
    this.#mayNeedRewrite = true;
    previous.file?.close();
    previous.file = undefined;
  }

  /**
   * Returns true if more than half of the bytes in the older segments are dead, or if there are
   * many more segments than the data need.
   */
  #needsRewrite(): boolean {
    const segmentBytes = this.#segmentBytes;
    let used = 0;
    let live = 0;
    for (let i = 0; i + 1 < this.#segments.length; i++) {
      used += this.#segments[i]!.usedBytes;
      live += this.#segments[i]!.liveBytes;
    }
    if (used - live > live + (this.#isDiskFull ? 0 : segmentBytes)) return true;
    return this.#segments.length > 16 + 3 * Math.ceil(live / segmentBytes);
  }

  #rewriteSlice(): void {
    if (this.#rewriting === undefined) {
      const segment = this.#segments[0]!;
      assert(segment !== this.#activeSegment, "the active segment is never rewritten");
      const reader = openStoreReader(this.#options, segment.number, this.#rewriteWindow);
      reader.nonce = segment.nonce;
      this.#rewriting = { segment, reader, offset: segment.headBytes };
    }
    const rewriting = this.#rewriting;
    const { segment, reader } = rewriting;
    let moveOffset = PART_HEADER_BYTES;
    let readBytes = 0;
    while (segment.liveRecords > 0 && rewriting.offset < segment.usedBytes && readBytes < BATCH_PART_BYTES_MAX) {
      const offset = rewriting.offset;
      const group = reader.readGroup(offset);
      if (group === undefined) throw reader.corruptError(offset, "a valid group");
      const position = segment.slot * OFFSET_SPAN + offset;
      readRecords(group.bytes, {
        put: (keyOffset, keyBytes, start, end) => {
          if (this.#index.positionOf(group.bytes, keyOffset, keyBytes) !== position + start) return;
          this.#growMoveBuffer(moveOffset + end - start);
          this.#moveBuffer.set(group.bytes.subarray(start, end), moveOffset);
          moveOffset += end - start;
        },
      });
      readBytes += group.bytes.byteLength;
      rewriting.offset = offset + roundUpToSector(group.bytes.byteLength);
    }
    this.#rewriteCredit = Math.max(-BATCH_PART_BYTES_MAX, this.#rewriteCredit - readBytes);
    if (moveOffset > PART_HEADER_BYTES) this.#writeMoved(this.#moveBuffer.subarray(0, moveOffset));
    if (this.#moveBuffer.byteLength > STORE_REWRITE_BUFFER_RETAINED_BYTES) this.#moveBuffer = EMPTY_BYTES;
    if (segment.liveRecords === 0 || rewriting.offset >= segment.usedBytes) this.#removeOldest();
  }

  #growMoveBuffer(needed: number): void {
    if (needed <= this.#moveBuffer.byteLength) return;
    this.#moveBuffer = grown(this.#moveBuffer, Math.max(needed, 2 * this.#moveBuffer.byteLength, BATCH_PART_BYTES_MAX));
  }

  /** The part starts with space for a header. */
  #writeMoved(part: Uint8Array): void {
    try {
      if (this.#mustRoll || this.#activeSegment.usedBytes >= this.#segmentBytes) this.#roll();
      this.#append(part, { flags: PART_LAST | PART_MOVED, records: this.#index.count, offset: this.#activeSegment.usedBytes });
    } catch (error) {
      this.#mustRoll = true;
      // The next rewrite starts over, skipping the records that were already moved.
      this.#rewriting?.reader.close();
      this.#rewriting = undefined;
      throw error;
    }
    const current = this.#activeSegment;
    const position = current.slot * OFFSET_SPAN + current.usedBytes;
    current.usedBytes += roundUpToSector(part.byteLength);
    readRecords(part, {
      put: (keyOffset, keyBytes, from, end) => {
        const previous = this.#index.put(part, keyOffset, keyBytes, position + from, end - from)!;
        countLive(this.#slots, previous, -1);
        countLive(this.#slots, { position: position + from, bytes: end - from }, 1);
        this.#mayNeedRewrite = true;
      },
    });
    this.#syncIfDue(current.usedBytes);
  }

  /** Removes the oldest segment, whose live records have been moved. */
  #removeOldest(): void {
    const { segment, reader } = this.#rewriting!;
    assert(
      segment.liveRecords === 0 && segment === this.#segments[0],
      "only the oldest segment is removed, and only without live records",
    );
    this.sync();
    reader.close();
    this.#rewriting = undefined;
    segment.file?.close();
    this.#windows.delete(segment);
    const { fileSystem, directory } = this.#options;
    fileSystem.remove(segment.path);
    // Segments are removed one at a time, so a crash cannot leave a gap among the others.
    fileSystem.syncDirectory(directory);
    this.#segments.shift();
    this.#mayNeedRewrite = true;
    this.#slots[segment.slot] = undefined;
  }

  /** Reads and verifies the record at a position. Returns a view that is valid until the next call. */
  #read(position: number, bytes: number): Uint8Array {
    const slot = Math.floor(position / OFFSET_SPAN);
    const offset = position % OFFSET_SPAN;
    const segment = this.#slots[slot]!;
    const record = this.#bytesAt(segment, offset, bytes);
    if (record.byteLength < bytes || !isValidPut(record)) {
      const found = record.byteLength < bytes ? "end of file" : "a checksum mismatch";
      throw corruptFileError(segment.path, offset, `a record of ${bytes} bytes`, found);
    }
    return record;
  }

  /** Reads bytes from a segment, with read-ahead for sequential access. */
  #bytesAt(segment: StoreSegment, offset: number, bytes: number): Uint8Array {
    let window = this.#windows.get(segment);
    if (window === undefined) {
      window = { from: 0, buffer: EMPTY_BYTES, bytes: EMPTY_BYTES, lastEnd: -1 };
      if (this.#windows.size >= STORE_READ_AHEAD_WINDOWS_MAX) this.#windows.delete(this.#windows.keys().next().value!);
    } else this.#windows.delete(segment);
    this.#windows.set(segment, window);
    const isInside = offset >= window.from && offset + bytes <= window.from + window.bytes.byteLength;
    // The read-ahead window excludes later writes to the segment, which are read from the file.
    const isSequential = offset >= window.lastEnd && offset - window.lastEnd < STORE_READ_AHEAD_GAP_BYTES && window.lastEnd >= 0;
    window.lastEnd = offset + bytes;
    if (isInside) return window.bytes.subarray(offset - window.from, offset - window.from + bytes);
    const file = this.#getFile(segment);
    if (!isSequential || bytes > STORE_READ_AHEAD_BYTES) {
      const buffer = new Uint8Array(bytes);
      return buffer.subarray(0, file.read(buffer, offset));
    }
    if (window.buffer.byteLength === 0) window.buffer = new Uint8Array(STORE_READ_AHEAD_BYTES);
    const buffer = window.buffer.subarray(0, Math.min(STORE_READ_AHEAD_BYTES, Math.max(bytes, segment.usedBytes - offset)));
    window.from = offset;
    window.bytes = buffer.subarray(0, file.read(buffer, offset));
    return window.bytes.subarray(0, bytes);
  }

  #getFile(segment: StoreSegment): FileHandle {
    if (segment.file !== undefined) return segment.file;
    // The active segment is the last, so it stays open.
    const open = this.#segments.filter(({ file }) => file !== undefined);
    for (const other of open.slice(0, 1 - STORE_OPEN_FILES_MAX)) {
      other.file!.close();
      other.file = undefined;
    }
    segment.file = this.#options.fileSystem.open(segment.path, "read");
    return segment.file;
  }
}

/** A cursor that reads a range of records page by page. */
export class StoreCursor {
  readonly #frozen: FrozenIndex;
  readonly #readRecord: (position: number, bytes: number) => Uint8Array;
  #closed = false;

  constructor(frozen: FrozenIndex, readRecord: (position: number, bytes: number) => Uint8Array) {
    this.#frozen = frozen;
    this.#readRecord = readRecord;
  }

  /**
   * Returns the next page, formatted as a batch part with space for a header. A page holds about
   * `maxBytes` bytes and at least one record. At the end, returns undefined and closes the cursor.
   * The page starts at offset 0 of its own buffer, which is that of `into` if large enough.
   */
  read(maxBytes: number, into?: Uint8Array): Uint8Array | undefined {
    if (this.#closed) return undefined;
    const limit = PART_HEADER_BYTES + maxBytes;
    let page = into === undefined ? new Uint8Array(limit) : new Uint8Array(into.buffer);
    if (page.byteLength < limit) page = new Uint8Array(limit);
    let used = PART_HEADER_BYTES;
    while (used < limit) {
      const next = this.#frozen.entries.next().value;
      if (next === undefined) {
        this.close();
        break;
      }
      const record = this.#readRecord(next.position, next.bytes);
      if (used + record.byteLength > page.byteLength) page = grown(page, used + record.byteLength + STORE_PAGE_HEADROOM_BYTES);
      page.set(record, used);
      used += record.byteLength;
    }
    return used === PART_HEADER_BYTES ? undefined : page.subarray(0, used);
  }

  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#frozen.release();
  }
}
