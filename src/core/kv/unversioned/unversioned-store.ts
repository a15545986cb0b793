/**
 * The replicated state that has no history: jobs, rate-limit counters and web sessions. It creates no revision.
 *
 * The records are stored in a second table, in which a private *sequence* takes the place of the revision. It advances
 * with every write, and everything before it is compacted unless it is pinned. Snapshots and the record store therefore
 * read a consistent state while writes continue, as they do for keys.
 */
import { parsedFields } from "../../ascii-json.ts";
import { assert } from "../../assert.ts";
import { ByteReader } from "../../byte-reader.ts";
import { prefixEnd } from "../../bytes.ts";
import { isCount } from "../../count.ts";
import { DATA_BYTES_MAX, WALL_MS_MAX } from "../../limits.ts";
import { createTable, type PackedTable, type TableOptions } from "../table/packed-table.ts";
import { Pins, type Pin } from "../table/pins.ts";
import { liveAsOf, type RecordRef, type Table } from "../table/table.ts";
import { ListIndex } from "./list-index.ts";
import {
  LISTS_PER_PREFIX,
  LEASED_RECORDS,
  NO_LIST,
  readHeader,
  recordBytes,
  type RecordHeader,
  type SnapshotRecord,
} from "./record-format.ts";

/** The storage quota until a leader has set its own: the default with 4 GiB of memory. Replicated. */
export const QUOTA_BYTES_ASSUMED: number = 2 ** 30;
/** The highest valid sequence number, which is a safe integer. Replicated. */
const SEQUENCE_MAX = 9e15;

/** The state besides the records. */
export interface UnversionedScalars {
  /** The number of the last write. Fencing tokens and the IDs of prefixes derive from it. */
  readonly sequence: number;
  /** The leader's storage quota, of which queues and rate limiters get a share. */
  readonly quotaBytes: number;
  /** The window clock minus the lease clock: the time that the cluster has spent scaled to zero, or as a backup. */
  readonly windowOffsetMs: number;
  /** Set by a restore until the workers of the old cluster have been removed. */
  readonly hasStaleWorkers: boolean;
  /** Set by a restore until the first time mark, while the clocks still show the time of the backup. */
  readonly hasStaleClocks?: true | undefined;
  /** The timestamps of this cluster's first write, and of the last write, or 0. Backups are restored and pruned by them. */
  readonly firstWriteAtMs: number;
  readonly lastWriteAtMs: number;
}

/** The state at one sequence number. `table` is undefined if no record has been written. */
export interface UnversionedView extends UnversionedScalars {
  readonly table: Table | undefined;
}

export type RecordsView = Pick<UnversionedView, "table" | "sequence">;

/** Is notified of each change in the number of records and in the size of their keys and values. */
export interface UsageRecorder {
  readonly isActive: boolean;
  record(key: Uint8Array, keys: number, bytes: number): void;
}

/** For one prefix: the record count of each list, then the byte size of each list, then the total record count. */
type ListTotals = Float64Array;

const UNCOUNTED: UsageRecorder = { isActive: false, record: () => {} };
const ALL_LISTS = 2 * LISTS_PER_PREFIX;
const NO_TOTALS: ListTotals = new Float64Array(ALL_LISTS + 1);

export class UnversionedStore implements UnversionedScalars {
  sequence = 0;
  quotaBytes: number = QUOTA_BYTES_ASSUMED;
  windowOffsetMs = 0;
  hasStaleWorkers = false;
  hasStaleClocks: true | undefined = undefined;
  firstWriteAtMs = 0;
  lastWriteAtMs = 0;
  /** The logical size of all records. */
  bytes = 0;
  /** The size of all values that this object has written, and of all records that it has superseded. Not replicated state. */
  writtenBytes = 0;
  supersededBytes = 0;
  /** Created by the first write, because most machines never need it. */
  table: PackedTable | undefined = undefined;
  /** Is notified of each write and deletion of a record of one type. Not replicated state. */
  observer: { readonly type: number; onChange(key: Uint8Array): void } | undefined = undefined;
  readonly #options: TableOptions;
  readonly #usage: UsageRecorder;
  readonly #index = new ListIndex();
  readonly #pins = new Pins();
  readonly #reader = new ByteReader();
  /** By prefix ID, and only for prefixes that have a record in a list. */
  readonly #totals = new Map<number, ListTotals>();
  /** A zeroed array kept for reuse, so that replacing a prefix's only record does not allocate. */
  #spareTotals: ListTotals | undefined = undefined;
  readonly #bytesByType = new Float64Array(256);
  /** By `userHash << 8 | type`, and only while it is not 0. */
  readonly #bytesByUser = new Map<number, number>();

  constructor(options: TableOptions, usage: UsageRecorder = UNCOUNTED) {
    this.#options = options;
    this.#usage = usage;
  }

  /** Returns the key's record, or 0 if it has none. A reference, like a view, is valid until its record changes. */
  find(key: Uint8Array): RecordRef {
    const ref = this.table === undefined ? 0 : this.table.find(key);
    return ref !== 0 && this.table!.version(ref) > 0 ? ref : 0;
  }

  key(ref: RecordRef): Uint8Array {
    return this.table!.key(ref);
  }

  value(ref: RecordRef): Uint8Array {
    return this.table!.value(ref);
  }

  header(ref: RecordRef): Required<RecordHeader> {
    return readHeader(this.table!.slabView(ref), this.table!.valueOffset(ref));
  }

  /** Returns one field of header(), for less. */
  flags(ref: RecordRef): number {
    return this.table!.slabView(ref).getUint8(this.table!.valueOffset(ref) + 1);
  }

  /** Returns a reader of the record's value, which the next call reuses. */
  read(ref: RecordRef): ByteReader {
    const table = this.table!;
    return this.#reader.openAt(table.slabView(ref), table.valueOffset(ref), table.valueBytes(ref));
  }

  /** Returns the list's first record at or after this position, or 0 if there is none. */
  seek(list: number, rank?: number, tiebreak?: number): RecordRef {
    return this.countOf(list) > 0 ? this.#index.seek(list, rank, tiebreak) : 0;
  }

  /** Returns the list's last record before this position, or 0 if there is none. */
  last(list: number, rank?: number, tiebreak?: number): RecordRef {
    return this.#index.last(list, rank, tiebreak);
  }

  /** `lastRank` must not be below `rank`. */
  countRank(list: number, rank: number, lastRank?: number): number {
    return this.#index.countRank(list, rank, lastRank);
  }

  /** Like seek(), but skips `offset` records. */
  seekOffset(list: number, rank: number, offset: number): RecordRef {
    return this.#index.seekOffset(list, rank, offset);
  }

  /** Returns the sequence number at which the record was written. */
  sequenceOf(ref: RecordRef): number {
    return this.table!.revision(ref);
  }

  /** Returns the first record whose key starts with `prefix` and is not before `from`, or 0. */
  firstWithPrefix(prefix: Uint8Array, from: Uint8Array): RecordRef {
    return this.table?.cursor({ start: from, end: prefixEnd(prefix) }, "ascending").next() ?? 0;
  }

  /** Like firstWithPrefix(), for up to `limit` records in key order. */
  withPrefix(prefix: Uint8Array, from: Uint8Array, limit: number): RecordRef[] {
    const cursor = this.table?.cursor({ start: from, end: prefixEnd(prefix) }, "ascending");
    const refs: RecordRef[] = [];
    for (let ref; refs.length < limit && (ref = cursor?.next() ?? 0) !== 0;) refs.push(ref);
    return refs;
  }

  /** Returns the rank of the list's first record, or Infinity if it is empty. */
  firstRank(list: number): number {
    const ref = this.seek(list);
    return ref === 0 ? Number.POSITIVE_INFINITY : this.header(ref).rank;
  }

  /** countOf() and bytesOf() cover the lists from `list` to `lastList`, which must have one prefix. */
  countOf(list: number, lastList: number = list): number {
    return this.#sum(list, lastList, 0);
  }

  /** bytesOf() and bytesOfType() return logical sizes, including the records' `extraBytes`. */
  bytesOf(list: number, lastList: number = list): number {
    return this.#sum(list, lastList, LISTS_PER_PREFIX);
  }

  bytesOfType(type: number): number {
    return this.#bytesByType[type]!;
  }

  bytesOfUser(userHash: number, type: number): number {
    return this.#bytesByUser.get((userHash << 8) | type) ?? 0;
  }

  /** Returns an ID for a new prefix of lists. */
  createPrefixId(): number {
    this.sequence += LISTS_PER_PREFIX - (this.sequence % LISTS_PER_PREFIX);
    return this.sequence;
  }

  /** Writes a record, at `sequence + 1`. Its value starts with a header (record-format.ts), whose position must be free. */
  put(key: Uint8Array, value: Uint8Array): void {
    const table = (this.table ??= createTable(this.#options));
    const ref = table.put(key, value, ++this.sequence);
    const previous = table.previous(ref);
    this.#onWritten(ref, previous !== 0 && table.version(previous) > 0 ? previous : 0);
  }

  /** Like put(), for the key of an existing record. */
  replace(ref: RecordRef, value: Uint8Array): void {
    this.#onWritten(this.table!.replace(ref, value, ++this.sequence), ref);
  }

  delete(ref: RecordRef): void {
    const header = this.header(ref);
    if (this.observer?.type === header.type) this.observer.onChange(this.key(ref));
    this.#account(ref, header, -1);
    if (header.list !== NO_LIST) this.#index.remove(header);
    this.table!.delete(ref, ++this.sequence, "request");
  }

  /** Called after an entry that has advanced the sequence. */
  recordWriteTime(timeMs: number): void {
    this.firstWriteAtMs ||= timeMs;
    this.lastWriteAtMs = timeMs;
  }

  /**
   * Inserts a record of a snapshot, which the caller has validated by itself. Returns 0 if it conflicts with the state. The
   * first one begins a bulk load of the table, which is sized for `expectedRecords`.
   */
  restore({ kv, header }: SnapshotRecord, expectedRecords = 0): RecordRef {
    const { key, value, modRevision: revision, createRevision, version } = kv;
    const { list, tiebreak } = header;
    if (this.table === undefined) {
      this.table = createTable(this.#options);
      this.table.reserve(expectedRecords);
      this.table.beginBulkLoad();
    }
    if (revision > this.sequence) return 0;
    // Later writes take their tiebreaks and list IDs from the sequence, and must not collide with this record's.
    if (list !== LEASED_RECORDS && Math.max(prefixIdOf(list), tiebreak) > this.sequence) return 0;
    const ref = this.table.restore({ key, value, revision, createRevision, version, lease: undefined });
    if (ref === 0) return 0;
    this.#account(ref, header, 1);
    return list === NO_LIST || this.#index.insert(header, ref) ? ref : 0;
  }

  /** Restores the parsed result of scalarsText(). Returns false if it is invalid. */
  restoreScalars(parsed: unknown): boolean {
    const { sequence, quotaBytes, windowOffsetMs, hasStaleWorkers, firstWriteAtMs, lastWriteAtMs } = parsedFields(parsed);
    if (!isCount(sequence) || sequence > SEQUENCE_MAX || this.table !== undefined) return false;
    if (!isQuota(quotaBytes) || !isCount(windowOffsetMs) || typeof hasStaleWorkers !== "boolean") return false;
    if (!isTimestamp(firstWriteAtMs) || !isTimestamp(lastWriteAtMs)) return false;
    Object.assign(this, { sequence, quotaBytes, windowOffsetMs, hasStaleWorkers, firstWriteAtMs, lastWriteAtMs });
    this.hasStaleClocks = parsedFields(parsed)["hasStaleClocks"] === true || undefined;
    return true;
  }

  /** Like restoreScalars(), for a store that uses only its sequence. */
  restoreSequence(sequence: unknown): boolean {
    if (!isCount(sequence) || sequence > SEQUENCE_MAX || this.table !== undefined) return false;
    this.sequence = sequence;
    return true;
  }

  /** Returns the current state, which stays readable for as long as a pin() of the same moment is held. */
  view(): UnversionedView {
    return { table: this.table, ...scalarsOf(this) };
  }

  /** Keeps the current records, and all that are written later, in memory until the pin is released. */
  pin(): Pin {
    return this.#pins.acquire(this.sequence);
  }

  /** Frees superseded records that are not pinned. Returns true when nothing more can be freed for now. */
  maintain(maxRecords: number): boolean {
    const { table } = this;
    if (table === undefined || table.firstEvent === table.endEvent) return true;
    table.publish(this.sequence);
    return table.compact(Math.min(this.sequence, this.#pins.lowestRevision), maxRecords);
  }

  #sum(list: number, lastList: number, offset: number): number {
    const id = prefixIdOf(list);
    const totals = this.#totals.get(id) ?? NO_TOTALS;
    let sum = 0;
    for (let at = list - id; at <= lastList - id; at++) sum += totals[offset + at]!;
    return sum;
  }

  #onWritten(ref: RecordRef, previous: RecordRef): void {
    this.writtenBytes += this.table!.valueBytes(ref);
    const header = this.header(ref);
    if (this.observer?.type === header.type) this.observer.onChange(this.key(ref));
    const before = previous === 0 ? undefined : this.header(previous);
    // Count the new record before removing the old one, so that the totals of a prefix with one record are not
    // dropped in between.
    this.#account(ref, header, 1);
    if (before !== undefined) this.#account(previous, before, -1);
    const isListed = before !== undefined && before.list !== NO_LIST;
    if (isListed && before.list === header.list && before.rank === header.rank && before.tiebreak === header.tiebreak)
      return this.#index.update(header, ref);
    if (isListed) this.#index.remove(before);
    const isLinked = header.list === NO_LIST || this.#index.insert(header, ref);
    assert(isLinked, "no two records have the same position");
  }

  #account(ref: RecordRef, { type, userHash = 0, list, extraBytes }: RecordHeader, sign: 1 | -1): void {
    const keyBytes = this.table!.keyBytes(ref);
    const valueBytes = this.table!.valueBytes(ref);
    const bytes = recordBytes(keyBytes, valueBytes);
    this.bytes += sign * bytes;
    if (sign < 0) this.supersededBytes += bytes;
    this.#bytesByType[type]! += sign * (bytes + extraBytes);
    if (userHash !== 0) {
      const userBytes = this.bytesOfUser(userHash, type) + sign * bytes;
      if (userBytes === 0) this.#bytesByUser.delete((userHash << 8) | type);
      else this.#bytesByUser.set((userHash << 8) | type, userBytes);
    }
    if (this.#usage.isActive) this.#usage.record(this.key(ref), sign, sign * (keyBytes + valueBytes));
    if (list === NO_LIST) return;
    const id = prefixIdOf(list);
    let totals = this.#totals.get(id);
    if (totals === undefined) {
      totals = this.#spareTotals ?? new Float64Array(ALL_LISTS + 1);
      this.#totals.set(id, totals);
    }
    if (totals === this.#spareTotals) this.#spareTotals = undefined;
    totals[list - id]! += sign;
    totals[LISTS_PER_PREFIX + list - id]! += sign * (bytes + extraBytes);
    totals[ALL_LISTS]! += sign;
    if (totals[ALL_LISTS]! > 0) return;
    this.#totals.delete(id);
    this.#spareTotals = totals;
  }
}

/** Yields a pinned view's records in key order. It yields 0 for each newer key, so that every step takes a short time. */
export function* recordsOf({ table, sequence }: RecordsView): Generator<RecordRef, undefined> {
  if (table === undefined) return;
  const cursor = table.cursor({ start: new Uint8Array(0), end: undefined }, "ascending", sequence);
  for (let newest = cursor.next(); newest !== 0; newest = cursor.next()) yield liveAsOf(table, newest, sequence);
}

function prefixIdOf(list: number): number {
  return Math.floor(list / LISTS_PER_PREFIX) * LISTS_PER_PREFIX;
}

export function isQuota(bytes: unknown): bytes is number {
  return isCount(bytes) && bytes > 0 && bytes <= DATA_BYTES_MAX;
}

/** Returns the snapshot record of the scalars, as JSON, or undefined if they have their initial values. */
export function scalarsText(state: UnversionedScalars): string | undefined {
  return state.sequence === 0 && state.quotaBytes === QUOTA_BYTES_ASSUMED ? undefined : JSON.stringify(scalarsOf(state));
}

export function scalarsOf(state: UnversionedScalars): UnversionedScalars {
  const { sequence, quotaBytes, windowOffsetMs, hasStaleWorkers, hasStaleClocks, firstWriteAtMs, lastWriteAtMs } = state;
  return { sequence, quotaBytes, windowOffsetMs, hasStaleWorkers, hasStaleClocks, firstWriteAtMs, lastWriteAtMs };
}

function isTimestamp(timeMs: unknown): boolean {
  return isCount(timeMs) && timeMs <= 2 * WALL_MS_MAX;
}
