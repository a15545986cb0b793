/**
 * Applies one log entry at a time, in slices. It first expires the leases that are due at the entry's
 * clock reading, each at its own revision, and does the due maintenance of unversioned records. Each command is then deduplicated
 * (session-deduplicator.ts), authorized (command-authorizer.ts) and executed (key-commands.ts, control-commands.ts, txn.ts).
 *
 * A command that touches many keys stays in progress across slices. The revision advances only when
 * it completes, so readers never see a part of it.
 */
import { assert } from "../../assert.ts";
import type { BatchSession } from "../../batch.ts";
import { CallerReader, type Caller } from "../auth/caller.ts";
import { denialToRejectionCode } from "../auth/authorizer.ts";
import { checkTxn } from "../commands/txn-validation.ts";
import { TxnReader } from "../commands/txn-codec.ts";
import { COMMANDS_MAX, KEPT_BYTES_MAX, TXN_OPS_CEILING, TXN_COPY_BYTES_PER_RECORD_LOG2 } from "../../limits.ts";
import type { Pins } from "../table/pins.ts";
import type { CommandContext } from "./command-context.ts";
import { CommandAuthorizer } from "./command-authorizer.ts";
import * as control from "./control-commands.ts";
import { beginDeleteRange, continueDeleteRange, deleteKey, increment, put } from "./key-commands.ts";
import { LeaseChanges } from "./lease-changes.ts";
import { TxnGrowth } from "./txn-growth.ts";
import { TxnExecutor } from "./txn.ts";
import * as header from "../commands/command-header.ts";
import { commandSetOf, type KernelOpcode } from "../commands/command-table.ts";
import type { CommandSet } from "../declarations/command-set.ts";
import { LEASE_ID_BYTES } from "../table/lease-id.ts";

/**
 * Once an entry has expired this many keys, it expires no more leases, which bounds the delay to
 * its commands. The remaining due leases expire with the next entry.
 * Replicated.
 */
export const EXPIRED_KEYS_MAX = 1_000;
/** An entry starts no further step of maintenance after this many writes, which take a few milliseconds. Replicated. */
export const MAINTENANCE_WRITES_MAX = 1_000;
/** Nor after writing this much, so that most of its budget is left to its commands. Replicated. */
const MAINTENANCE_BYTES_MAX = 4 << 20;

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
  /** The feature level whose rules apply to this entry (feature-levels.ts). */
  readonly featureLevel: number;
  /** The session and sequence numbers of the commands, or undefined if they have no session. */
  readonly session?: BatchSession | undefined;
  /** The callers of the commands (auth/caller.ts). If absent, all commands belong to the application. */
  readonly callers?: Uint8Array | undefined;
  /** Set if the entry is a time mark: the wall-clock time at `clockMs` (state/revision-times.ts). */
  readonly wallMs?: number | undefined;
  /** The length of the outage that the entry ends, if any. Leases are extended before any of them expires. */
  readonly outageMs?: number | undefined;
}

/** One per state machine. Call begin(), then step() until it returns true. */
export class EntryApplier {
  /** The entry being applied. */
  entry: MachineEntry | undefined = undefined;
  /** The revision before the current or last entry. */
  revisionBefore = 1;
  /** The oldest revision whose values the entry's results may have omitted. */
  omittedRevision = 1;
  /** Whether the current or last entry has a command on leased records, even a duplicate. Only set if its results are wanted. */
  hasLeasedWrite = false;
  onLeasedCommand: ((command: CommandContext["commands"]) => void) | undefined = undefined;
  readonly #context: CommandContext;
  readonly #pins: Pins;
  readonly #onAuthChanged: control.AuthChangeListener;
  readonly #callers: CallerReader = new CallerReader();
  readonly #authorizer: CommandAuthorizer;
  readonly #leaseChanges: LeaseChanges;
  readonly #txnReader: TxnReader = new TxnReader();
  #txn: TxnExecutor | undefined = undefined;
  /** Whether a caller is waiting for this entry's results. */
  #wantsResults = false;
  #revisionBeforeCommand = 0;
  #commandsDone = 0;
  #expiryDone = false;
  #expiredKeys = 0;
  /** The sequence number at which this entry's maintenance ends. */
  #maintenanceEnd = 0;
  /** The same for the evictable records, or 0 once it has ended. They have their own budget, because a backup lacks them. */
  #evictionEnd = 0;
  /** The cost of the unversioned writes that the slice budget has not been charged for yet, in records. */
  #unchargedCost = 0;

  constructor(context: CommandContext, pins: Pins, onAuthChanged: control.AuthChangeListener) {
    this.#context = context;
    this.#pins = pins;
    this.#onAuthChanged = onAuthChanged;
    this.#authorizer = new CommandAuthorizer(context.data, context.features);
    this.#leaseChanges = new LeaseChanges(context.data);
  }

  /**
   * Whether a command is partially applied, in which case the table holds records newer than the
   * current revision.
   */
  get isInsideCommand(): boolean {
    return this.#leaseChanges.isRemoving || this.#context.writer.isDeleting || this.#txn !== undefined;
  }

  begin(entry: MachineEntry, wantsResults: boolean): void {
    assert(this.entry === undefined, "the previous entry must be finished before the next begins");
    const context = this.#context;
    this.entry = entry;
    this.revisionBefore = this.omittedRevision = context.revision;
    this.#wantsResults = wantsResults;
    this.hasLeasedWrite = false;
    this.#commandsDone = 0;
    this.#expiryDone = false;
    this.#expiredKeys = 0;
    this.#maintenanceEnd = context.data.unversioned.sequence + MAINTENANCE_WRITES_MAX;
    this.#evictionEnd = context.data.evictable.sequence + MAINTENANCE_WRITES_MAX;
    this.#callers.open(entry.callers);
    context.index = entry.index;
    context.featureLevel = entry.featureLevel;
    context.clockMs = Math.max(context.clockMs, entry.clockMs);
    if (entry.wallMs !== undefined) context.data.markTime(entry.wallMs, context.clockMs, context.revision);
    this.#leaseChanges.beginExtension(entry.outageMs ?? 0);
    context.wantsResult = wantsResults;
    context.beginEntry();
    context.results.beginEntry();
    context.sessions.beginEntry(entry.session, context.clockMs, wantsResults);
    if (entry.commands !== undefined) context.commands.open(entry.commands, entry.featureLevel);
  }

  /** Processes up to `maxRecords` commands and keys. Returns true when the entry is finished. */
  step(maxRecords: number): boolean {
    const { entry } = this;
    const context = this.#context;
    assert(entry !== undefined, "begin() must be called before step()");
    let budget = Math.max(1, maxRecords);
    while (budget > 0) {
      if (this.#unchargedCost > 0) {
        budget -= this.#unchargedCost;
        this.#unchargedCost = 0;
      } else if (this.#leaseChanges.isExtending) {
        budget = this.#leaseChanges.stepExtension(budget);
      } else if (this.#leaseChanges.isRemoving) {
        budget = this.#removeLease(budget);
      } else if (this.#leaseChanges.isRenewing) {
        budget = this.#renewLeases(budget);
      } else if (this.#txn !== undefined) {
        budget = this.#runTxn(this.#txn, budget);
      } else if (context.writer.isDeleting) {
        budget = continueDeleteRange(context, budget);
      } else if (this.#authorizer.isInProgress) {
        budget = this.#authorizer.step(budget);
        if (!this.#authorizer.isInProgress) this.#execute();
      } else if (context.data.usageCounters.isCounting) {
        budget = context.data.usageCounters.count(budget);
      } else if (this.#expiryDone && this.#evictionEnd > 0) {
        this.#maintainEvictable();
      } else if (this.#expiryDone) {
        const { keptBytes } = context;
        if (!this.#runCommand(entry)) {
          this.#finish();
          return true;
        }
        budget -= 1 + ((context.keptBytes - keptBytes) >>> TXN_COPY_BYTES_PER_RECORD_LOG2);
      } else {
        this.#beginExpiry();
      }
    }
    return false;
  }

  /** See KvMachine.skipRestOfEntry(). */
  skipRest(): void {
    this.#expiryDone = true;
    this.#evictionEnd = 0;
    this.#commandsDone = COMMANDS_MAX;
  }

  #finish(): void {
    const context = this.#context;
    context.features.onEntryEnd();
    this.entry = undefined;
    this.#callers.open(undefined);
    context.commands.close();
    context.writer.release();
    // However low the history limits are, the last entry's changes stay watchable and the current
    // revision stays readable.
    context.data.history.trim(Math.min(this.revisionBefore, context.revision - 1));
  }

  #beginExpiry(): void {
    const { data, clockMs, features } = this.#context;
    const id = this.#expiredKeys < EXPIRED_KEYS_MAX ? data.leases.due(clockMs) : undefined;
    if (id !== undefined) return this.#beginRemoval(id, "expiry");
    const { cost } = features;
    const isSpent = data.unversioned.sequence >= this.#maintenanceEnd || this.#context.writtenBytes >= MAINTENANCE_BYTES_MAX;
    this.#expiryDone = isSpent || !features.runMaintenanceStep();
    this.#unchargedCost = features.cost - cost;
  }

  #maintainEvictable(): void {
    const { data, features } = this.#context;
    const { cost } = features;
    if (data.evictable.sequence >= this.#evictionEnd || !features.runEvictableStep()) this.#evictionEnd = 0;
    this.#unchargedCost = features.cost - cost;
  }

  /** A change to users or roles may revoke the permission to read a leased record, if there are any records. */
  #affectsLeases(op: number): boolean {
    if (op !== header.OP_AUTH) return commandSetOf(op)?.declaration.isLeased === true;
    const { unversioned, evictable } = this.#context.data;
    return unversioned.sequence + evictable.sequence > 0;
  }

  #beginRemoval(id: string, cause: "expiry" | "revocation"): void {
    this.#leaseChanges.beginRemoval(id, cause);
    this.#context.features.onLeaseRemoved(id, cause);
  }

  /** Deletes keys of the lease being removed, all at the same revision. */
  #removeLease(initialBudget: number): number {
    const context = this.#context;
    const leaseChanges = this.#leaseChanges;
    const budget = leaseChanges.stepRemoval(initialBudget, context.revision + 1);
    if (leaseChanges.isRemoving) return budget;
    const { cause, deleted } = leaseChanges;
    if (deleted > 0) context.revision++;
    if (cause === "expiry") this.#expiredKeys += Math.max(1, deleted);
    else context.complete(header.OP_LEASE_REVOKE);
    return budget;
  }

  #renewLeases(initialBudget: number): number {
    const { results, wantsResult, clockMs, revision } = this.#context;
    const budget = this.#leaseChanges.stepRenewal(initialBudget, clockMs, wantsResult ? results : undefined);
    if (!this.#leaseChanges.isRenewing && wantsResult) results.endRenewal(revision);
    return budget;
  }

  /** Completes the last command and starts the next. Returns false if there is none. */
  #runCommand(entry: MachineEntry): boolean {
    const context = this.#context;
    const { commands, sessions, results } = context;
    if (context.caller !== undefined) this.#recordAuthor(context.caller);
    if (sessions.isInProgress) {
      sessions.end(commands.op, context.revision);
      context.wantsResult = this.#wantsResults;
    }
    if (entry.commands === undefined || this.#commandsDone >= Math.min(entry.count, COMMANDS_MAX)) return false;
    let rejection = commands.next();
    if (rejection === "end") return false;
    context.command = this.#commandsDone++;
    if (this.#commandsDone === entry.count) results.beginLastCommand();
    context.caller = this.#callers.next();
    this.#revisionBeforeCommand = context.revision;
    if (context.caller !== undefined && entry.session !== undefined && control.isForeignSession(context, entry.session))
      rejection ??= "sessionNotFound";
    if (rejection !== undefined) {
      context.reject(rejection);
      return true;
    }
    if ((this.#wantsResults || this.onLeasedCommand !== undefined) && this.#affectsLeases(commands.op)) {
      this.hasLeasedWrite = true;
      this.onLeasedCommand?.(commands);
    }
    if (entry.session !== undefined) {
      // Every member encodes the result for the session to cache, even if no local caller is
      // waiting. For a plain put, the revision is enough.
      const isPlain =
        commands.op === header.OP_PUT && (commands.flags & (header.FLAG_PREV_KV | header.FLAG_COUNT_SIBLINGS)) === 0;
      if (!sessions.begin(commands, context.command, isPlain, context.revision)) return true;
      if (!isPlain) context.wantsResult ||= sessions.isInProgress;
    }
    if (this.#wantsResults && !sessions.isInProgress) results.beginResult();
    this.#authorizer.begin(commands, context.caller);
    if (!this.#authorizer.isInProgress) this.#execute();
    return true;
  }

  /** Records the author of the last command's revision. A command writes at most one revision. */
  #recordAuthor({ user }: Caller): void {
    const context = this.#context;
    context.caller = undefined;
    if (user !== "" && context.revision > this.#revisionBeforeCommand) context.data.authors.record(context.revision, user);
  }

  /** Executes the current command unless it was denied. */
  #execute(): void {
    const context = this.#context;
    const { denial } = this.#authorizer;
    if (denial !== undefined) return context.reject(denialToRejectionCode(denial));
    const commandSet = commandSetOf(context.commands.op);
    if (commandSet !== undefined) return this.#applyRecordCommand(commandSet);
    // Validation has rejected every other opcode.
    const op = context.commands.op as KernelOpcode;
    switch (op) {
      case header.OP_PUT:
      case header.OP_COMPARE_AND_SWAP:
        return put(context);
      case header.OP_AUTH:
        return control.applyAuthChange(context, this.#onAuthChanged);
      case header.OP_DELETE_RANGE:
        return beginDeleteRange(context);
      case header.OP_DELETE_KEY:
        return deleteKey(context);
      case header.OP_TXN:
        return this.#beginTxn();
      case header.OP_STORAGE_QUOTA:
        return control.setStorageQuota(context);
      case header.OP_INCREMENT:
        return increment(context);
      case header.OP_COMPACT:
        return control.compact(context);
      case header.OP_FREE_HISTORY:
        return control.freeHistory(context);
      case header.OP_HISTORY_LIMITS:
        return control.limitHistory(context);
      case header.OP_LEASE_GRANT:
        return control.applyLeaseGrant(context);
      case header.OP_LEASE_DRAIN:
        return control.applyLeaseDrain(context);
      case header.OP_LEASE_RENEW:
        return this.#beginRenewal();
      case header.OP_LEASE_REVOKE:
        return this.#beginRevocation();
      case header.OP_NO_SPACE:
        return control.rejectForSpace(context);
      case header.OP_SESSION_OPEN:
        return control.openSession(context);
      case header.OP_SESSION_CLOSE:
        return control.closeSession(context);
      default:
        assert(false, `opcode ${String(op satisfies never)} has no applier`);
    }
  }

  #applyRecordCommand(commandSet: CommandSet): void {
    const { features, commands } = this.#context;
    const { cost } = features;
    features.apply(commandSet, commands);
    this.#unchargedCost = features.cost - cost;
  }

  #beginRenewal(): void {
    const { commands, results, wantsResult } = this.#context;
    this.#leaseChanges.beginRenewal(commands.value(), this.#authorizer.deniedLeases);
    if (wantsResult) results.beginRenewal(commands.valueBytes / LEASE_ID_BYTES);
  }

  /** A lease that is due but not yet removed can still be revoked, which deletes its keys now. */
  #beginRevocation(): void {
    const context = this.#context;
    const id = context.commands.lease!;
    if (context.data.leases.has(id)) this.#beginRemoval(id, "revocation");
    else context.reject("leaseNotFound", id);
  }

  #beginTxn(): void {
    const context = this.#context;
    const { data, results } = context;
    const txn = context.commands.txn(this.#txnReader);
    if (typeof txn === "string") return context.reject(txn);
    const rejection = checkTxn(txn, TXN_OPS_CEILING);
    if (rejection !== undefined) return context.reject(rejection);
    const txnContext = {
      data,
      pins: this.#pins,
      revision: context.revision,
      readableFrom: context.readableFrom,
      writer: context.writer,
      records: context.features.txn,
      maxKeptBytes: KEPT_BYTES_MAX - context.keptBytes,
      results: context.wantsResult ? results.beginTxn() : undefined,
      resultsEnd: results.maxBytes,
      inlineEnd: results.inlineEnd,
      isNewest: undefined,
    };
    this.#txn = new TxnExecutor(txnContext, txn, data.usageCounters.isActive ? new TxnGrowth(data, context.user) : undefined);
  }

  #runTxn(executor: TxnExecutor, initialBudget: number): number {
    const context = this.#context;
    const { results } = context;
    const budget = executor.step(initialBudget);
    if (!executor.isDone) return budget;
    this.#txn = undefined;
    this.omittedRevision = Math.min(this.omittedRevision, executor.omittedRevision);
    context.keptBytes += executor.keptBytes;
    context.revision = executor.revision;
    if (!context.wantsResult) return budget;
    if (executor.rejection === undefined) {
      results.endTxn(context.revision, executor);
    } else {
      const { excess } = executor.rejection;
      results.discardTxn();
      if (excess !== undefined) results.rejectNoSpace(context.revision, excess);
      else results.reject(header.OP_TXN, context.revision, executor.rejection);
    }
    return budget;
  }
}
