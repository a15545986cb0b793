/**
 * Restores a state from the portable snapshot stream (snapshots/format.ts), in slices of any size.
 * The input is untrusted: each record's contents and order are validated before use, and the final
 * checksum is authoritative. A state built from a corrupt stream is never exposed, and the caller
 * must discard the table.
 */
import { isCount } from "../../count.ts";
import { ByteWriter, compareBytes, EMPTY_BYTES, EMPTY_VIEW } from "../../bytes.ts";
import { crc32, type Crc32 } from "../../checksum.ts";
import {
  COMMAND_BYTES_MAX,
  KEY_BYTES_MAX,
  LEASES_MAX,
  RECORD_PREFIX_BYTES_MAX,
  SESSION_WINDOW_MAX,
  SESSIONS_MAX,
} from "../../limits.ts";
import { leaseFromWords } from "../table/lease-id.ts";
import { LEASE_COUNTS_OUTAGES } from "../state/lease-table.ts";
import { KvMachine } from "../machine/machine.ts";
import { decodeKv, KV_HEADER_BYTES, packedKvBytes, type UnpackedKv } from "../table/packed-kv.ts";
import { MvccStore } from "../state/mvcc-store.ts";
import { restoreCachedResult, restoreSession } from "./session-records.ts";
import * as format from "./format.ts";
import { CAUSES } from "../table/event-queue.ts";
import type { DeletionCause, RecordRef, Table } from "../table/table.ts";
import { HEADER_BYTES, SnapshotRecord } from "../unversioned/record-format.ts";
import { readLeasePrincipal, restoreAuthRecord } from "./auth-records.ts";
import type { RecordValidator } from "../state/feature-machine.ts";
import { createRecordValidators, EVICTABLE_RECORD_VALIDATORS } from "../../../features/state.ts";
import { areValidHistoryLimits } from "../table/history-tracker.ts";

/**
 * Why a stream was rejected. "version" means that a newer release wrote it. Every other reason
 * means that it is corrupt or truncated.
 */
export type SnapshotFaultReason =
  | "magic"
  | "version"
  | "malformed"
  | "order"
  | "lease"
  | "session"
  | "account"
  | "count"
  | "checksum"
  | "trailing"
  | "truncated";

/** The reason that a stream was rejected, and the approximate offset of the fault. */
export class SnapshotFault {
  readonly reason: SnapshotFaultReason;
  readonly offset: number;

  constructor(reason: SnapshotFaultReason, offset: number) {
    this.reason = reason;
    this.offset = offset;
  }
}

const RECORD_BYTES_MAX: number = COMMAND_BYTES_MAX + KV_HEADER_BYTES + 1;

/** Keys that one call of buildIndexes() visits, which takes about a millisecond. */
export const INDEX_SLICE_KEYS = 8_192;

export interface SnapshotRestorerOptions {
  /** An empty table, which will belong to the restored state machine. */
  readonly table: Table;
  /**
   * Whether the stream comes from a record store, which has already verified its integrity. The base records are then in any
   * order, and there is no end record.
   */
  readonly isStored?: boolean;
  readonly crc32?: Crc32;
  /** About how many records each of these tables will get, for sizing its index. */
  readonly expectedRecords?: { readonly unversioned: number; readonly evictable: number } | undefined;
}

/** Is called for each record that has been added to a table, with its tag in the stream (format.ts). */
export interface RecordListener {
  /** A key's put or deletion. */
  onVersion(tag: number, table: Table, ref: RecordRef): void;
  /** An unversioned or evictable record as it is in the stream, including its tag. The bytes are valid only during the call. */
  onUnversioned?(bytes: Uint8Array, sequence: number): void;
}

/** Call write() for each slice, optionally buildIndexes() until it is done, and then finish(). */
export class SnapshotRestorer {
  /** The stream may still turn out to be invalid after the listener has seen its records. */
  listener: RecordListener | undefined;
  readonly #crc32: Crc32;
  readonly #table: Table;
  readonly #isFromRecordStore: boolean;
  readonly #expectedRecords: SnapshotRestorerOptions["expectedRecords"];
  readonly #validators = createRecordValidators();
  #data: MvccStore | undefined = undefined;
  #fault: SnapshotFault | undefined = undefined;
  /** The bytes received so far of an incomplete record. */
  readonly #pending: ByteWriter = new ByteWriter();
  /** That record's length, or 0 if it is not known yet. */
  #incompleteBytes = 0;
  #offset = 0;
  #crc = 0;
  #ended = false;
  /** The principal of the lease records that follow. */
  #leasePrincipal: string | undefined = undefined;
  #hasAuthChanges = false;
  #revision = 0;
  #compactRevision = 0;
  #clockMs = 0;
  #leasesRemaining = 0;
  #sessionsRemaining = 0;
  #baseCount = 0;
  #events = 0;
  readonly #lastKey = new ByteWriter(256, true);
  #lastRevision = 0;
  #bytes: Uint8Array = EMPTY_BYTES;
  #view: DataView = EMPTY_VIEW;

  constructor(options: SnapshotRestorerOptions) {
    this.#table = options.table;
    this.#isFromRecordStore = options.isStored ?? false;
    this.#expectedRecords = options.expectedRecords;
    this.#crc32 = options.crc32 ?? crc32;
  }

  /**
   * Consumes the next slice, in time proportional to its length. Returns a fault if there is one,
   * after which all further input is ignored.
   */
  write(slice: Uint8Array): SnapshotFault | undefined {
    const pending = this.#pending;
    // Views of a subclass, such as Buffer, are slow to create.
    let rest = new Uint8Array(slice.buffer, slice.byteOffset, slice.length);
    // Only a record that spans slices is copied. Its length is known once its header is complete.
    while (this.#fault === undefined && pending.length > 0 && rest.length > 0) {
      const missing = Math.max(1, this.#incompleteBytes - pending.length);
      pending.raw(rest.subarray(0, missing));
      rest = rest.subarray(missing);
      if (pending.length >= this.#incompleteBytes && this.#consume(pending.written()) > 0) pending.length = 0;
    }
    if (this.#fault !== undefined || rest.length === 0) return this.#fault;
    const consumed = this.#consume(rest);
    if (this.#fault === undefined) pending.raw(rest.subarray(consumed));
    return this.#fault;
  }

  /** Like write(), for one whole record of a record store, from `at` to `end`. `view` covers the same bytes as `page`. */
  writeRecord(page: Uint8Array, view: DataView, at: number, end: number): SnapshotFault | undefined {
    if (this.#fault !== undefined) return this.#fault;
    this.#bytes = page;
    this.#view = view;
    const isWhole = this.isBetweenRecords && at < end && this.#recordBytes(at) === end - at;
    const reason = isWhole ? this.#readRecord(at) : "malformed";
    if (reason !== undefined) this.#fail(reason);
    this.#offset += end - at;
    return this.#fault;
  }

  /**
   * Does a short step of the work that follows the last record, and returns true when it is done. Otherwise the first use
   * of a table's key order does all of it, which takes a third of a second per million scattered keys.
   */
  buildIndexes(): boolean {
    if (this.#fault !== undefined) return true;
    const tables = [this.#table, this.#data?.unversioned.table, this.#data?.evictable.table];
    return tables.every((table) => table?.endBulkLoad(INDEX_SLICE_KEYS) !== false);
  }

  /**
   * Returns the state machine as of the entry given in the snapshot's metadata, or else the fault.
   * Can be called only once.
   */
  finish(applied: { readonly index: number; readonly term: number }): KvMachine | SnapshotFault {
    const data = this.#data;
    if (this.#isFromRecordStore)
      this.#ended = this.#pending.length === 0 && !this.#lacksPreamble() && this.#lastRevision === this.#revision;
    if (this.#fault === undefined && (!this.#ended || data === undefined)) this.#fail("truncated");
    if (this.#fault === undefined && !data!.leases.finishRestore()) this.#fail("lease");
    if (this.#fault === undefined && !data!.sessions.isComplete) this.#fail("session");
    if (this.#fault === undefined && !data!.times.isConsistent(this.#revision, this.#clockMs)) this.#fail("malformed");
    if (this.#fault !== undefined) return this.#fault;
    this.#syncUsageCounters();
    return new KvMachine({
      table: this.#table,
      state: { data: data!, revision: this.#revision },
      applied: { ...applied, clockMs: this.#clockMs },
    });
  }

  /** Consumes the complete records at the start of `bytes` and returns their total size. */
  #consume(bytes: Uint8Array): number {
    this.#bytes = bytes;
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    let at = 0;
    let digested = 0;
    while (this.#fault === undefined && at < bytes.length) {
      const length = this.#recordBytes(at);
      if (length === 0 || at + length > bytes.length) {
        if (length > RECORD_BYTES_MAX) this.#fail("malformed");
        this.#incompleteBytes = length;
        break;
      }
      if (this.#data !== undefined && bytes[at] === format.TAG_END) {
        this.#crc = this.#crc32(bytes.subarray(digested, at), this.#crc);
        digested = at + length;
      }
      const reason = this.#data === undefined ? this.#readHeader(at) : this.#readRecord(at);
      if (reason !== undefined) this.#fail(reason);
      at += length;
      this.#offset += length;
    }
    if (digested < at && !this.#isFromRecordStore) this.#crc = this.#crc32(bytes.subarray(digested, at), this.#crc);
    this.#bytes = EMPTY_BYTES;
    return at;
  }

  /** Returns the length of the record at `at`, or 0 if too little of it has arrived to know. */
  #recordBytes(at: number): number {
    const remaining = this.#bytes.length - at;
    if (this.#data === undefined) return format.SNAPSHOT_HEADER_BYTES;
    switch (this.#bytes[at]) {
      case format.TAG_LEASE:
        return format.LEASE_RECORD_BYTES;
      case format.TAG_BASE:
      case format.TAG_PUT:
      case format.TAG_UNVERSIONED:
      case format.TAG_EVICTABLE: {
        const kvBytes = packedKvBytes(this.#bytes, at + 1);
        return kvBytes === 0 ? 0 : kvBytes + 1;
      }
      case format.TAG_DELETE:
        return remaining < format.DELETE_HEADER_BYTES ? 0 : format.DELETE_HEADER_BYTES + this.#view.getUint32(at + 12, true);
      case format.TAG_SESSION: {
        if (remaining < format.SESSION_HEADER_BYTES) return 0;
        const resultCount = this.#view.getUint32(at + 40, true);
        return resultCount > SESSION_WINDOW_MAX
          ? RECORD_BYTES_MAX + 1
          : format.SESSION_HEADER_BYTES + resultCount * format.SESSION_SLOT_BYTES;
      }
      case format.TAG_RESULT:
        return remaining < format.CACHED_RESULT_HEADER_BYTES
          ? 0
          : format.CACHED_RESULT_HEADER_BYTES + this.#view.getUint32(at + 20, true);
      case format.TAG_AUTH:
        return remaining < format.AUTH_HEADER_BYTES ? 0 : format.AUTH_HEADER_BYTES + this.#view.getUint32(at + 4, true);
      case format.TAG_END:
        return format.END_BYTES;
      default:
        this.#fail("malformed");
        return 0;
    }
  }

  #readHeader(at: number): SnapshotFaultReason | undefined {
    const view = this.#view;
    if (view.getUint32(at, true) !== format.SNAPSHOT_MAGIC) return "magic";
    if (view.getUint32(at + 4, true) !== format.SNAPSHOT_VERSION) return "version";
    const revision = view.getFloat64(at + 8, true);
    const compactRevision = view.getFloat64(at + 16, true);
    const clockMs = view.getFloat64(at + 24, true);
    const maxRevisions = view.getFloat64(at + 32, true);
    const maxBytes = view.getFloat64(at + 40, true);
    const leases = view.getFloat64(at + 48, true);
    const sessions = view.getFloat64(at + 56, true);
    if (!Number.isSafeInteger(revision) || revision < 1) return "malformed";
    if (!isCount(compactRevision) || compactRevision > revision) return "malformed";
    if (!isValidTime(clockMs) || !areValidHistoryLimits({ maxRevisions, maxBytes })) return "malformed";
    if (!isCount(leases) || leases > LEASES_MAX) return "malformed";
    if (!isCount(sessions) || sessions > SESSIONS_MAX) return "malformed";
    this.#revision = revision;
    this.#compactRevision = compactRevision;
    this.#clockMs = clockMs;
    this.#leasesRemaining = leases;
    this.#sessionsRemaining = sessions;
    // An empty store is at revision 1, so the first change is revision 2.
    this.#lastRevision = Math.max(1, compactRevision);
    this.#data = new MvccStore(this.#table, { maxRevisions, maxBytes }, compactRevision);
    this.#data.leases.beginRestore();
    return undefined;
  }

  #readRecord(at: number): SnapshotFaultReason | undefined {
    if (this.#ended) return "trailing";
    if (this.#hasAuthChanges && this.#bytes[at] !== format.TAG_AUTH) this.#syncUsageCounters();
    switch (this.#bytes[at]) {
      case format.TAG_LEASE:
        return this.#readLease(at);
      case format.TAG_SESSION:
        if (this.#sessionsRemaining-- === 0 || this.#leasesRemaining > 0 || this.#hasKeys()) return "order";
        return restoreSession(this.#data!.sessions, this.#view, at) ? undefined : "session";
      case format.TAG_RESULT:
        if (this.#sessionsRemaining > 0 || this.#hasKeys()) return "order";
        return restoreCachedResult(this.#data!.sessions, this.#bytes, this.#view, at) ? undefined : "session";
      case format.TAG_AUTH: {
        if (this.#hasKeys() || this.#data!.unversioned.table !== undefined) return "order";
        const json = this.#bytes.subarray(at + format.AUTH_HEADER_BYTES, at + this.#recordBytes(at));
        if (this.#leasesRemaining > 0) {
          const principal = readLeasePrincipal(json);
          if (principal === false) return "lease";
          this.#leasePrincipal = principal;
          return undefined;
        }
        this.#hasAuthChanges = true;
        return restoreAuthRecord(this.#data!, json) ? undefined : "account";
      }
      case format.TAG_BASE:
        return this.addBase(decodeKv(this.#bytes, at + 1, this.#view));
      case format.TAG_PUT:
        return this.addPut(decodeKv(this.#bytes, at + 1, this.#view));
      case format.TAG_DELETE:
        return this.#readDelete(at);
      case format.TAG_UNVERSIONED:
      case format.TAG_EVICTABLE:
        return this.#readUnversioned(at);
      default:
        return this.#readEnd(at);
    }
  }

  /** Returns whether some of the leases and sessions that the header announces have not been read. */
  #lacksPreamble(): boolean {
    return this.#leasesRemaining > 0 || this.#sessionsRemaining > 0;
  }

  #hasKeys(): boolean {
    return this.#baseCount > 0 || this.#events > 0;
  }

  /** Auth records precede all keys, so the usage counters start empty and count each key as it arrives. */
  #syncUsageCounters(): void {
    if (!this.#hasAuthChanges) return;
    this.#hasAuthChanges = false;
    const { usageCounters } = this.#data!;
    usageCounters.sync();
    while (usageCounters.isCounting) usageCounters.count(Number.POSITIVE_INFINITY);
  }

  #prepareForKey(): void {
    this.#syncUsageCounters();
    if (!this.#hasKeys()) this.#table.beginBulkLoad();
  }

  #readLease(at: number): SnapshotFaultReason | undefined {
    const view = this.#view;
    const { leases } = this.#data!;
    const kind = view.getUint8(at + 1);
    const id = leaseFromWords(view.getUint32(at + 2, true), view.getUint32(at + 6, true));
    const ttlMs = view.getFloat64(at + 10, true);
    const dueMs = view.getFloat64(at + 18, true);
    if (this.#leasesRemaining-- === 0 || this.#hasKeys()) return "order";
    if (id === undefined || leases.has(id) || !isValidTime(ttlMs) || !isValidTime(dueMs)) return "lease";
    if (kind > LEASE_COUNTS_OUTAGES) return "lease";
    leases.add({ id, ttlMs, dueMs, kind, principal: this.#leasePrincipal });
    return undefined;
  }

  /** Whether the header has been read and no record is incomplete. The add methods require this. */
  get isBetweenRecords(): boolean {
    return this.#data !== undefined && this.#pending.length === 0;
  }

  /** The add methods take a decoded record, and return why it is invalid, if it is. */
  addBase(kv: UnpackedKv): SnapshotFaultReason | undefined {
    this.#prepareForKey();
    if (!isValidKv(kv)) return "malformed";
    if (this.#lacksPreamble() || this.#events > 0 || kv.modRevision > this.#compactRevision) return "order";
    if (!this.#isFromRecordStore && compareBytes(kv.key, this.#lastKey.written()) <= 0) return "order";
    if (kv.version > kv.modRevision - kv.createRevision + 1) return "malformed";
    const data = this.#data!;
    const { table } = data;
    const { key, value, createRevision, version, lease } = kv;
    const ref = table.restore({ key, value, revision: kv.modRevision, createRevision, version, lease });
    if (ref === 0) return "order";
    data.onRestored(key, value);
    if (lease !== undefined) data.leases.attach(lease, ref);
    this.#lastKey.length = 0;
    if (!this.#isFromRecordStore) this.#lastKey.raw(key);
    this.#baseCount++;
    this.listener?.onVersion(format.TAG_BASE, table, ref);
    return undefined;
  }

  addPut(kv: UnpackedKv): SnapshotFaultReason | undefined {
    this.#prepareForKey();
    if (!isValidKv(kv)) return "malformed";
    const data = this.#data!;
    const { table } = data;
    if (!this.#acceptRevision(kv.modRevision)) return "order";
    // Checking the result saves a lookup. An invalid state is discarded anyway.
    data.put(kv.key, kv.value, kv.modRevision, kv.lease);
    const ref = table.event(table.endEvent - 1);
    const previous = table.previous(ref);
    if (previous !== 0 && table.revision(previous) >= kv.modRevision) return "order";
    if (kv.version !== table.version(ref) || kv.createRevision !== table.createRevision(ref)) return "malformed";
    this.#events++;
    this.listener?.onVersion(format.TAG_PUT, table, ref);
    return undefined;
  }

  /** The value must end at `kv.next` in `view`. */
  addUnversioned(kv: UnpackedKv, view: DataView): SnapshotFaultReason | undefined {
    return this.#addRecord(format.TAG_UNVERSIONED, kv, view);
  }

  #readUnversioned(at: number): SnapshotFaultReason | undefined {
    const kv = decodeKv(this.#bytes, at + 1, this.#view);
    const reason = this.#addRecord(this.#bytes[at]!, kv, this.#view);
    if (reason === undefined) this.listener?.onUnversioned?.(this.#bytes.subarray(at, kv.next), kv.modRevision);
    return reason;
  }

  #addRecord(tag: number, kv: UnpackedKv, view: DataView): SnapshotFaultReason | undefined {
    this.#syncUsageCounters();
    const { value, createRevision, modRevision, version } = kv;
    if (!isCount(createRevision) || !isCount(modRevision) || !isCount(version)) return "malformed";
    if (createRevision > modRevision || version < 1 || value.length < HEADER_BYTES) return "malformed";
    const isEvictable = tag === format.TAG_EVICTABLE;
    const record = new SnapshotRecord(kv, view);
    const validator = findValidator(record, isEvictable ? EVICTABLE_RECORD_VALIDATORS : this.#validators);
    if (validator === undefined) return "malformed";
    const store = isEvictable ? this.#data!.evictable : this.#data!.unversioned;
    const expectedRecords = isEvictable ? this.#expectedRecords?.evictable : this.#expectedRecords?.unversioned;
    const ref = validator.accepts?.(record) === false ? 0 : store.restore(record, expectedRecords);
    return ref === 0 ? "order" : undefined;
  }

  #readDelete(at: number): SnapshotFaultReason | undefined {
    const view = this.#view;
    const cause = CAUSES[this.#bytes[at + 1]!];
    const revision = view.getFloat64(at + 4, true);
    const keyAt = at + format.DELETE_HEADER_BYTES;
    const key = this.#bytes.subarray(keyAt, keyAt + view.getUint32(at + 12, true));
    return this.addDeletion(key, revision, cause);
  }

  addDeletion(key: Uint8Array, revision: number, cause: DeletionCause | undefined): SnapshotFaultReason | undefined {
    const data = this.#data!;
    const { table } = data;
    if (cause === undefined || key.length === 0 || key.length > KEY_BYTES_MAX) return "malformed";
    const newest = table.find(key);
    if (!this.#acceptRevision(revision) || (newest !== 0 && table.revision(newest) >= revision)) return "order";
    if (newest === 0 || table.version(newest) === 0) return "malformed";
    data.delete(newest, revision, cause);
    this.#events++;
    this.listener?.onVersion(format.TAG_DELETE, table, table.event(table.endEvent - 1));
    return undefined;
  }

  /** Returns whether the next event may have this revision. Revisions have no gaps. */
  #acceptRevision(revision: number): boolean {
    if (this.#lacksPreamble() || revision > this.#revision || revision <= this.#compactRevision) return false;
    // The oldest readable revision has no events if etcd compacted them before an import.
    const skipsOldest = this.#events === 0 && this.#compactRevision > 0 && revision === this.#compactRevision + 2;
    if (!skipsOldest && revision !== this.#lastRevision && revision !== this.#lastRevision + 1) return false;
    this.#lastRevision = revision;
    return true;
  }

  #readEnd(at: number): SnapshotFaultReason | undefined {
    const view = this.#view;
    if (view.getUint32(at + 20, true) !== this.#crc) return "checksum";
    if (view.getUint32(at, true) !== format.TAG_END) return "malformed";
    if (view.getFloat64(at + 4, true) !== this.#baseCount || view.getFloat64(at + 12, true) !== this.#events) return "count";
    if (this.#lacksPreamble() || this.#lastRevision !== this.#revision) return "count";
    this.#ended = true;
    return undefined;
  }

  #fail(reason: SnapshotFaultReason): void {
    this.#fault ??= new SnapshotFault(reason, this.#offset);
    this.#pending.length = 0;
  }
}

/** Returns the validator of the record's feature, or undefined if the record is invalid. */
function findValidator(record: SnapshotRecord, validators: readonly RecordValidator[]): RecordValidator | undefined {
  const { prefixBytes, header } = record;
  if (prefixBytes === 0 || prefixBytes > RECORD_PREFIX_BYTES_MAX) return undefined;
  if (!isCount(header.list) || Number.isNaN(header.rank) || !Number.isSafeInteger(header.tiebreak)) return undefined;
  return validators.find((each) => each.isValid(record) && (isCount(header.tiebreak) || each.hasSignedTiebreak?.(header)));
}

function isValidTime(ms: number): boolean {
  return ms >= 0 && ms <= Number.MAX_SAFE_INTEGER;
}

function isValidKv(kv: UnpackedKv): boolean {
  if (kv.key.length === 0 || kv.key.length > KEY_BYTES_MAX || kv.value.length > COMMAND_BYTES_MAX) return false;
  if (!Number.isSafeInteger(kv.modRevision) || !Number.isSafeInteger(kv.createRevision) || !Number.isSafeInteger(kv.version))
    return false;
  return kv.createRevision >= 2 && kv.createRevision <= kv.modRevision && kv.version >= 1;
}
