/**
 * The Raft log in a backend's record store. Each write is one batch followed by a sync, so the backend's atomic batches take the
 * place of the built-in log's groups.
 *
 *   "e" index, 0   an entry, as a record of the built-in log
 *   "head"         JSON: the base, the first index, and the term before it
 *   "tip"          f64 the number of synced writes | f64 the last index. Every such write replaces it.
 *   "vote"         the term and vote, as a record of the built-in log
 *
 * Only the entries from the first index through the last are part of the log. Truncating or resetting the log therefore deletes
 * nothing, and needs only a small batch. Later appends overwrite the entries above, and discard() deletes those below.
 */
import { assert } from "../../core/assert.ts";
import { ByteWriter } from "../../core/bytes.ts";
import { unlessBusy } from "../../host/files/node-busy-files.ts";
import { randomId } from "../../host/random.ts";
import { encodeJson, encodeText } from "../../host/text.ts";
import { VERSION } from "../../version.ts";
import { WAL_SLICE_BYTES } from "../limits.ts";
import type { DiskLog, EntryRange } from "../log/disk-log.ts";
import { checkLogRange } from "../log/log-bounds.ts";
import { GROUP_HEADER_BYTES, LOG_RECORD_HEADER_BYTES, RECORD_ENTRY } from "../log/log-format.ts";
import { LogEndWriter } from "../log/log-end.ts";
import { LogState, voteRecordBytes, writeVoteRecord, type LogBase } from "../log/log-state.ts";
import type { SegmentLogOptions } from "../log/segment-creation.ts";
import { checkFileExists } from "../log/segment.ts";
import { numberKey, readNumberKey } from "../records/record-index.ts";
import type { RecordBatch } from "../records/record-store.ts";
import { corruptDataError, isNoSpace } from "../storage-errors.ts";
import { saveBackendRecord, type BackendRecord } from "./backend-file.ts";
import type { StorageBackend } from "./storage-backend.ts";
import { CheckedStore, closeOnError } from "../records/checked-store.ts";
import { ReserveFile } from "./reserve-file.ts";

export const RECORD_LOG_VERSION = 1;
export const ENTRY_TAG = 101;
export const HEAD_KEY: Uint8Array = encodeText("head");
export const TIP_KEY: Uint8Array = encodeText("tip");
export const VOTE_KEY: Uint8Array = encodeText("vote");
export const TIP_BYTES = 16;
/** Entries that one batch deletes. Appends run between batches. */
const DISCARD_BATCH_ENTRIES = 256;

type Put = RecordBatch["puts"][number];

export interface RecordLogOptions extends SegmentLogOptions {
  /** Lets the event loop run during long work. */
  pause(): Promise<void>;
}

export interface RecordLogHead {
  readonly version: number;
  readonly writtenBy: string;
  readonly firstIndex: number;
  readonly previousTerm: number;
  readonly base: LogBase;
}

/** Stored entries outside the log. The end is inclusive. */
export interface StaleRange {
  from: number;
  through: number;
}

export interface RecordLogContents {
  readonly store: CheckedStore;
  readonly reserve: ReserveFile;
  readonly record: BackendRecord;
  readonly state: LogState;
  /** The running total of the entries' sizes, before the first entry and after each one. */
  readonly offsets: number[];
  /** Below the first index, in ascending order. */
  readonly stale: StaleRange[];
  /** The highest index that the store may have. */
  readonly highestIndex: number;
  readonly full: boolean;
}

export class RecordLog implements DiskLog {
  state: LogState;
  full: boolean;
  syncMs = 0;
  syncs = 0;
  syncTotalMs = 0;
  readonly #options: RecordLogOptions;
  readonly #store: CheckedStore;
  readonly #reserve: ReserveFile;
  readonly #stale: StaleRange[];
  readonly #logEnd: LogEndWriter;
  #record: BackendRecord;
  #offsets: number[];
  #highestIndex: number;
  /** The last call that uses the store. The next one waits for it, so that no write overlaps a read or another write. */
  #lastCall: Promise<unknown> = Promise.resolve();

  constructor(options: RecordLogOptions, contents: RecordLogContents) {
    this.#options = options;
    this.#store = contents.store;
    this.#reserve = contents.reserve;
    this.#record = contents.record;
    this.#logEnd = new LogEndWriter(options, contents.record.log);
    this.state = contents.state;
    this.#offsets = contents.offsets;
    this.#stale = contents.stale;
    this.#highestIndex = contents.highestIndex;
    this.full = contents.full;
  }

  /** Creates a log that has only a base. It is not the directory's log until the backend file has its `record`. */
  static async create(options: RecordLogOptions, { name, setting, open }: StorageBackend, base: LogBase): Promise<RecordLog> {
    assert(setting !== "segments" && open !== undefined, "the built-in backend has its own log");
    const record = { name, setting, log: `log-${randomId(options.random)}`, sequence: 0 };
    const reserve = new ReserveFile(options);
    const store = await CheckedStore.create(options.fileSystem, `${options.directory}/${record.log}`, open);
    const state = LogState.startingAt(base, { term: 0, votedFor: undefined });
    const log = new RecordLog(options, { store, reserve, record, state, offsets: [0], stale: [], highestIndex: 0, full: false });
    await closeOnError(log, () => log.reset(base));
    return log;
  }

  get record(): BackendRecord {
    return this.#record;
  }

  get reserveBytes(): number {
    return this.#reserve.bytes;
  }

  get diskBytes(): number {
    return this.#store.bytes.used + this.#reserve.bytes;
  }

  get usedBytes(): number {
    return this.#bytesFrom(this.state.firstIndex);
  }

  get bytesAfterBase(): number {
    return this.#bytesFrom(this.state.base.meta.lastIncludedIndex + 1);
  }

  append(parts: readonly Uint8Array[]): Promise<void> {
    return this.#exclusively(async () => {
      const { firstIndex, entries, vote } = splitRecords(parts);
      const puts = entries.map((entry, at): Put => [entryKey(firstIndex + at), entry]);
      if (vote !== undefined) puts.push([VOTE_KEY, vote]);
      await this.#commit(puts, entries.length === 0 ? this.state.lastIndex : firstIndex + entries.length - 1);
      for (const part of parts) {
        const problem = this.state.fold(part, GROUP_HEADER_BYTES);
        assert(typeof problem === "number", `appended records continue the log: ${problem}`);
      }
      const offsets = this.#offsets;
      if (entries.length > 0) offsets.length = firstIndex - this.state.firstIndex + 1;
      for (const entry of entries) offsets.push(offsets.at(-1)! + entry.length);
      this.#highestIndex = Math.max(this.#highestIndex, this.state.lastIndex);
    });
  }

  setBase(base: LogBase): Promise<void> {
    return this.#exclusively(async () => {
      const { state } = this;
      state.checkBase(base);
      await this.#commit([headPut(state, base)], state.lastIndex);
      state.base = base;
    });
  }

  reset(base: LogBase): Promise<void> {
    return this.#exclusively(async () => {
      const state = LogState.startingAt(base, this.state.vote);
      // Every log has a vote record from its start, so that a missing one is noticed.
      const vote = new Uint8Array(voteRecordBytes(state.vote));
      writeVoteRecord(new DataView(vote.buffer), 0, state.vote);
      await this.#commit([headPut(state, base), [VOTE_KEY, vote]], state.lastIndex);
      this.#markStale(Math.min(this.#highestIndex, state.lastIndex));
      this.state = state;
      this.#offsets = [0];
    });
  }

  read({ from, through, maxBytes }: EntryRange): Promise<Uint8Array> {
    return this.#exclusively(async () => {
      checkLogRange(this.state, from, through);
      const limit = Math.min(maxBytes, WAL_SLICE_BYTES);
      const sizeThrough = (last: number): number =>
        this.#bytesFrom(from) - this.#bytesFrom(last + 1) - (last + 1 - from) * LOG_RECORD_HEADER_BYTES;
      let last = from;
      while (last < through && sizeThrough(last + 1) <= limit) last++;
      const writer = new ByteWriter();
      let nextIndex = from;
      for await (const page of this.#store.entries({ start: entryKey(from), end: entryKey(last + 1) })) {
        for (const [key, record] of page) {
          if (readNumberKey(key)?.high !== nextIndex) throw missingEntryError(this.#store.path, nextIndex);
          writer.raw(record.subarray(LOG_RECORD_HEADER_BYTES));
          nextIndex++;
        }
      }
      if (nextIndex !== last + 1) throw missingEntryError(this.#store.path, nextIndex);
      return writer.written().slice();
    });
  }

  /** If the disk has no space for the deletions, the next call repeats them. */
  async discard(through: number): Promise<void> {
    await this.#exclusively(async () => {
      const { state } = this;
      const last = Math.min(through, state.base.meta.lastIncludedIndex);
      if (last < state.firstIndex) return;
      this.#markStale(last);
      this.#offsets.splice(0, last + 1 - state.firstIndex);
      state.discardBefore(last + 1);
    });
    try {
      while (this.#stale.length > 0) {
        await this.#exclusively(() => this.#deleteStaleEntries());
        await this.#options.pause();
      }
    } catch (error) {
      if (!isNoSpace(error)) throw error;
    }
  }

  runBackgroundSlice(onlyUrgent: boolean): boolean {
    if (!onlyUrgent) checkFileExists(this.#options.fileSystem, this.#store.path);
    if (this.full || this.#reserve.isComplete) return false;
    const hasGrown = unlessBusy(() => this.#reserve.grow());
    if (hasGrown === false) this.full = true;
    return hasGrown === true;
  }

  markFull(): void {
    this.full = true;
  }

  restoreReserve(): boolean {
    if (!this.full) return false;
    if (!this.#reserve.isComplete) return this.#reserve.grow();
    this.full = false;
    return false;
  }

  releaseReserve(): boolean {
    this.full = true;
    return this.#reserve.release();
  }

  /** Unlike the built-in log, it releases space at every call, because the backend may have used the last for something else. */
  releaseReserveAndRoll(): void {
    if (this.full && this.#reserve.hasStepToSpare) this.#reserve.release();
  }

  close(): Promise<void> {
    return this.#exclusively(() => {
      this.#logEnd.close();
      return this.#store.close();
    });
  }

  recordShutdown(): void {
    saveBackendRecord(this.#options.fileSystem, this.#options.directory, this.#record);
  }

  #exclusively<T>(use: () => Promise<T>): Promise<T> {
    const result = this.#lastCall.then(use);
    this.#lastCall = result.catch(() => {}); // The caller gets the error.
    return result;
  }

  #bytesFrom(index: number): number {
    return this.#offsets.at(-1)! - this.#offsets[index - this.state.firstIndex]!;
  }

  /** Writes and syncs one batch. The caller changes the log's state only afterward, so that it can be repeated after ENOSPC. */
  async #commit(puts: Put[], lastIndex: number): Promise<void> {
    const sequence = this.#record.sequence + 1;
    const tip = new DataView(new ArrayBuffer(TIP_BYTES));
    tip.setFloat64(0, sequence, true);
    tip.setFloat64(8, lastIndex, true);
    puts.push([TIP_KEY, new Uint8Array(tip.buffer)]);
    // Many backends sync within write(), so both are timed.
    const startedAt = this.#options.now();
    await this.#write({ puts, deletes: [] });
    await this.#store.sync();
    this.syncMs = this.#options.now() - startedAt;
    this.syncs++;
    this.syncTotalMs += this.syncMs;
    checkFileExists(this.#options.fileSystem, this.#store.path);
    this.#record = { ...this.#record, sequence };
    this.#logEnd.write(sequence);
  }

  async #write(batch: RecordBatch): Promise<void> {
    for (;;) {
      try {
        return await this.#store.write(batch);
      } catch (error) {
        if (!isNoSpace(error) || error.operation === "dataSync" || !this.releaseReserve()) throw error;
      }
    }
  }

  #markStale(through: number): void {
    const from = this.state.firstIndex;
    if (from <= through) this.#stale.push({ from, through });
  }

  /** The batch includes the head, so that no crash leaves a log whose first entries are missing. */
  async #deleteStaleEntries(): Promise<void> {
    const range = this.#stale[0]!;
    // A reset may have moved the log's start back into the range.
    range.through = Math.min(range.through, this.state.firstIndex - 1);
    const count = Math.max(0, Math.min(DISCARD_BATCH_ENTRIES, range.through + 1 - range.from));
    const deletes = Array.from({ length: count }, (_, at) => entryKey(range.from + at));
    await this.#write({ puts: [headPut(this.state, this.state.base)], deletes });
    range.from += count;
    if (range.from > range.through) this.#stale.shift();
  }
}

export function entryKey(index: number): Uint8Array {
  return numberKey(ENTRY_TAG, index, 0);
}

export function missingEntryError(path: string, index: number): Error {
  return corruptDataError(`${path} is corrupt: log entry ${index} is missing`, path, `entry ${index}`, "no such record");
}

function headPut({ firstIndex, terms }: LogState, base: LogBase): Put {
  const head = { version: RECORD_LOG_VERSION, writtenBy: VERSION, firstIndex, previousTerm: terms.at(firstIndex - 1), base };
  return [HEAD_KEY, encodeJson(head satisfies RecordLogHead)];
}

/** Returns the records that remain of several appends, in which a later entry replaces an earlier one and all that follow. */
function splitRecords(parts: readonly Uint8Array[]): { firstIndex: number; entries: Uint8Array[]; vote: Uint8Array | undefined } {
  const entries: Uint8Array[] = [];
  let firstIndex = Number.POSITIVE_INFINITY;
  let vote: Uint8Array | undefined;
  for (const part of parts) {
    const view = new DataView(part.buffer, part.byteOffset, part.byteLength);
    for (let offset = GROUP_HEADER_BYTES; offset < part.length;) {
      const record = part.subarray(offset, offset + LOG_RECORD_HEADER_BYTES + view.getUint32(offset, true));
      if (view.getUint32(offset + 4, true) === RECORD_ENTRY) {
        const index = view.getFloat64(offset + LOG_RECORD_HEADER_BYTES + 8, true);
        firstIndex = Math.min(firstIndex, index);
        entries.length = index - firstIndex;
        entries.push(record);
      } else vote = record;
      offset += record.length;
    }
  }
  return { firstIndex, entries, vote };
}
