/**
 * The MVCC data: records, leases and the history tracker, which change together. Applying a command
 * and replaying a snapshot's events both go through this file, so both produce the same state. It
 * knows nothing about commands, results or entries.
 */
import { EVENT_BYTES, RECORD_OVERHEAD_BYTES } from "../table/logical-bytes.ts";
import { HistoryTracker } from "../table/history-tracker.ts";
import { type HistoryLimits, DATA_BYTES_MAX, KEYS_MAX } from "../../limits.ts";
import { LeaseTable } from "./lease-table.ts";
import { RevisionTimes } from "./revision-times.ts";
import { SessionTable } from "./session-table.ts";
import type { DeletionCause, RecordRef, Table } from "../table/table.ts";
import { AuthStore } from "../auth/auth-store.ts";
import { RevisionAuthors } from "../auth/revision-authors.ts";
import { leaseFromWords, leaseHigh, leaseLow, implicitLeaseId } from "../table/lease-id.ts";
import { LeaseWriterCache } from "../auth/lease-writer-cache.ts";
import type { LimitExcess } from "../rejections.ts";
import { findLimitExcess, limitAppliesTo, UsageCounters, type StorageUsage } from "./usage-counters.ts";
import { SuffixIndex } from "./suffix-index.ts";
import { MACHINE_MANIFEST_SUFFIX, RC4_RUN_LOG_SUFFIX, RUN_LOG_SUFFIX } from "../../feature-keys.ts";
import { SpaceBudget } from "../unversioned/space-budget.ts";
import { UnversionedStore } from "../unversioned/unversioned-store.ts";

/** Measured memory per key and per lease beyond their logical size, including the copies made for a checkpoint. Replicated. */
export const KEY_INDEX_BYTES = 80;
export const LEASE_INDEX_BYTES = 320;

/** The replicated data, without the state machine's position in the log. */
export class MvccStore {
  readonly table: Table;
  readonly leases: LeaseTable = new LeaseTable();
  readonly sessions: SessionTable = new SessionTable();
  readonly authStore: AuthStore = new AuthStore();
  readonly authors: RevisionAuthors = new RevisionAuthors();
  readonly times: RevisionTimes = new RevisionTimes();
  readonly leaseWriters: LeaseWriterCache = new LeaseWriterCache(this.authStore);
  readonly history: HistoryTracker;
  readonly usageCounters: UsageCounters;
  readonly runLogs: SuffixIndex;
  readonly machineManifests: SuffixIndex;
  readonly unversioned: UnversionedStore;
  /**
   * The records that may be lost: those of caches. They count toward no quota and are in no backup, so nothing else in the state
   * may depend on them. Of this store's scalars, only the sequence is used.
   */
  readonly evictable: UnversionedStore;
  readonly budget: SpaceBudget;
  /** Logical size of the live keys (docs/formats.md). */
  liveBytes = 0;
  /** The number of leased keys that this object has deleted. Not replicated state. */
  leasedKeysDeleted = 0;

  constructor(table: Table, limits: HistoryLimits, compactRevision: number) {
    this.table = table;
    this.usageCounters = new UsageCounters(this.authStore, () => [table, this.unversioned.table]);
    const { hashSeed, isTemporary } = table;
    this.unversioned = new UnversionedStore({ hashSeed, isTemporary }, this.usageCounters);
    this.evictable = new UnversionedStore({ hashSeed, isTemporary });
    this.budget = new SpaceBudget(this.unversioned, this);
    this.runLogs = new SuffixIndex(table, [RUN_LOG_SUFFIX, RC4_RUN_LOG_SUFFIX]);
    this.machineManifests = new SuffixIndex(table, [MACHINE_MANIFEST_SUFFIX]);
    this.history = new HistoryTracker(limits, compactRevision);
  }

  /** See KvMachine.usedBytes. */
  get usedBytes(): number {
    return this.liveBytes + this.history.historyBytes + this.unversioned.bytes;
  }

  /** Only leases with keys count. Granting a lease needs no permission, so any user could otherwise exhaust the quota. */
  get indexBytes(): number {
    return this.table.keys * KEY_INDEX_BYTES + this.leases.countWithKeys * LEASE_INDEX_BYTES;
  }

  /** Returns the key's newest record if the key is live, otherwise 0. */
  live(key: Uint8Array): RecordRef {
    const ref = this.table.find(key);
    return ref !== 0 && this.table.version(ref) > 0 ? ref : 0;
  }

  /** Returns the cluster's wall clock at this lease clock reading. */
  wallMsAt(clockMs: number): number {
    return Math.floor(clockMs) + (this.times.offsetMs ?? 0);
  }

  /**
   * Returns the window clock: the lease clock plus the time for which the cluster was scaled to zero or existed only as a backup.
   */
  windowMsAt(clockMs: number): number {
    return Math.floor(clockMs) + this.unversioned.windowOffsetMs;
  }

  /** Applies a time mark. The first after a restore advances the window clock as far as the wall clock. */
  markTime(wallMs: number, clockMs: number, revision: number): void {
    const { unversioned, times } = this;
    if (unversioned.hasStaleClocks && times.offsetMs !== undefined)
      unversioned.windowOffsetMs += Math.max(0, wallMs - this.wallMsAt(clockMs));
    unversioned.hasStaleClocks = undefined;
    times.mark(wallMs, clockMs, revision);
  }

  /**
   * Returns the reason for rejecting a put, or undefined. The limits are part of the replicated
   * state, so every member rejects the same puts.
   */
  checkPutCapacity(key: Uint8Array, valueBytes: number): "maxKeys" | "maxDataBytes" | undefined {
    const bytes = RECORD_OVERHEAD_BYTES + key.length + valueBytes;
    if (this.table.keys < KEYS_MAX && this.liveBytes + bytes <= DATA_BYTES_MAX) return undefined;
    const previous = this.live(key);
    return previous === 0 ? this.checkCapacity(1, bytes) : this.checkCapacity(0, valueBytes - this.table.valueBytes(previous));
  }

  /** Returns the limit that this many more keys and logical bytes would exceed, or undefined. */
  checkCapacity(keys: number, bytes: number): "maxKeys" | "maxDataBytes" | undefined {
    if (this.table.keys + keys > KEYS_MAX && keys > 0) return "maxKeys";
    return this.liveBytes + bytes > DATA_BYTES_MAX && bytes > 0 ? "maxDataBytes" : undefined;
  }

  /** Returns how much a put would add to the key count and to the total size of keys and values. */
  growthOf(key: Uint8Array, valueBytes: number): StorageUsage {
    const previous = this.live(key);
    return previous === 0
      ? { keys: 1, bytes: key.length + valueBytes }
      : { keys: 0, bytes: valueBytes - this.table.valueBytes(previous) };
  }

  /** Returns the limit that growth under this key would exceed, if any. `user` is set only for a user of the auth store. */
  checkUsageGrowth(key: Uint8Array, growth: StorageUsage, user: string | undefined): LimitExcess | undefined {
    const counters = this.usageCounters.forKey(key).filter((counter) => limitAppliesTo(counter, user));
    // Sort by slot. The index's order differs between members, but all must cache the same rejection.
    const [first] = counters
      .filter((counter) => findLimitExcess(counter, growth))
      .toSorted((a, b) => a.limit.slot - b.limit.slot);
    return first && findLimitExcess(first, growth);
  }

  /**
   * Returns the ID of the lease that a command creates with this ordinal. Once the auth store has a
   * secret, the ID is encrypted so that users cannot predict it.
   */
  leaseIdOf(index: number, command: number, ordinal: number): string {
    const plainId = implicitLeaseId(index, command, ordinal);
    const encrypted = this.authStore.leaseCipher?.encrypt(leaseHigh(plainId), leaseLow(plainId));
    // etcd's clients expect a positive ID.
    return (encrypted && leaseFromWords(encrypted.high & 0x7fff_ffff, encrypted.low)) ?? plainId;
  }

  /** Accounts for a record that was restored into the table. */
  onRestored(key: Uint8Array, value: Uint8Array): void {
    this.#indexKey(key);
    this.liveBytes += RECORD_OVERHEAD_BYTES + key.length + value.length;
    if (this.usageCounters.isActive) this.usageCounters.record(key, 1, key.length + value.length);
  }

  /** Puts a key. Returns its previous live record, or 0 if there was none. */
  put(key: Uint8Array, value: Uint8Array, revision: number, lease: string | undefined): RecordRef {
    const { table } = this;
    const ref = table.put(key, value, revision, lease);
    let previous = table.previous(ref);
    if (previous !== 0 && table.version(previous) === 0) previous = 0;
    let bytes = EVENT_BYTES;
    this.liveBytes += RECORD_OVERHEAD_BYTES + key.length + value.length;
    if (previous !== 0) {
      const superseded = RECORD_OVERHEAD_BYTES + key.length + table.valueBytes(previous);
      bytes += superseded;
      this.liveBytes -= superseded;
    } else this.#indexKey(key);
    this.history.add(revision, bytes);
    if (this.usageCounters.isActive) {
      if (previous === 0) this.usageCounters.record(key, 1, key.length + value.length);
      else this.usageCounters.record(key, 0, value.length - table.valueBytes(previous));
    }
    // Attach before detaching, because the old and new lease may be the same and must not be
    // removed in between.
    if (lease !== undefined) this.leases.attach(lease, ref);
    if (previous !== 0) this.detachFromLease(previous);
    if (lease !== undefined) this.leaseWriters.onKeyAttached(lease, key);
    return previous;
  }

  /** Deletes a key. `previous` is its live record. */
  delete(previous: RecordRef, revision: number, cause: DeletionCause): void {
    const { table } = this;
    const key = table.key(previous);
    const keyBytes = key.length;
    const valueBytes = table.valueBytes(previous);
    this.history.add(revision, EVENT_BYTES + 2 * (RECORD_OVERHEAD_BYTES + keyBytes) + valueBytes);
    this.liveBytes -= RECORD_OVERHEAD_BYTES + keyBytes + valueBytes;
    if (this.usageCounters.isActive) this.usageCounters.record(key, -1, -keyBytes - valueBytes);
    table.delete(previous, revision, cause);
    if (this.detachFromLease(previous)) this.leasedKeysDeleted++;
  }

  /** Detaches a superseded record from its lease. Returns whether it had one. */
  protected detachFromLease(ref: RecordRef): boolean {
    if (this.leases.count === 0) return false;
    const lease = this.table.lease(ref);
    if (lease !== undefined) this.leases.detach(lease, ref);
    return lease !== undefined;
  }

  #indexKey(key: Uint8Array): void {
    this.runLogs.onKeyCreated(key);
    this.machineManifests.onKeyCreated(key);
  }
}
