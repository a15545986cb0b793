/**
 * The replicated key-value state machine. It applies log entries in order and serves reads. It is
 * deterministic: members that have applied the same entries hold the same state, regardless of how
 * the work was sliced or what was read in between.
 *
 * Revisions follow etcd. An empty store is at revision 1, and each command that changes something
 * adds 1, however many keys it changes. A command that changes nothing leaves the revision as it
 * is.
 *
 * Time comes from the lease clock in the entries. Applying an entry first expires the leases that
 * are due at its clock reading, each at its own revision, and then runs the commands in order.
 *
 * Applying never throws, whatever bytes a command contains: a command that cannot be applied gets a
 * rejection as its result. Applying can pause inside a command after any number of records, but
 * readers see only complete revisions.
 */
import { CLIENTS_LEVEL, OMITTED_VALUES_LEVEL } from "../../levels.ts";
import { CLIENT_SESSION_PLACE, CLIENT_SESSIONS_SHARE, EXPIRED_KEYS_MAX } from "../limits.ts";
import { assert } from "../../assert.ts";
import type { BatchSession } from "../../batch.ts";
import { ByteWriter, equalBytes } from "../../bytes.ts";
import { COMMANDS_MAX, KEPT_BYTES_MAX, TXN_OPS_CEILING, LEASES_MAX, ANSWER_BYTES_MAX, areSessionBounds } from "../limits.ts";
import type { RefusalCode } from "../refusals.ts";
import { dueAfter, LEASE_GRANTED, LEASE_OF_PUT, type LeaseColumns } from "../state/lease-table.ts";
import {
  CommandReader,
  FLAG_EXPECTED,
  FLAG_IGNORE_LEASE,
  FLAG_IGNORE_VALUE,
  FLAG_COMMAND_LEASE,
  FLAG_NO_END,
  FLAG_PREV_KV,
  FLAG_TTL,
  OP_ACCOUNTS,
  OP_COMPACT,
  OP_DELETE_KEY,
  OP_DELETE_RANGE,
  OP_FREE_HISTORY,
  OP_HISTORY_LIMITS,
  OP_INCREMENT,
  OP_LEASE_GRANT,
  OP_LEASE_RENEW,
  OP_LEASE_REVOKE,
  OP_NO_SPACE,
  OP_PUT,
  OP_SESSION_CLOSE,
  OP_SESSION_OPEN,
  OP_TXN,
} from "../commands/command.ts";
import { readNoSpace } from "../commands/no-space.ts";
import { areHistoryLimits, HISTORY_LIMITS, type HistoryLimits } from "../table/history-ledger.ts";
import { HashReading } from "../reads/hash.ts";
import { counterBytes, counterSum } from "./counter.ts";
import { LeaseChanges } from "./lease-changes.ts";
import { LEASE_ID_BYTES } from "../commands/lease-commands.ts";
import { wordsOfCommand } from "../table/lease-id.ts";
import { LeaseReading } from "../reads/lease-reads.ts";
import { writeKv } from "../table/packed-kv.ts";
import { Pins, type Pin } from "../table/pins.ts";
import { RangeReading, type RangeBasis, type RangeReadingOptions } from "../reads/range.ts";
import { ANSWER_ABSENT, ANSWER_FOUND, ANSWER_LEFT_OUT, READS_MAX, ReadReader, type ReadRefused } from "../reads/point-reads.ts";
import type { RangeRequest } from "../commands/range-request.ts";
import { withAllValues } from "../results/omitted-values.ts";
import { ResultWriter } from "../results/result.ts";
import { RevisionedData } from "../state/state.ts";
import { SessionApplying } from "./session-checks.ts";
import type { SnapshotBasis } from "../state/snapshot-basis.ts";
import type { RecordRef, Table, TableCursor } from "../table/table.ts";
import { checkTxn } from "../commands/txn-check.ts";
import { readTxn, TxnReader } from "../commands/txn-codec.ts";
import { TxnReading } from "./txn-reading.ts";
import { isReadOnly, oldestRead } from "../commands/txn-command.ts";
import { TxnGrowth } from "./txn-growth.ts";
import { TxnRun } from "./txn.ts";
import { isTokenChange, readAccountChange, type AccountChange } from "../accounts/account-change.ts";
import type { Accounts } from "../accounts/accounts.ts";
import { accountOf, CallerReader, NO_OWNER, sessionOwnerOf, type Caller } from "../accounts/caller.ts";
import { refusalOfDenial } from "../accounts/judge.ts";
import { quotaOf } from "../accounts/user-quota.ts";
import { CommandJudging } from "./command-judging.ts";
import type { AccountLimit } from "../accounts/account-limits.ts";
import type { Amount } from "../state/limit-tallies.ts";

export type { Pin } from "../table/pins.ts";

/** Copying or comparing this many bytes (2 ** 12) costs about as much as handling one record. */
const BYTES_A_RECORD_LOG2 = 12;

/** The initial state of a machine that does not start empty. */
export interface MachineState {
  readonly data: RevisionedData;
  readonly revision: number;
  readonly clockMs: number;
  readonly appliedIndex: number;
  readonly appliedTerm: number;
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
  /** For an empty machine, the log position that it corresponds to. Defaults to the start of the log. */
  readonly applied?: { readonly index: number; readonly term: number; readonly clockMs: number } | undefined;
}

/**
 * A committed entry. `commands` is undefined if it has none, in which case it still advances the
 * clock. The bytes must not be modified until the entry has been applied.
 */
export interface MachineEntry {
  readonly index: number;
  readonly term: number;
  readonly clockMs: number;
  readonly commands: Uint8Array | undefined;
  readonly count: number;
  /** The feature level whose rules apply to this entry (levels.ts). */
  readonly featureLevel: number;
  /** The session and sequence numbers of the commands, or undefined if they have no session. */
  readonly session?: BatchSession | undefined;
  /** The callers of the commands (accounts/caller.ts). If absent, all commands belong to the application. */
  readonly callers?: Uint8Array | undefined;
}

/** Called on each auth store change, before any later revision becomes readable. */
export type AccountsListener = (change: AccountChange, caller: Caller | undefined) => void;

/**
 * Applies entries and serves reads. Between begin() and the step() that returns true, reads and
 * watches may proceed, but a snapshot must not be started.
 */
export class KvMachine {
  readonly table: Table;
  protected readonly data: RevisionedData;
  readonly #pins: Pins = new Pins();
  #wantedHistory: () => number = () => Number.POSITIVE_INFINITY;
  readonly #commands: CommandReader = new CommandReader();
  readonly #resultWriter: ResultWriter = new ResultWriter();
  /** Sizes each point-read response buffer from the previous response. */
  readonly #answerWriter = new ByteWriter();
  readonly #callers: CallerReader = new CallerReader();
  readonly #judging: CommandJudging;
  /** The caller of the current command, and the revision before that command. */
  #caller: Caller | undefined = undefined;
  #revisionBeforeCommand = 0;
  onAccountsChanged: AccountsListener | undefined = undefined;
  #currentRevision = 1;
  #publishedRevision = 0;
  #freed: number;
  #index = 0;
  #term = 0;
  #clock = 0;

  /** The entry being applied. The fields below track its progress. */
  #entry: MachineEntry | undefined = undefined;
  /**
   * `#wantAll`: a caller is waiting for this entry's results. `#wantResults`: the current command's
   * result is being encoded, if only for its session to cache.
   */
  #wantAll = false;
  #wantResults = false;
  readonly #sessions: SessionApplying;
  #revisionBefore = 1;
  /** The oldest revision whose values the entry's results may have omitted. */
  #omittedRevision = 1;
  #commandsDone = 0;
  #expiryDone = false;
  #expiredKeys = 0;
  /**
   * Total size of the values kept by this entry's puts, and by the last command alone. The latter
   * is charged to the step budget.
   */
  #keptBytes = 0;
  #keptNow = 0;
  readonly #leaseChanges: LeaseChanges;
  #deleting: TableCursor | undefined = undefined;
  #deleted = 0;
  #txn: TxnRun | undefined = undefined;
  readonly #txnReader: TxnReader = new TxnReader();

  constructor(options: KvMachineOptions) {
    const { state } = options;
    this.table = options.table;
    this.data = state?.data ?? new RevisionedData(options.table, options.history ?? HISTORY_LIMITS, 0);
    this.#leaseChanges = new LeaseChanges(this.data);
    this.#judging = new CommandJudging(this.data);
    this.#sessions = new SessionApplying(this.data.sessions, this.#resultWriter);
    this.#freed = this.data.ledger.compactRevision;
    if (state !== undefined) {
      this.#currentRevision = state.revision;
      this.#clock = state.clockMs;
      this.#index = state.appliedIndex;
      this.#term = state.appliedTerm;
    } else if (options.applied !== undefined) {
      this.#index = options.applied.index;
      this.#term = options.applied.term;
      this.#clock = options.applied.clockMs;
    }
    this.#publish();
  }

  /** The revision of the last completed command. */
  get revision(): number {
    return this.#currentRevision;
  }

  /** The last revision whose events have been discarded. */
  get compactRevision(): number {
    return this.data.ledger.compactRevision;
  }

  /**
   * The oldest readable revision, or 1 if nothing has been compacted. This is what callers see as
   * the compact revision. A watch can also start here, unless it is the current revision and its
   * events have been discarded.
   */
  get readableFrom(): number {
    return Math.min(this.data.ledger.compactRevision + 1, this.#currentRevision);
  }

  get history(): HistoryLimits {
    return this.data.ledger.limits;
  }

  /** Logical size of the history above the compact revision. Identical on all members. */
  get historyBytes(): number {
    return this.data.ledger.historyBytes;
  }

  /** Logical size of live keys and history, which counts against quotas. Identical on all members. */
  get usedBytes(): number {
    return this.data.liveBytes + this.data.ledger.historyBytes;
  }

  /**
   * Logical size of the compacted history still in this member's memory, because it is pinned or
   * has not been freed yet.
   */
  get heldBytes(): number {
    return Math.max(0, this.table.historyBytes - this.data.ledger.historyBytes);
  }

  /** Returns the size of the key's current value, or 0 if it has none. */
  valueBytes(key: Uint8Array): number {
    const ref = key.length === 0 ? 0 : this.data.live(key);
    return ref === 0 ? 0 : this.table.valueBytes(ref);
  }

  /** Returns how many bytes would be freed by compacting history through this revision, inclusive. */
  bytesFreedBy(revision: number): number {
    return this.data.ledger.bytesThrough(revision);
  }

  /**
   * Returns the revision through which history must be compacted to free this many logical bytes,
   * or to free all of it if history is smaller. Returns 0 if there is no history.
   */
  revisionFreeing(bytes: number): number {
    return this.data.ledger.revisionFreeing(bytes);
  }

  /**
   * Records superseded at or before this revision may have been freed from this member's memory.
   * Never exceeds the compact revision.
   */
  get freedRevision(): number {
    return this.#freed;
  }

  get appliedIndex(): number {
    return this.#index;
  }

  get appliedTerm(): number {
    return this.#term;
  }

  get clockMs(): number {
    return this.#clock;
  }

  /** Counts deleted keys that had a lease. Differs between members. */
  get leasedKeysDeleted(): number {
    return this.data.leasedKeysDeleted;
  }

  /** Only the machine may modify the auth store. */
  get accounts(): Accounts {
    return this.data.accounts;
  }

  /** Returns the current usage under a key or byte limit (state/limit-tallies.ts). */
  amountOf(limit: AccountLimit): Readonly<Amount> | undefined {
    return this.data.tallies.amountOf(limit);
  }

  /** Returns a user's leases and sessions, as far as the limit sets a maximum for them. */
  heldUnder({ of, values }: AccountLimit): { readonly leases?: number; readonly sessions?: number } {
    const owner = "user" in of ? sessionOwnerOf(of) : NO_OWNER;
    return {
      ...(values.leasesMax === undefined ? {} : { leases: this.data.leases.countOf(owner) }),
      ...(values.sessionsMax === undefined ? {} : { sessions: this.data.sessions.countOf(owner) }),
    };
  }

  /** Returns the user who wrote a revision, or "" (accounts/authors.ts). */
  authorOf(revision: number): string {
    return this.data.authors.of(revision);
  }

  get leases(): number {
    return this.data.leases.count;
  }

  /** Whether an entry is partially applied. */
  get applying(): boolean {
    return this.#entry !== undefined;
  }

  /**
   * Returns the lease clock reading at which the next lease is due. A reading in the past means
   * that more leases were due than one entry can expire, so another entry must be proposed.
   */
  nextDue(): number | undefined {
    return this.data.leases.nextDue;
  }

  /** Starts applying an entry. It must follow the previous entry, which must be finished. */
  begin(entry: MachineEntry, wantResults: boolean): void {
    assert(this.#entry === undefined, "one entry is applied at a time");
    assert(entry.index > this.#index, "entries are applied in order");
    this.#entry = entry;
    this.#wantAll = wantResults;
    this.#wantResults = wantResults;
    this.#resultWriter.clear(entry.featureLevel >= OMITTED_VALUES_LEVEL);
    this.#clock = Math.max(this.#clock, entry.clockMs);
    this.#revisionBefore = this.#omittedRevision = this.#currentRevision;
    this.#commandsDone = 0;
    this.#expiryDone = false;
    this.#expiredKeys = 0;
    this.#keptBytes = 0;
    this.#sessions.beginEntry(entry.session, this.#clock, wantResults);
    this.#callers.open(entry.callers);
    if (entry.commands !== undefined) this.#commands.open(entry.commands, entry.featureLevel);
  }

  /** Processes up to `recordsMax` commands and keys. Returns true when the entry is finished. */
  step(recordsMax: number): boolean {
    assert(this.#entry !== undefined, "an entry was begun");
    let budget = Math.max(1, recordsMax);
    let finished = false;
    while (budget > 0 && !finished) {
      if (this.#leaseChanges.isEnding) {
        budget = this.#endLease(budget);
      } else if (this.#leaseChanges.isRenewing) {
        budget = this.#renewLeases(budget);
      } else if (this.#deleting !== undefined) {
        budget = this.#deleteKeys(this.#deleting, budget);
      } else if (this.#txn !== undefined) {
        budget = this.#runTxn(this.#txn, budget);
      } else if (this.#judging.isUnderWay) {
        budget = this.#judging.step(budget);
        if (!this.#judging.isUnderWay) this.#runJudged(this.#entry, this.#commandsDone - 1);
      } else if (this.data.tallies.isCounting) {
        budget = this.data.tallies.count(budget);
      } else if (this.#expiryDone) {
        finished = !this.#runCommand(this.#entry);
        budget -= 1 + (this.#keptNow >>> BYTES_A_RECORD_LOG2);
        this.#keptNow = 0;
      } else {
        this.#beginExpiry();
      }
    }
    if (finished) this.#finishEntry(this.#entry);
    if (this.#publishedRevision !== this.#currentRevision) this.#publish();
    return finished;
  }

  /**
   * Lowers the limit on one entry's results below ANSWER_BYTES_MAX. This affects only the
   * responses, never the state.
   */
  boundResults(bytesMax: number): void {
    this.#resultWriter.boundAll(bytesMax);
  }

  /**
   * Returns the results of the entry that was just finished, if they were wanted. It can be called
   * once. Omitted values are added if they have at most `valueBytesMax` bytes together.
   */
  results(valueBytesMax: number = ANSWER_BYTES_MAX): Uint8Array<ArrayBuffer> {
    const writer = this.#resultWriter;
    const results = writer.take();
    if (!writer.omitsValues) return results;
    const complete = withAllValues(results, valueBytesMax, ({ key, modRevision }) => {
      const ref = this.#recordAt(key, modRevision);
      return ref === 0 ? undefined : this.table.value(ref);
    });
    writer.omitsValues = complete === undefined;
    return complete ?? results;
  }

  /** If the results that were just returned lack values, pins the history that has them. */
  pinOmittedValues(): Pin | undefined {
    return this.#resultWriter.omitsValues ? this.pin(Math.max(this.#freed, this.#omittedRevision)) : undefined;
  }

  /**
   * Answers packed point reads with the record that each key got at its entry of `modRevisions`. Compacted
   * records are found while they are in memory, and are absent afterwards.
   */
  readVersions(reads: Uint8Array, modRevisions: readonly number[], bytesMax: number): Uint8Array<ArrayBuffer> {
    return this.#answer(reads, modRevisions.length, { revision: this.#currentRevision, bytesMax, modRevisions });
  }

  #recordAt(key: Uint8Array, modRevision: number): RecordRef {
    const newest = modRevision > this.#currentRevision ? 0 : this.table.find(key);
    const ref = newest === 0 ? 0 : this.table.asOf(newest, modRevision);
    return ref !== 0 && this.table.revision(ref) === modRevision ? ref : 0;
  }

  /**
   * Serves encoded point reads at the current revision. Malformed reads are reported as "absent".
   * Once the response exceeds `bytesMax`, further values are omitted.
   */
  read(reads: Uint8Array, count: number, bytesMax: number = ANSWER_BYTES_MAX): Uint8Array<ArrayBuffer> {
    return this.#answer(reads, count, { revision: this.#currentRevision, bytesMax });
  }

  /** Serves encoded point reads at a past revision, or returns why that revision cannot be read. */
  readAt(
    reads: Uint8Array,
    count: number,
    revision: number,
    bytesMax: number = ANSWER_BYTES_MAX,
  ): Uint8Array<ArrayBuffer> | ReadRefused {
    return this.#refusal(revision) ?? this.#answer(reads, count, { revision, bytesMax });
  }

  /** Starts a range read. The caller must finish or cancel it. */
  range(request: RangeRequest, options: RangeReadingOptions = {}): RangeReading {
    return new RangeReading(this.#basis(request.revision ?? this.#currentRevision, options.pinned), this.table, request, options);
  }

  /**
   * Starts an encoded read-only transaction (isReadOnly), or returns a rejection if it is not one.
   * The caller must finish or cancel it.
   */
  readTxn(packed: Uint8Array, answerBytesMax?: number): TxnReading | RefusalCode {
    const txn = readTxn(packed);
    if (typeof txn === "string") return txn;
    const fault = checkTxn(txn, TXN_OPS_CEILING) ?? (isReadOnly(txn) ? undefined : "unsupported");
    if (fault !== undefined) return fault;
    const revision = this.#currentRevision;
    const isNewest = (): boolean => revision === this.#currentRevision && !this.#isInsideCommand;
    const pins = this.#pins;
    const clockMs = this.#clock;
    const { data, readableFrom } = this;
    // Pin the past revisions that the transaction reads, in case they are compacted before it
    // reaches them.
    const pin = pins.hold(Math.min(revision, oldestRead(txn, readableFrom)));
    return new TxnReading(
      { data, pins, revision, readableFrom, clockMs, index: 0, command: 0, keptBytesMax: 0, isNewest },
      txn,
      pin,
      answerBytesMax,
    );
  }

  /**
   * Returns a lease, optionally with its keys, or undefined if no live lease has this ID.
   * `bytesMax` limits the size of the keys. Must be called between entries.
   */
  lease(id: string, withKeys: boolean, bytesMax: number = ANSWER_BYTES_MAX): LeaseReading | undefined {
    assert(this.#entry === undefined, "leases are read between entries");
    const { leases } = this.data;
    if (!leases.isLive(id, this.#clock)) return undefined;
    const pin = this.#pins.holdAnyway(this.#currentRevision);
    return new LeaseReading({ table: this.table, leases, id, withKeys, revision: this.#currentRevision, pin, bytesMax });
  }

  /**
   * Returns a copy of all leases, including those that are due but not yet removed. Must be called
   * between entries.
   */
  leaseColumns(): LeaseColumns {
    assert(this.#entry === undefined, "leases are read between entries");
    return this.data.leases.copyColumns();
  }

  /**
   * Keeps a revision readable on this member until the pin is released, even across compaction.
   * Long-lived pins cost memory. Returns undefined if the revision is no longer in memory or
   * PINS_MAX pins are already held.
   */
  pin(revision: number = this.#currentRevision): Pin | undefined {
    return revision < this.#freed || revision > this.#currentRevision ? undefined : this.#pins.hold(revision);
  }

  /**
   * Keeps current and future history in memory until the pin is released. Needed by a record store
   * whose writes lag behind the data.
   */
  holdHistory(): Pin {
    return this.#pins.holdAnyway(this.compactRevision);
  }

  /**
   * Returns the revision through which compacted history is freed even if watches are still reading
   * it. Watches may hold back up to `limits`, plus two revisions of any size
   * (HistoryLedger.freedAnyway).
   */
  freedAnyway(limits: HistoryLimits): number {
    if (this.heldBytes <= limits.bytesMax) return Math.max(0, this.compactRevision - limits.revisionsMax);
    return this.data.ledger.freedAnyway(limits);
  }

  /**
   * Registers a function that returns the oldest revision whose history is still needed. Watches
   * use this because they read history without pins. Only one function can be registered.
   */
  keepHistoryFor(wanted: () => number): void {
    this.#wantedHistory = wanted;
  }

  /**
   * Captures the current state for a snapshot. Must be called between entries, and the caller must
   * release the returned pin.
   */
  copy(): SnapshotBasis {
    assert(this.#entry === undefined, "a snapshot is taken between entries");
    return {
      table: this.table,
      revision: this.#currentRevision,
      compactRevision: this.compactRevision,
      clockMs: this.#clock,
      limits: this.history,
      leases: this.data.leases.copyColumns(),
      sessions: this.data.sessions.copy(),
      accounts: this.data.accounts.copy(),
      authors: this.data.authors.copy(),
      pin: this.#pins.holdAnyway(this.compactRevision),
    };
  }

  /** Starts hashing the data at a revision. The caller must finish or cancel it. */
  hash(revision: number = this.#currentRevision): HashReading | ReadRefused {
    const basis = this.#basis(revision);
    return "refused" in basis ? basis : new HashReading(basis);
  }

  /**
   * Frees history that is no longer part of the state. Returns true when nothing more can be freed
   * for now.
   */
  maintain(recordsMax: number): boolean {
    const wanted = Math.min(this.compactRevision, this.#pins.lowestRevision, this.#wantedHistory());
    this.#freed = Math.max(this.#freed, wanted);
    this.data.ledger.forget(this.#freed);
    return this.table.compact(this.#freed, Math.max(1, recordsMax));
  }

  #publish(): void {
    this.#publishedRevision = this.#currentRevision;
    this.table.publish(this.#currentRevision);
  }

  #finishEntry(entry: MachineEntry): void {
    this.#commands.close();
    this.#callers.open(undefined);
    this.#index = entry.index;
    this.#term = entry.term;
    this.#entry = undefined;
    // However low the history limits are, the last entry's changes stay watchable and the current
    // revision stays readable.
    this.data.ledger.trim(Math.min(this.#revisionBefore, this.#currentRevision - 1));
  }

  #beginExpiry(): void {
    const id = this.#expiredKeys < EXPIRED_KEYS_MAX ? this.data.leases.due(this.#clock) : undefined;
    if (id === undefined) this.#expiryDone = true;
    else this.#leaseChanges.beginEnding(id, "expiry");
  }

  /** Deletes keys of the lease being removed, all at the same revision. */
  #endLease(budgetBefore: number): number {
    const leaseChanges = this.#leaseChanges;
    const budget = leaseChanges.endSome(budgetBefore, this.#currentRevision + 1);
    if (leaseChanges.isEnding) return budget;
    const { cause, deleted } = leaseChanges;
    if (deleted > 0) this.#currentRevision++;
    if (cause === "expiry") this.#expiredKeys += Math.max(1, deleted);
    else if (this.#wantResults) this.#resultWriter.done(OP_LEASE_REVOKE, this.#currentRevision);
    return budget;
  }

  #renewLeases(budgetBefore: number): number {
    const leaseChanges = this.#leaseChanges;
    const resultWriter = this.#resultWriter;
    const budget = leaseChanges.renewSome(budgetBefore, this.#clock, this.#wantResults ? resultWriter : undefined);
    if (!leaseChanges.isRenewing && this.#wantResults) resultWriter.endRenewal(this.#currentRevision);
    return budget;
  }

  /** Runs the next command. Returns false if there is none. */
  #runCommand(entry: MachineEntry): boolean {
    const commands = this.#commands;
    if (this.#caller !== undefined) this.#noteAuthor(this.#caller);
    if (this.#sessions.isUnderWay) {
      this.#sessions.end(commands.op, this.#currentRevision);
      this.#wantResults = this.#wantAll;
    }
    if (entry.commands === undefined || this.#commandsDone >= Math.min(entry.count, COMMANDS_MAX)) return false;
    let fault = commands.next();
    if (fault === "end") return false;
    const command = this.#commandsDone++;
    if (this.#commandsDone === entry.count) this.#resultWriter.beginLastCommand();
    this.#caller = this.#callers.next();
    this.#revisionBeforeCommand = this.#currentRevision;
    if (this.#caller !== undefined && entry.session !== undefined && this.#isForeign(entry.session)) fault ??= "sessionGone";
    if (fault === undefined && entry.session !== undefined) {
      // Every member encodes the result for the session to cache, even if no local caller is
      // waiting. For a plain put, the revision is enough.
      const isPlain = commands.op === OP_PUT && (commands.flags & FLAG_PREV_KV) === 0;
      if (!this.#sessions.begin(commands, command, isPlain, this.#currentRevision)) return true;
      if (!isPlain) this.#wantResults ||= this.#sessions.isUnderWay;
    }
    if (fault !== undefined) {
      if (this.#wantResults) this.#resultWriter.refuse(commands.op, this.#currentRevision, fault, undefined);
      return true;
    }
    if (this.#wantAll && !this.#sessions.isUnderWay) this.#resultWriter.beginAnswer(true, false);
    this.#judging.begin(commands, this.#caller);
    if (!this.#judging.isUnderWay) this.#runJudged(entry, command);
    return true;
  }

  /** Records the author of the last command's revision. A command writes at most one revision. */
  #noteAuthor({ user }: Caller): void {
    this.#caller = undefined;
    if (user !== "" && this.#currentRevision > this.#revisionBeforeCommand) this.data.authors.note(this.#currentRevision, user);
  }

  /**
   * Returns whether this client session was opened by a user other than the current caller. Session
   * IDs are guessable, and a session caches results that only its owner may see.
   */
  #isForeign({ high, low }: Pick<BatchSession, "high" | "low">): boolean {
    return (low & 0xffff) === CLIENT_SESSION_PLACE && this.data.sessions.ownerOf(high, low) !== sessionOwnerOf(this.#caller);
  }

  /** Runs the current command unless it was denied. */
  #runJudged(entry: MachineEntry, command: number): void {
    const commands = this.#commands;
    const { denial } = this.#judging;
    if (denial !== undefined) return this.#refuse(refusalOfDenial(denial), undefined);
    switch (commands.op) {
      case OP_ACCOUNTS:
        this.#changeAccounts(entry);
        break;
      case OP_DELETE_RANGE:
        this.#beginDelete();
        break;
      case OP_DELETE_KEY:
        this.#deleteKey();
        break;
      case OP_TXN:
        this.#beginTxn(entry, command);
        break;
      case OP_INCREMENT:
        this.#increment(entry, command);
        break;
      case OP_COMPACT:
        this.#compact(commands.number(0));
        break;
      case OP_FREE_HISTORY:
        this.#freeHistory(commands.number(0));
        break;
      case OP_HISTORY_LIMITS:
        this.#limitHistory({ revisionsMax: commands.number(0), bytesMax: commands.number(1) });
        break;
      case OP_LEASE_GRANT:
        this.#grantLease();
        break;
      case OP_LEASE_RENEW:
        this.#leaseChanges.beginRenewal(commands.value(), this.#judging.deniedLeases);
        if (this.#wantResults) this.#resultWriter.beginRenewal(commands.valueBytes / LEASE_ID_BYTES);
        break;
      case OP_LEASE_REVOKE:
        // A lease that is due but not yet removed can still be revoked, which deletes its keys now.
        if (this.data.leases.has(commands.lease!)) this.#leaseChanges.beginEnding(commands.lease!, "revocation");
        else this.#refuse("leaseNotFound", commands.lease);
        break;
      case OP_NO_SPACE:
        this.#refuseForSpace(commands.value());
        break;
      case OP_SESSION_OPEN:
        this.#openSession(entry, command, { window: commands.number(0), lifeMs: commands.number(1) });
        break;
      case OP_SESSION_CLOSE:
        this.#closeSession({ high: commands.word(0), low: commands.word(1) });
        break;
      default:
        this.#write(entry, command);
    }
  }

  #changeAccounts(entry: MachineEntry): void {
    const change = readAccountChange(this.#commands.value());
    if (change === undefined) return this.#refuse("malformed", undefined);
    const refusal = this.data.accounts.apply(change);
    if (refusal !== undefined) return this.#refuse(refusal, undefined);
    if (!isTokenChange(change)) this.data.tallies.follow();
    if (change.kind === "deleteUser") this.#disownSessions(change.user);
    this.onAccountsChanged?.(change, this.#caller);
    if (this.#wantResults) this.#resultWriter.accountsChanged(this.#currentRevision, entry.index);
  }

  /**
   * Prevents a future user with the same name from reading the results cached in a deleted user's
   * sessions. The sessions stay open because the current command may belong to one of them.
   */
  #disownSessions(user: string): void {
    for (const withoutRoot of [false, true]) this.data.sessions.replaceOwner(sessionOwnerOf({ user, withoutRoot }), NO_OWNER);
  }

  /** Runs a put or a compare-and-swap. */
  #write(entry: MachineEntry, command: number): void {
    const commands = this.#commands;
    const { data } = this;
    const isPut = commands.op === OP_PUT;
    const key = commands.key();
    if (!isPut && !this.#expectationHolds(key)) {
      if (this.#wantResults) this.#resultWriter.compareAndSwap(commands.op, this.#currentRevision, false);
      return;
    }
    const keeps = commands.flags & (FLAG_IGNORE_VALUE | FLAG_IGNORE_LEASE);
    const kept = keeps === 0 ? 0 : data.live(key);
    if (keeps !== 0 && kept === 0) {
      // As in etcd, a missing lease takes precedence over a missing key.
      if ((commands.flags & FLAG_COMMAND_LEASE) !== 0 && !data.leases.isLive(commands.lease!, this.#clock))
        this.#refuse("leaseNotFound", commands.lease);
      else this.#refuse("keyNotFound", undefined);
      return;
    }
    if ((keeps & FLAG_IGNORE_VALUE) !== 0 && !this.#keep(this.table.valueBytes(kept))) return;
    const full = data.refusal(key, commands.valueBytes);
    if (full !== undefined) {
      this.#refuse(full, undefined);
      return;
    }
    if (data.tallies.isActive && this.#exceedsLimit(key, commands.valueBytes)) return;
    let lease = this.#wantedLease(entry, command);
    if (lease === false) return;
    if ((keeps & FLAG_IGNORE_LEASE) !== 0) lease = this.table.lease(kept);
    // Copy the kept value, because the put would invalidate a view of it.
    const value = (keeps & FLAG_IGNORE_VALUE) !== 0 ? this.table.value(kept).slice() : commands.value();
    const before = data.put(key, value, this.#currentRevision + 1, lease);
    this.#currentRevision++;
    if (!this.#wantResults) return;
    if (isPut) this.#resultWriter.put(this.#currentRevision, this.table, (commands.flags & FLAG_PREV_KV) === 0 ? 0 : before);
    else this.#resultWriter.compareAndSwap(commands.op, this.#currentRevision, true);
  }

  /** Runs an increment. An existing key keeps its lease, so its TTL is not extended. */
  #increment(entry: MachineEntry, command: number): void {
    const { data, table } = this;
    const key = this.#commands.key();
    const by = this.#commands.number(0);
    const before = data.live(key);
    const sum = Number.isSafeInteger(by) ? counterSum(table, before, by) : "malformed";
    if (typeof sum === "string") return this.#refuse(sum, undefined);
    const value = counterBytes(sum);
    const full = data.refusal(key, value.length);
    if (full !== undefined) return this.#refuse(full, undefined);
    if (data.tallies.isActive && this.#exceedsLimit(key, value.length)) return;
    const lease = before === 0 ? this.#wantedLease(entry, command) : table.lease(before);
    if (lease === false) return;
    data.put(key, value, ++this.#currentRevision, lease);
    if (this.#wantResults) this.#resultWriter.increment(this.#currentRevision, sum);
  }

  /** Rejects a put and returns true if it would exceed a user or prefix limit. */
  #exceedsLimit(key: Uint8Array, valueBytes: number): boolean {
    const excess = this.data.excess(key, valueBytes, accountOf(this.#caller));
    if (excess !== undefined && (this.#wantResults || this.#sessions.isUnderWay))
      this.#resultWriter.refuseForSpace(this.#currentRevision, excess);
    return excess !== undefined;
  }

  /**
   * Returns the lease that the command specifies, or creates one for its TTL. On failure, rejects
   * the command and returns false.
   */
  #wantedLease(entry: MachineEntry, command: number): string | undefined | false {
    const commands = this.#commands;
    if ((commands.flags & FLAG_COMMAND_LEASE) !== 0) {
      if (this.data.leases.isLive(commands.lease!, this.#clock)) return commands.lease;
      this.#refuse("leaseNotFound", commands.lease);
      return false;
    }
    if ((commands.flags & FLAG_TTL) === 0) return undefined;
    const lease = this.data.leaseIdOf(entry.index, command, this.data.freeNthLease(entry.index, command, 0));
    return this.#addLease(lease, commands.ttlMs, LEASE_OF_PUT) && lease;
  }

  #beginTxn(entry: MachineEntry, command: number): void {
    const txn = this.#commands.txn(this.#txnReader);
    const fault = typeof txn === "string" ? txn : checkTxn(txn, TXN_OPS_CEILING, entry.featureLevel);
    if (fault !== undefined || typeof txn === "string") {
      this.#refuse(fault ?? "malformed", undefined);
      return;
    }
    const pins = this.#pins;
    const clockMs = this.#clock;
    const resultWriter = this.#resultWriter;
    const { data, readableFrom } = this;
    const ground = {
      data,
      pins,
      revision: this.#currentRevision,
      readableFrom,
      clockMs,
      index: entry.index,
      command,
      caller: this.#caller,
      keptBytesMax: KEPT_BYTES_MAX - this.#keptBytes,
      answers: this.#wantResults ? resultWriter.beginTxn() : undefined,
      answersEnd: resultWriter.bytesMax,
      inlineEnd: resultWriter.inlineEnd,
      isNewest: undefined,
    };
    this.#txn = new TxnRun(ground, txn, data.tallies.isActive ? new TxnGrowth(data, accountOf(this.#caller)) : undefined);
  }

  #runTxn(run: TxnRun, budgetBefore: number): number {
    const budget = run.step(budgetBefore);
    if (!run.isDone) return budget;
    this.#txn = undefined;
    this.#keptBytes += run.keptBytes;
    this.#omittedRevision = Math.min(this.#omittedRevision, run.omittedRevision);
    this.#currentRevision = run.revision;
    if (!this.#wantResults) return budget;
    if (run.refusal === undefined) {
      this.#resultWriter.endTxn(this.#currentRevision, run.succeeded, run.cut, run.omitsValues);
    } else {
      const { code, lease, max, excess } = run.refusal;
      this.#resultWriter.abandonTxn();
      if (excess !== undefined) this.#resultWriter.refuseForSpace(this.#currentRevision, excess);
      else this.#resultWriter.refuse(OP_TXN, this.#currentRevision, code, lease, max);
    }
    return budget;
  }

  /** Compacts history: revisions below `revision` can no longer be read or watched. */
  #compact(revision: number): void {
    const { ledger } = this.data;
    const isFuture = revision > this.#currentRevision;
    // If nothing has ever been compacted, a no-op compaction is not an error.
    const isGone = revision <= ledger.compactRevision + 1 && ledger.compactRevision > 0;
    if (!Number.isSafeInteger(revision) || revision < 0) return this.#refuse("malformed", undefined);
    if (isFuture || isGone) {
      const max = isFuture ? this.#currentRevision : this.readableFrom;
      if (this.#wantResults)
        this.#resultWriter.refuse(OP_COMPACT, this.#currentRevision, isFuture ? "future" : "compacted", undefined, max);
      return;
    }
    ledger.compact(Math.max(0, revision - 1));
    if (this.#wantResults) this.#resultWriter.done(OP_COMPACT, this.#currentRevision);
  }

  /**
   * Discards history through the given revision, capped at the current one. The current revision
   * stays readable even if its events are discarded.
   */
  #freeHistory(revision: number): void {
    if (!Number.isSafeInteger(revision) || revision < 0) return this.#refuse("malformed", undefined);
    const { ledger } = this.data;
    const through = Math.min(revision, ledger.lastRevision);
    if (through > ledger.compactRevision) ledger.compact(through);
    if (this.#wantResults) this.#resultWriter.done(OP_FREE_HISTORY, this.#currentRevision);
  }

  #limitHistory(limits: HistoryLimits): void {
    if (!areHistoryLimits(limits)) return this.#refuse("malformed", undefined);
    this.data.ledger.limit(limits);
    if (this.#wantResults) this.#resultWriter.done(OP_HISTORY_LIMITS, this.#currentRevision);
  }

  /**
   * Whether a command is partially applied, in which case the table holds records newer than the
   * current revision.
   */
  get #isInsideCommand(): boolean {
    return this.#leaseChanges.isEnding || this.#deleting !== undefined || this.#txn !== undefined;
  }

  /**
   * Opens a session. Like the lease of a put, it takes its ID from the command's position in the
   * log, so the ID is the same on all members and is never reused.
   */
  #openSession(entry: MachineEntry, command: number, bounds: { readonly window: number; readonly lifeMs: number }): void {
    if (!areSessionBounds(bounds)) return this.#refuse("malformed", undefined);
    const quota = quotaOf(this.data.accounts, this.#caller, "sessionsMax");
    if (quota !== undefined && this.data.sessions.countOf(quota.owner) >= quota.max)
      return this.#refuse("userSessionsMax", undefined, quota.max);
    const { high, low } = wordsOfCommand(entry.index, command);
    const share = command === CLIENT_SESSION_PLACE && entry.featureLevel >= CLIENTS_LEVEL ? CLIENT_SESSIONS_SHARE : 1;
    const full = this.data.sessions.open({ high, low, ...bounds }, this.#clock, share);
    if (full !== undefined) return this.#refuse(full, undefined);
    this.data.sessions.setOwner(high, low, sessionOwnerOf(this.#caller));
    if (this.#wantResults) this.#resultWriter.sessionOpened(this.#currentRevision, high, low);
  }

  #closeSession(id: Pick<BatchSession, "high" | "low">): void {
    if (this.#isForeign(id) || !this.data.sessions.close(id.high, id.low)) this.#refuse("sessionGone", undefined);
    else if (this.#wantResults) this.#resultWriter.done(OP_SESSION_CLOSE, this.#currentRevision);
  }

  #grantLease(): void {
    const commands = this.#commands;
    if (!this.#addLease(commands.lease!, commands.ttlMs, LEASE_GRANTED)) return;
    if (this.#wantResults) this.#resultWriter.done(OP_LEASE_GRANT, this.#currentRevision);
  }

  /**
   * Adds a lease, or rejects the command and returns false. Even the generated ID of a put's lease
   * can collide, because a client may have chosen that ID earlier.
   */
  #addLease(id: string, ttlMs: number, kind: number): boolean {
    const { leases, accounts } = this.data;
    const quota = quotaOf(accounts, this.#caller, "leasesMax");
    if (leases.has(id)) this.#refuse("leaseExists", id);
    else if (leases.count >= LEASES_MAX) this.#refuse("leasesMax", undefined);
    else if (this.data.exceedsLeaseQuota(quota, 1)) this.#refuse("userLeasesMax", undefined, quota!.max);
    else {
      leases.add({ id, ttlMs, dueMs: dueAfter(this.#clock, ttlMs), kind, owner: quota?.owner });
      return true;
    }
    return false;
  }

  /** Accounts for a value that a put keeps. Rejects the command and returns false if over the limit. */
  #keep(bytes: number): boolean {
    if (this.#keptBytes + bytes > KEPT_BYTES_MAX) {
      this.#refuse("keptBytes", undefined);
      return false;
    }
    this.#keptBytes += bytes;
    this.#keptNow += bytes;
    return true;
  }

  #expectationHolds(key: Uint8Array): boolean {
    const ref = this.data.live(key);
    if ((this.#commands.flags & FLAG_EXPECTED) === 0) return ref === 0;
    return ref !== 0 && equalBytes(this.table.value(ref), this.#commands.expected());
  }

  #refuse(code: RefusalCode, lease: string | undefined, max?: number): void {
    if (this.#wantResults || this.#sessions.isUnderWay)
      this.#resultWriter.refuse(this.#commands.op, this.#currentRevision, code, lease, max);
  }

  /** Responds to a command that the leader replaced with OP_NO_SPACE. */
  #refuseForSpace(value: Uint8Array): void {
    if (!this.#wantResults) return;
    const refusal = readNoSpace(value);
    if (refusal === undefined) this.#refuse("malformed", undefined);
    else this.#resultWriter.refuseForSpace(this.#currentRevision, refusal);
  }

  #deleteKey(): void {
    const ref = this.data.live(this.#commands.key());
    if (this.#wantResults) this.#resultWriter.beginDelete(OP_DELETE_KEY);
    if (ref !== 0) {
      if (this.#wantResults && (this.#commands.flags & FLAG_PREV_KV) !== 0) this.#resultWriter.addPrevious(this.table, ref);
      this.data.delete(ref, this.#currentRevision + 1, "request");
      this.#currentRevision++;
    }
    if (this.#wantResults) this.#resultWriter.endDelete(this.#currentRevision, ref === 0 ? 0 : 1);
  }

  #beginDelete(): void {
    const commands = this.#commands;
    const end = (commands.flags & FLAG_NO_END) === 0 ? commands.value().slice() : undefined;
    this.#deleting = this.table.cursor({ start: commands.key().slice(), end }, "ascending", "live");
    this.#deleted = 0;
    if (this.#wantResults) this.#resultWriter.beginDelete(OP_DELETE_RANGE);
  }

  #deleteKeys(cursor: TableCursor, budgetBefore: number): number {
    const { table } = this;
    const addPrevious = this.#wantResults && (this.#commands.flags & FLAG_PREV_KV) !== 0;
    for (let budget = budgetBefore; budget > 0; budget--) {
      const ref = cursor.next();
      if (ref === 0) {
        this.#deleting = undefined;
        if (this.#deleted > 0) this.#currentRevision++;
        if (this.#wantResults) this.#resultWriter.endDelete(this.#currentRevision, this.#deleted);
        return budget - 1;
      }
      if (addPrevious) {
        this.#resultWriter.addPrevious(table, ref);
        budget -= table.valueBytes(ref) >>> BYTES_A_RECORD_LOG2;
      }
      this.data.delete(ref, this.#currentRevision + 1, "request");
      this.#deleted++;
    }
    return 0;
  }

  /** Serves the point reads of read() and readAt(). */
  #answer(
    reads: Uint8Array,
    count: number,
    options: { readonly revision: number; readonly bytesMax: number; readonly modRevisions?: readonly number[] },
  ): Uint8Array<ArrayBuffer> {
    const { table } = this;
    const { revision, bytesMax, modRevisions } = options;
    const writer = this.#answerWriter;
    writer.f64(revision);
    const reader = new ReadReader(reads);
    for (let left = Math.min(count, READS_MAX); left > 0; left--) {
      const key = reader.next();
      const newest = key === undefined || key.length === 0 ? 0 : table.find(key);
      const ref =
        newest === 0
          ? 0
          : modRevisions === undefined
            ? table.asOf(newest, revision)
            : this.#recordAt(key!, modRevisions[count - left]!);
      if (ref === 0 || table.version(ref) === 0) {
        writer.u8(ANSWER_ABSENT);
      } else if (writer.length >= bytesMax) {
        writer.u8(ANSWER_LEFT_OUT);
      } else {
        writer.u8(ANSWER_FOUND);
        writeKv(writer, table, ref, false);
      }
    }
    return writer.take();
  }

  /**
   * Returns why a revision cannot be read, or undefined if it can. A pin may keep a compacted
   * revision in memory, but only the pin's holder may read it, so that every other reader gets the
   * same response from all members.
   */
  #refusal(revision: number, pinned = false): ReadRefused | undefined {
    if (revision > this.#currentRevision) return { refused: "future", revision: this.#currentRevision };
    if (revision >= this.readableFrom || (pinned && this.#pins.holds(revision))) return undefined;
    return { refused: "compacted", revision: this.readableFrom };
  }

  #basis(revision: number, pinned = false): RangeBasis | ReadRefused {
    const refusal = this.#refusal(revision, pinned);
    if (refusal !== undefined) return refusal;
    const own = this.#pins.hold(revision);
    if (own === undefined) return { refused: "pins", revision: this.#currentRevision };
    const newest = revision === this.#currentRevision && !this.#isInsideCommand;
    return { table: this.table, revision, newest, pin: own };
  }
}
