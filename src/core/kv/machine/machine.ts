/**
 * The replicated key-value state machine. It applies log entries in order and serves reads. It is
 * deterministic: members that have applied the same entries hold the same state, regardless of how
 * the work was sliced or what was read in between.
 *
 * Revisions follow etcd. An empty store is at revision 1, and each command that changes something
 * adds 1, however many keys it changes. A command that changes nothing leaves the revision as it
 * is.
 *
 * Time comes from the lease clock in the entries. entry-applier.ts applies them, and this file
 * serves the reads and decides how long history stays in memory.
 *
 * Applying never throws, whatever bytes a command contains: a command that cannot be applied gets a
 * rejection as its result. Applying can pause inside a command after any number of records, but
 * readers see only complete revisions.
 */
import { assert } from "../../assert.ts";
import { ByteWriter } from "../../bytes.ts";
import type { AuthStore } from "../auth/auth-store.ts";
import type { RangeRequest } from "../commands/range-request.ts";
import { checkTxn } from "../commands/txn-validation.ts";
import { readTxn } from "../commands/txn-codec.ts";
import { isReadOnly, oldestReadRevision } from "../commands/txn-command.ts";
import { RESULT_BYTES_MAX, TXN_OPS_CEILING, type HistoryLimits, DEFAULT_HISTORY_LIMITS } from "../../limits.ts";
import { KvHasher } from "../reads/kv-hasher.ts";
import { LeaseReader } from "../reads/lease-reads.ts";
import { lookUpPoints, recordAt } from "../reads/point-lookup.ts";
import type { ReadRejection } from "../reads/point-reads.ts";
import { RangeReader, type ReadView, type RangeReaderOptions } from "../reads/range-reader.ts";
import type { RejectionCode } from "../rejections.ts";
import { withAllValues } from "../results/omitted-values.ts";
import type { LeaseColumns } from "../state/lease-table.ts";
import type { SnapshotView } from "../state/snapshot-view.ts";
import { MvccStore } from "../state/mvcc-store.ts";
import { combinePins, Pins, type Pin } from "../table/pins.ts";
import type { Table } from "../table/table.ts";
import { CommandContext } from "./command-context.ts";
import type { AuthChangeListener } from "./control-commands.ts";
import { EntryApplier, type MachineEntry } from "./entry-applier.ts";
import { ReadOnlyTxn } from "./read-only-txn.ts";
import type { UnversionedStore } from "../unversioned/unversioned-store.ts";
import type { FeatureMachines } from "../../../features/state.ts";

/** The initial state of a machine that does not start empty. */
export interface MachineState {
  readonly data: MvccStore;
  readonly revision: number;
}

export interface KvMachineOptions {
  /** Must be empty or hold `state`. Only the machine may modify it. */
  readonly table: Table;
  /**
   * History limits, which must be the same on all members of a cluster. A restored machine uses the
   * limits from the snapshot stream.
   */
  readonly history?: HistoryLimits | undefined;
  readonly state?: MachineState | undefined;
  /** The log position that the state corresponds to. Defaults to the start of the log. */
  readonly applied?: { readonly index: number; readonly term: number; readonly clockMs: number } | undefined;
}

/**
 * Applies entries and serves reads. Between begin() and the step() that returns true, reads and
 * watches may proceed, but a snapshot must not be started.
 */
export class KvMachine {
  readonly table: Table;
  onAuthChanged: AuthChangeListener | undefined = undefined;
  /** Called after each entry, before the next can start. */
  onApplied: (() => void) | undefined = undefined;
  /** For reading only. While an entry is being applied, it holds a part of that entry's changes, and is ahead of `revision`. */
  readonly data: MvccStore;
  readonly #context: CommandContext;
  readonly #applier: EntryApplier;
  readonly #pins: Pins = new Pins();
  #oldestNeededRevision: () => number = () => Number.POSITIVE_INFINITY;
  /** Sizes each point-read response buffer from the previous response. */
  readonly #readResultWriter = new ByteWriter();
  #publishedRevision = 0;
  #freedRevision: number;
  #appliedIndex: number;
  #appliedTerm: number;
  /** The sequence before the current entry. */
  #sequenceBefore = 0;

  constructor(options: KvMachineOptions) {
    const { state, applied } = options;
    this.table = options.table;
    this.data = state?.data ?? new MvccStore(options.table, options.history ?? DEFAULT_HISTORY_LIMITS, 0);
    this.#context = new CommandContext(this.data);
    this.#context.revision = state?.revision ?? 1;
    this.#context.clockMs = applied?.clockMs ?? 0;
    this.#applier = new EntryApplier(this.#context, this.#pins, (change, caller) => this.onAuthChanged?.(change, caller));
    this.#freedRevision = this.data.history.compactRevision;
    this.#appliedIndex = applied?.index ?? 0;
    this.#appliedTerm = applied?.term ?? 0;
    this.#publish();
  }

  /** The revision of the last completed command. */
  get revision(): number {
    return this.#context.revision;
  }

  /** The last revision whose events have been discarded. */
  get compactRevision(): number {
    return this.data.history.compactRevision;
  }

  /**
   * The oldest readable revision, or 1 if nothing has been compacted. This is what callers see as
   * the compact revision. A watch can also start here, unless it is the current revision and its
   * events have been discarded.
   */
  get readableFrom(): number {
    return this.#context.readableFrom;
  }

  get history(): HistoryLimits {
    return this.data.history.limits;
  }

  /** Logical size of the history above the compact revision. Identical on all members. */
  get historyBytes(): number {
    return this.data.history.historyBytes;
  }

  /** Logical size of live keys, history and unversioned records, which counts against quotas. Identical on all members. */
  get usedBytes(): number {
    return this.data.usedBytes;
  }

  /** Like usedBytes, with the evictable records, which take memory and disk space too. */
  get storedBytes(): number {
    return this.usedBytes + this.data.evictable.bytes;
  }

  /** The size of all records that this object has superseded, evictable or not. */
  get supersededBytes(): number {
    return this.data.unversioned.supersededBytes + this.data.evictable.supersededBytes;
  }

  /**
   * Logical size of the compacted history and the superseded unversioned records still in this member's memory, because
   * they are pinned or have not been freed yet.
   */
  get retainedBytes(): number {
    const { unversioned, evictable } = this.data;
    return this.retainedHistoryBytes + (unversioned.table?.historyBytes ?? 0) + (evictable.table?.historyBytes ?? 0);
  }

  /** Infinity if nothing is pinned. */
  get lowestPinnedRevision(): number {
    return this.#pins.lowestRevision;
  }

  get retainedHistoryBytes(): number {
    return Math.max(0, this.table.historyBytes - this.data.history.historyBytes);
  }

  /** For reading only. While an entry is being applied, it holds a part of that entry's changes. */
  get unversioned(): UnversionedStore {
    return this.data.unversioned;
  }

  /** For reading between entries, and for setting listeners. */
  get features(): FeatureMachines {
    return this.#context.features.machines;
  }

  /** Returns the size of the key's current value, or 0 if it has none. */
  valueBytes(key: Uint8Array): number {
    const ref = key.length === 0 ? 0 : this.data.live(key);
    return ref === 0 ? 0 : this.table.valueBytes(ref);
  }

  /**
   * Records superseded at or before this revision may have been freed from this member's memory.
   * Never exceeds the compact revision.
   */
  get freedRevision(): number {
    return this.#freedRevision;
  }

  get appliedIndex(): number {
    return this.#appliedIndex;
  }

  get appliedTerm(): number {
    return this.#appliedTerm;
  }

  get clockMs(): number {
    return this.#context.clockMs;
  }

  /** Only the machine may modify the auth store. */
  get authStore(): AuthStore {
    return this.data.authStore;
  }

  /**
   * Returns a revision's timestamp, in milliseconds since the Unix epoch. Returns undefined if the
   * revision is not readable or has no timestamp (state/revision-times.ts).
   */
  timeOf(revision: number): number | undefined {
    return revision >= this.readableFrom && revision <= this.revision ? this.data.times.timeOf(revision) : undefined;
  }

  /** Returns the revision that was current at this time, or undefined if it is compacted or unknown. */
  revisionAt(timeMs: number): number | undefined {
    const revision = this.data.times.revisionAt(timeMs, this.revision);
    return revision !== undefined && revision >= this.readableFrom ? revision : undefined;
  }

  /**
   * Returns the timestamp of the last write at or before this time, even if compacted, or undefined if timestamps begin later.
   */
  lastWriteTimeAt(timeMs: number): number | undefined {
    const { times } = this.data;
    const revision = times.revisionAt(timeMs, this.revision);
    return revision === undefined ? undefined : (times.timeOf(revision) ?? 0);
  }

  /** The timestamp of the last write to a key or an unversioned record, or undefined if it has none. */
  get lastWriteAtMs(): number | undefined {
    return Math.max(this.timeOf(this.revision) ?? 0, this.data.unversioned.lastWriteAtMs) || undefined;
  }

  /** The earliest time for which revisionAt() returns a revision. */
  get oldestTimeMs(): number | undefined {
    return this.timeOf(this.readableFrom) ?? this.data.times.firstTimeMs;
  }

  /** Returns the timestamp that the next entry will give to its revisions, so that a replay can stop before it. */
  timeOfEntry({ clockMs, wallMs }: Pick<MachineEntry, "clockMs" | "wallMs">): number | undefined {
    return this.data.times.timeAt(Math.max(this.clockMs, clockMs), wallMs);
  }

  /** Returns the cluster's wall clock at this lease clock reading. Unlike timestamps, it can step back. */
  wallClockAt(clockMs: number): number | undefined {
    const { offsetMs } = this.data.times;
    return offsetMs === undefined ? undefined : clockMs + offsetMs;
  }

  /** Calls `observer` before each command that must wait for the holders of read leases, even before a duplicate. */
  observeLeasedCommands(observer: EntryApplier["onLeasedCommand"]): void {
    this.#applier.onLeasedCommand = observer;
  }

  /** Whether the response to the entry that was just finished must wait for the holders of read leases. */
  get wroteLeasedRecords(): boolean {
    return this.#applier.hasLeasedWrite;
  }

  /** Whether an entry is partially applied. */
  get applying(): boolean {
    return this.#applier.entry !== undefined;
  }

  /**
   * Returns the lease clock reading at which the next lease is due. A reading in the past means
   * that more leases were due than one entry can expire, so another entry must be proposed.
   */
  nextDue(): number | undefined {
    return this.data.leases.nextDue;
  }

  /** Like nextDue(), for the maintenance of unversioned records, such as promoting a delayed job. Infinity if there is none. */
  nextMaintenanceAt(): number {
    return this.#context.features.nextMaintenanceAt();
  }

  /** Starts applying an entry. It must follow the previous entry, which must be finished. */
  begin(entry: MachineEntry, wantResults: boolean): void {
    assert(entry.index > this.#appliedIndex, "entries must be applied in index order");
    this.#sequenceBefore = this.data.unversioned.sequence;
    this.#applier.begin(entry, wantResults);
  }

  /** Processes up to `maxRecords` commands and keys. Returns true when the entry is finished. */
  step(maxRecords: number): boolean {
    const { entry } = this.#applier;
    const finished = this.#applier.step(maxRecords);
    const { revision, clockMs } = this.#context;
    if (this.#publishedRevision !== revision) this.data.times.record(this.#publishedRevision + 1, clockMs);
    if (finished) {
      this.#appliedIndex = entry!.index;
      this.#appliedTerm = entry!.term;
      const { times, unversioned } = this.data;
      times.compact(this.readableFrom, revision, clockMs);
      if (unversioned.sequence !== this.#sequenceBefore) unversioned.recordWriteTime(times.timeAt(clockMs) ?? 0);
    }
    if (this.#publishedRevision !== this.#context.revision) this.#publish();
    if (finished) this.onApplied?.();
    return finished;
  }

  /** Makes step() finish the entry without starting another command or expiry. Only for a replay that stops at a revision. */
  skipRestOfEntry(): void {
    this.#applier.skipRest();
  }

  /**
   * Lowers the limit on one entry's results below RESULT_BYTES_MAX. This affects only the
   * responses, never the state.
   */
  setMaxResultBytes(maxBytes: number): void {
    this.#context.results.setMaxEntryBytes(maxBytes);
  }

  /**
   * Returns the results of the entry that was just finished, if they were wanted. It can be called
   * once. Omitted values are added if they have at most `maxValueBytes` bytes together.
   */
  results(maxValueBytes: number = RESULT_BYTES_MAX): Uint8Array<ArrayBuffer> {
    const writer = this.#context.results;
    const results = writer.take();
    if (!writer.omitsValues) return results;
    const complete = withAllValues(results, maxValueBytes, ({ key, modRevision }) => {
      const ref = recordAt(this.table, key, modRevision, this.#context.revision);
      return ref === 0 ? undefined : this.table.value(ref);
    });
    writer.omitsValues = complete === undefined;
    return complete ?? results;
  }

  /** If the results that were just returned lack values, pins the history that has them. */
  pinOmittedValues(): Pin | undefined {
    return this.#context.results.omitsValues ? this.pin(Math.max(this.#freedRevision, this.#applier.omittedRevision)) : undefined;
  }

  /**
   * Serves packed point reads, returning each key's record at the corresponding revision in
   * `modRevisions`. Compacted records are found only while they are still in memory.
   */
  readVersions(reads: Uint8Array, modRevisions: readonly number[], maxBytes: number): Uint8Array<ArrayBuffer> {
    const lookup = { reads, count: modRevisions.length, revision: this.#context.revision, maxBytes, modRevisions };
    return lookUpPoints(this.table, lookup, this.#readResultWriter);
  }

  /**
   * Serves encoded point reads at the current revision. Malformed reads are reported as "absent".
   * Once the response exceeds `maxBytes`, further values are omitted.
   */
  read(reads: Uint8Array, count: number, maxBytes: number = RESULT_BYTES_MAX): Uint8Array<ArrayBuffer> {
    return lookUpPoints(this.table, { reads, count, revision: this.#context.revision, maxBytes }, this.#readResultWriter);
  }

  /** Serves encoded point reads at a past revision, or returns why that revision cannot be read. */
  readAt(
    reads: Uint8Array,
    count: number,
    revision: number,
    maxBytes: number = RESULT_BYTES_MAX,
  ): Uint8Array<ArrayBuffer> | ReadRejection {
    return (
      this.#checkRevision(revision) ?? lookUpPoints(this.table, { reads, count, revision, maxBytes }, this.#readResultWriter)
    );
  }

  /** Starts a range read. The caller must finish or cancel it. */
  range(request: RangeRequest, options: RangeReaderOptions = {}): RangeReader {
    const view = this.openView(request.revision ?? this.#context.revision, options.pinned);
    return new RangeReader(view, this.table, request, options);
  }

  /**
   * Starts an encoded read-only transaction (isReadOnly), or returns a rejection if it is not one.
   * The caller must finish or cancel it.
   */
  readTxn(packed: Uint8Array, maxResponseBytes?: number): ReadOnlyTxn | RejectionCode {
    const txn = readTxn(packed);
    if (typeof txn === "string") return txn;
    const rejection = checkTxn(txn, TXN_OPS_CEILING) ?? (isReadOnly(txn) ? undefined : "unsupported");
    if (rejection !== undefined) return rejection;
    const revision = this.#context.revision;
    const isNewest = (): boolean => revision === this.#context.revision && !this.#applier.isInsideCommand;
    const pins = this.#pins;
    const { data, readableFrom } = this;
    // Pin the past revisions that the transaction reads, in case they are compacted before it
    // reaches them.
    const pin = pins.tryAcquire(Math.min(revision, oldestReadRevision(txn, readableFrom)));
    const context = { data, pins, revision, readableFrom, writer: undefined, maxKeptBytes: 0, isNewest };
    return new ReadOnlyTxn(context, txn, pin, maxResponseBytes);
  }

  /**
   * Returns a lease, optionally with its keys, or undefined if no live lease has this ID.
   * `maxBytes` limits the size of the keys. Must be called between entries.
   */
  lease(id: string, withKeys: boolean, maxBytes: number = RESULT_BYTES_MAX): LeaseReader | undefined {
    assert(!this.applying, "leases must be read between entries");
    if (!this.data.leases.isLive(id, this.#context.clockMs)) return undefined;
    return new LeaseReader(this.data, id, withKeys, this.#pins.acquire(this.#context.revision), maxBytes);
  }

  /**
   * Returns a copy of all leases, including those that are due but not yet removed. Must be called
   * between entries.
   */
  leaseColumns(): LeaseColumns {
    assert(!this.applying, "leases must be read between entries");
    return this.data.leases.copyColumns();
  }

  /**
   * Keeps a revision readable on this member until the pin is released, even across compaction.
   * Long-lived pins cost memory. Returns undefined if the revision is no longer in memory or
   * PINS_MAX pins are already held.
   */
  pin(revision: number = this.#context.revision): Pin | undefined {
    return revision < this.#freedRevision || revision > this.#context.revision ? undefined : this.#pins.tryAcquire(revision);
  }

  /**
   * Keeps current and future history and unversioned records in memory until the pin is released. Needed by a record
   * store whose writes lag behind the data.
   */
  holdHistory(withEvictable = true): Pin {
    const pin = combinePins(this.#pins.acquire(this.compactRevision), this.data.unversioned.pin());
    return withEvictable ? combinePins(pin, this.data.evictable.pin()) : pin;
  }

  /**
   * Returns the revision through which compacted history is freed even if watches are still reading
   * it. Watches may hold back up to `limits`, plus two revisions of any size
   * (HistoryTracker.forcedFreeRevision).
   */
  forcedFreeRevision(limits: HistoryLimits): number {
    if (this.retainedHistoryBytes <= limits.maxBytes) return Math.max(0, this.compactRevision - limits.maxRevisions);
    return this.data.history.forcedFreeRevision(limits);
  }

  /**
   * Registers a function that returns the oldest revision whose history is still needed. Watches
   * use this because they read history without pins. Only one function can be registered.
   */
  retainHistoryFor(oldestNeeded: () => number): void {
    this.#oldestNeededRevision = oldestNeeded;
  }

  /**
   * Captures the current state for a snapshot. Must be called between entries, and the caller must
   * release the returned pin. A backup omits the evictable records, so that writes to them cannot make it retain memory.
   */
  copy(withEvictable = true): SnapshotView {
    assert(!this.applying, "a snapshot must be taken between entries");
    return {
      table: this.table,
      revision: this.#context.revision,
      compactRevision: this.compactRevision,
      clockMs: this.#context.clockMs,
      limits: this.history,
      leases: this.data.leases.copyColumns(),
      sessions: this.data.sessions.copy(),
      authStore: this.data.authStore.copy(),
      authors: this.data.authors.copy(),
      times: this.data.times.copy(),
      unversioned: this.data.unversioned.view(),
      evictable: withEvictable ? this.data.evictable.view() : undefined,
      pin: this.holdHistory(withEvictable),
    };
  }

  /** Starts hashing the data at a revision. The caller must finish or cancel it. */
  hash(revision: number = this.#context.revision): KvHasher | ReadRejection {
    const view = this.openView(revision);
    return "rejected" in view ? view : new KvHasher(view);
  }

  /**
   * Frees history that is no longer part of the state. Returns true when nothing more can be freed
   * for now.
   */
  maintain(maxRecords: number): boolean {
    const freeThrough = Math.min(this.compactRevision, this.#pins.lowestRevision, this.#oldestNeededRevision());
    this.#freedRevision = Math.max(this.#freedRevision, freeThrough);
    this.data.history.forget(this.#freedRevision);
    const isDone = this.data.unversioned.maintain(Math.max(1, maxRecords));
    const isEvictableDone = this.data.evictable.maintain(Math.max(1, maxRecords));
    return this.table.compact(this.#freedRevision, Math.max(1, maxRecords)) && isDone && isEvictableDone;
  }

  /** Releases the tables' free memory that has not been reused since the last call. */
  trimMemory(): void {
    for (const table of this.#tables) table?.trimMemory();
  }

  /** Frees the records of a temporary table at once. The machine must not be used afterward. */
  dispose(): void {
    for (const table of this.#tables) table?.dispose();
  }

  get #tables(): readonly (Table | undefined)[] {
    return [this.table, this.data.unversioned.table, this.data.evictable.table];
  }

  #publish(): void {
    this.#publishedRevision = this.#context.revision;
    this.table.publish(this.#context.revision);
  }

  /**
   * Returns why a revision cannot be read, or undefined if it can. A pin may keep a compacted
   * revision in memory, but only the pin's holder may read it, so that every other reader gets the
   * same response from all members.
   */
  #checkRevision(revision: number, pinned = false): ReadRejection | undefined {
    if (revision > this.#context.revision) return { rejected: "future", revision: this.#context.revision };
    if (revision >= this.readableFrom || (pinned && this.#pins.isPinned(revision))) return undefined;
    return { rejected: "compacted", revision: this.readableFrom };
  }

  /** Pins a revision for a reader of the table, which must release it. */
  openView(revision: number, pinned = false): ReadView | ReadRejection {
    const rejection = this.#checkRevision(revision, pinned);
    if (rejection !== undefined) return rejection;
    const pin = this.#pins.tryAcquire(revision);
    if (pin === undefined) return { rejected: "pins", revision: this.#context.revision };
    const newest = revision === this.#context.revision && !this.#applier.isInsideCommand;
    return { table: this.table, revision, newest, pin };
  }
}
