/**
 * Executes one transaction in slices. Its comparisons first select the path (txn-planner.ts), then
 * every precondition on that path is checked, and only then is anything written. A transaction is
 * therefore either rejected or applied as a whole. Readers see its changes only once the state
 * machine publishes its revision.
 *
 * All writes share one revision, and their events follow the order of the operations. Reads see the
 * transaction's own earlier writes, and are skipped if no caller on this member is waiting for the
 * results. Read-only transactions run the same code outside the log, at a revision that they pin.
 */
import { assert } from "../../assert.ts";
import type { ByteWriter } from "../../bytes.ts";
import { TXN_KEYS_MAX, TXN_COPY_BYTES_PER_RECORD_LOG2 } from "../../limits.ts";
import type { LimitExcess, CommandRejection } from "../rejections.ts";
import { LEASE_IMPLICIT, type NewLease } from "../state/lease-table.ts";
import { RECORD_OVERHEAD_BYTES } from "../table/logical-bytes.ts";
import { isOmitted, writeResultKv, writeUnpackedKv } from "../table/packed-kv.ts";
import type { Pins } from "../table/pins.ts";
import { RangeReader } from "../reads/range-reader.ts";
import type { RangeRequest } from "../commands/range-request.ts";
import type { MvccStore } from "../state/mvcc-store.ts";
import { liveAsOf, type RecordRef, type Table } from "../table/table.ts";
import { KIND_DELETE, KIND_GET, KIND_INCREMENT, KIND_PUT, KIND_RANGE, KIND_TXN, KIND_RECORD } from "../commands/txn-codec.ts";
import {
  isOneKey,
  type TxnCommand,
  type TxnDelete,
  type TxnCommandOp,
  type TxnIncrement,
  type TxnPut,
  type TxnRecordOp,
} from "../commands/txn-command.ts";
import type { KeyWriter, PreviousSink } from "./key-writer.ts";
import type { TxnGrowth } from "./txn-growth.ts";
import { TxnPlanner, type PlannedTxn } from "./txn-planner.ts";
import { TxnScanCost } from "./txn-scan-cost.ts";
import { OP_RESULT_MORE, OP_RESULT_SUCCEEDED, closeOpResult, openOpResult } from "../results/txn-result.ts";
import type { TxnMachine } from "../state/feature-machine.ts";

export interface TxnContext {
  readonly data: MvccStore;
  readonly pins: Pins;
  /** The store's revision when the transaction starts. */
  readonly revision: number;
  /** The oldest revision that a range may request. */
  readonly readableFrom: number;
  /** Performs the writes. Undefined for a read-only transaction. */
  readonly writer: KeyWriter | undefined;
  /** Applies the commands of features. Undefined for a read-only transaction. */
  readonly records?: Required<TxnMachine> | undefined;
  /** Limit on the total size of the values that the puts keep. */
  readonly maxKeptBytes: number;
  /**
   * The buffer for the results, and the length that it may grow to. `results` is undefined if no
   * caller is waiting.
   */
  readonly results: ByteWriter | undefined;
  readonly resultsEnd: number;
  /** Long values that would extend past this offset are omitted. By default, none are. */
  readonly inlineEnd?: number | undefined;
  /**
   * For a transaction that reads concurrently with writes, returns whether the table currently
   * holds nothing newer than `revision`. Undefined if there are no concurrent writes.
   */
  readonly isNewest: (() => boolean) | undefined;
}

/**
 * A stack frame: a transaction in progress, with the positions of its next operation and next
 * nested transaction.
 */
interface TxnFrame {
  readonly plan: PlannedTxn;
  at: number;
  nested: number;
  /** The offset of its result, or -1 for the outermost transaction, which has no result of its own. */
  resultAt: number;
}

type TxnPhase = "plan" | "check" | "measure" | "limits" | "run" | "done";

const NO_FRAMES: TxnFrame[] = [];

/** Call step() until `isDone` is true. */
export class TxnExecutor implements PreviousSink {
  /** A rejected transaction writes nothing. */
  rejection: (CommandRejection & { readonly excess: LimitExcess | undefined }) | undefined = undefined;
  /** Whether the transaction has written a key and therefore creates a revision. */
  changed = false;
  /** Whether the results exceeded the size limit, in which case all of them are omitted. */
  truncated = false;
  omitsValues = false;
  /** The oldest revision at which a range has omitted values. */
  omittedRevision: number = Number.POSITIVE_INFINITY;
  /** Total size of the values that the puts kept. */
  keptBytes = 0;
  readonly #context: TxnContext;
  readonly #planner: TxnPlanner;
  readonly #results: ByteWriter | undefined;
  readonly #resultsStart: number;
  #phase: TxnPhase = "plan";
  #frames: TxnFrame[] = NO_FRAMES;
  /**
   * An upper bound on what the puts add. If it exceeds capacity, the "measure" phase computes the
   * exact growth.
   */
  #keys = 0;
  #bytes = 0;
  #plannedKeptBytes = 0;
  #leases: Omit<NewLease, "kind">[] | undefined = undefined;
  /** The extra cost of the current operation, in records. */
  #extraCost = 0;
  #resultItems = 0;
  #rangeReader: RangeReader | undefined = undefined;
  #opResultStart = 0;
  /** Created at the first range of a logged transaction. */
  #scanCost: TxnScanCost | undefined = undefined;

  /** The error for the first range that requests an unreadable revision. */
  #revisionError: { readonly code: "future" | "compacted"; readonly revision: number } | undefined = undefined;

  readonly #growth: TxnGrowth | undefined;

  /** `growth` is needed only if some user or prefix has a key or byte limit. */
  constructor(context: TxnContext, txn: TxnCommand, growth?: TxnGrowth) {
    this.#growth = growth;
    this.#context = context;
    this.#planner = new TxnPlanner(context.data.table, txn, context.revision);
    this.#results = context.results;
    this.#resultsStart = context.results?.length ?? 0;
  }

  get isDone(): boolean {
    return this.#phase === "done";
  }

  /** Whether the outermost transaction's comparisons held. Valid once the path is known. */
  get succeeded(): boolean {
    return this.#planner.root.succeeded;
  }

  /** The revision that the transaction currently sees. */
  get revision(): number {
    return this.#context.revision + (this.changed ? 1 : 0);
  }

  /** Whether the transaction is in the log, and thus blocks all later entries until it finishes. */
  get #blocksLog(): boolean {
    return this.#context.isNewest === undefined;
  }

  get #writer(): KeyWriter {
    const { writer } = this.#context;
    assert(writer !== undefined, "only a transaction in the log writes");
    return writer;
  }

  /** Processes up to `budget` comparisons, operations and keys, and returns the remaining budget. */
  step(initialBudget: number): number {
    let budget = initialBudget;
    if (this.#phase === "plan") {
      budget = this.#planner.step(budget);
      if (this.#blocksLog && this.#planner.keys > TXN_KEYS_MAX) this.#reject({ code: "txnKeys" });
      else if (!this.#planner.isDone) return 0;
      else this.#begin("check");
    }
    while (budget > 0 && this.#phase !== "done") {
      if (this.#scanCost?.isDone === false) {
        budget = this.#scanCost.step(budget);
        continue;
      }
      if (this.#phase === "limits") budget = this.#checkUsageLimits(this.#growth!, budget);
      else if (this.#context.writer?.isDeleting === true) budget = this.#deleteKeys(budget);
      else if (this.#rangeReader !== undefined) budget = this.#readRange(this.#rangeReader, budget);
      else {
        this.#runNextOp();
        budget -= 1 + this.#extraCost;
        this.#extraCost = 0;
      }
    }
    return budget;
  }

  /** Aborts the transaction. Allowed only before its first write. */
  cancel(): void {
    this.#rangeReader?.cancel();
    this.#rangeReader = undefined;
    this.#phase = "done";
  }

  #begin(phase: TxnPhase): void {
    this.#phase = phase;
    this.#context.writer?.rewind();
    const { root } = this.#planner;
    this.#frames = [{ plan: root, at: 0, nested: 0, resultAt: -1 }];
    if (phase === "check") this.#context.records?.beginTxn();
    if (phase === "run") this.#results?.u32(root.ops.length);
  }

  /** Runs the path's next operation in the current phase, or starts the next phase. */
  #runNextOp(): void {
    const frame = this.#frames.at(-1)!;
    const op = frame.plan.ops[frame.at++];
    if (op === undefined) this.#leave(frame);
    else if (op.kind === "txn") this.#enter(frame);
    else if (this.#phase === "check") this.#check(op);
    else if (this.#phase === "measure") this.#measure(op);
    else this.#run(op);
  }

  /**
   * Prepares a write, or rejects the transaction and returns false. Every phase gets the same
   * outcome, because no other operation on the path writes this key.
   */
  #prepare(op: TxnPut | TxnIncrement): boolean {
    const writer = this.#writer;
    writer.select(op.key, op.lease, op.ttlMs);
    const rejectionCode =
      op.kind === "put"
        ? writer.preparePut(op.ignoreValue ? undefined : op.value, op.ignoreLease)
        : writer.prepareIncrement(op.by);
    if (rejectionCode !== undefined) this.#reject({ code: rejectionCode });
    return rejectionCode === undefined;
  }

  #enter(frame: TxnFrame): void {
    const plan = frame.plan.nested[frame.nested++]!;
    const resultAt =
      this.#phase === "run" && this.#results !== undefined && !this.truncated ? openOpResult(this.#results, KIND_TXN) : -1;
    this.#frames.push({ plan, at: 0, nested: 0, resultAt });
  }

  #leave(frame: TxnFrame): void {
    this.#frames.pop();
    if (frame.resultAt >= 0 && !this.truncated) {
      const { plan } = frame;
      const flags = plan.succeeded ? OP_RESULT_SUCCEEDED : 0;
      closeOpResult(this.#results!, frame.resultAt, { flags, items: plan.ops.length, revision: this.revision, number: 0 });
    }
    if (this.#frames.length > 0) return;
    const { data } = this.#context;
    switch (this.#phase) {
      case "check":
        if (this.#revisionError !== undefined) return this.#reject(this.#revisionError);
        if (this.#scanCost !== undefined && this.#scanCost.keys + this.#planner.keys > TXN_KEYS_MAX)
          return this.#reject({ code: "txnKeys" });
        if (data.checkCapacity(this.#keys, this.#bytes) === undefined) return this.#onCapacityChecked();
        this.#keys = 0;
        this.#bytes = 0;
        return this.#begin("measure");
      case "measure": {
        const rejection = data.checkCapacity(this.#keys, this.#bytes);
        return rejection === undefined ? this.#onCapacityChecked() : this.#reject({ code: rejection });
      }
      default:
        this.#context.records?.endTxn();
        this.#phase = "done";
    }
  }

  #onCapacityChecked(): void {
    if (this.#growth === undefined) this.#begin("run");
    else this.#phase = "limits";
  }

  #checkUsageLimits(growth: TxnGrowth, initialBudget: number): number {
    const budget = growth.step(initialBudget);
    if (!growth.isDone) return 0;
    const excess = growth.excess();
    if (excess === undefined) this.#begin("run");
    else this.#reject({ code: excess.code }, excess);
    return budget;
  }

  #reject(rejection: CommandRejection, excess?: LimitExcess): void {
    this.rejection = { ...rejection, excess };
    this.#phase = "done";
  }

  #check(op: TxnCommandOp): void {
    if (op.kind === "put" || op.kind === "increment") this.#checkWrite(op);
    else if (op.kind === "range") this.#checkRange(op.request);
    else if (op.kind === "delete") this.#growth?.delete(op.where);
    else if (op.kind === "record") this.#checkRecordOp(op);
  }

  /**
   * Checks a feature's command against the records as they were before the transaction. Several commands can therefore overshoot
   * a limit together, but by no more than the transaction's size.
   */
  #checkRecordOp({ key, command }: TxnRecordOp): void {
    const records = this.#context.records!;
    const rejection = records.checkInTxn(key, command);
    if (rejection !== undefined) return this.#reject(rejection);
    const growth = this.#growth && records.growthInTxn(key, command);
    if (growth !== undefined) this.#growth!.add(growth.key, growth);
  }

  #runRecordOp({ key, command }: TxnRecordOp): void {
    const { records, data } = this.#context;
    const { sequence } = data.unversioned;
    const outcome = records!.runInTxn(key, command);
    this.#extraCost += data.unversioned.sequence - sequence;
    this.#openResult(KIND_RECORD);
    if (typeof outcome === "object" && this.#results !== undefined && !this.truncated) {
      const kv = { key: outcome, value: new Uint8Array(0), createRevision: 0, modRevision: 0, version: 0 };
      writeUnpackedKv(this.#results, { ...kv, lease: undefined });
      this.#resultItems++;
    }
    this.#closeResult(outcome === true ? OP_RESULT_SUCCEEDED : 0, 0);
  }

  #checkRange(request: RangeRequest): void {
    const context = this.#context;
    const revision = request.revision ?? context.revision;
    // Defer the error until all puts have been checked, because etcd reports put errors first.
    if (revision > context.revision) this.#revisionError ??= { code: "future", revision: context.revision };
    else if (revision < context.readableFrom) this.#revisionError ??= { code: "compacted", revision: context.readableFrom };
    else if (this.#blocksLog) {
      this.#scanCost ??= new TxnScanCost(context.data, context.revision);
      this.#scanCost.add(request);
    }
  }

  #checkWrite(op: TxnPut | TxnIncrement): void {
    if (!this.#prepare(op)) return;
    const writer = this.#writer;
    this.#growth?.put(writer);
    this.#keys++;
    // Charge a kept value in full for now. The "measure" phase corrects this if necessary.
    this.#bytes += RECORD_OVERHEAD_BYTES + writer.key.length + writer.value.length + writer.keptBytes;
    this.#plannedKeptBytes += writer.keptBytes;
    if (this.#plannedKeptBytes > this.#context.maxKeptBytes) return this.#reject({ code: "keptBytes" });
    const rejection = writer.checkLease();
    if (rejection !== undefined) return this.#reject(rejection);
    const id = writer.lease;
    if (id === undefined) return;
    const { leases } = this.#context.data;
    this.#leases ??= [];
    this.#leases.push({ id, ttlMs: leases.ttlOf(id)!, dueMs: leases.dueOf(id)!, principal: leases.principalOf(id) });
  }

  /** Computes how much the operation grows the data, without crediting the transaction's own deletions. */
  #measure(op: TxnCommandOp): void {
    if ((op.kind !== "put" && op.kind !== "increment") || !this.#prepare(op)) return;
    const { key, value } = this.#writer;
    const { keys, bytes } = this.#context.data.growthOf(key, value.length);
    this.#keys += keys;
    this.#bytes += keys * RECORD_OVERHEAD_BYTES + Math.max(0, bytes);
  }

  #run(op: TxnCommandOp): void {
    switch (op.kind) {
      case "put":
      case "increment":
        return this.#write(op);
      case "delete":
        return this.#delete(op);
      case "get":
        return this.#get(op.key);
      case "range":
        return this.#beginRange(op.request);
      case "record":
        return this.#runRecordOp(op);
      case "txn":
    }
  }

  #write(op: TxnPut | TxnIncrement): void {
    const writer = this.#writer;
    const isPrepared = this.#prepare(op);
    assert(isPrepared, "a write that passed its checks can be applied");
    if (writer.lease !== undefined) this.#reinstateLease(writer.lease);
    const replaced = writer.apply(this.#context.revision + 1);
    this.changed = true;
    this.keptBytes += writer.keptBytes;
    this.#extraCost += writer.keptBytes >>> TXN_COPY_BYTES_PER_RECORD_LOG2;
    this.#openResult(op.kind === "put" ? KIND_PUT : KIND_INCREMENT);
    if (op.kind === "put" && op.prevKv && replaced !== 0) this.addKv(this.#context.data.table, replaced);
    this.#closeResult(0, op.kind === "put" ? 0 : writer.sum);
  }

  /**
   * Reinstates the lease that a put refers to if this transaction removed it. A lease created by a
   * put is removed with its last key, which an earlier operation may have overwritten. The put may
   * still use the lease because it existed when the transaction started.
   */
  #reinstateLease(id: string): void {
    const { leases } = this.#context.data;
    if (leases.has(id)) return;
    const leaseParams = this.#leases?.find((lease) => lease.id === id);
    if (leaseParams !== undefined) leases.add({ ...leaseParams, kind: LEASE_IMPLICIT });
  }

  #delete({ where, prevKv }: TxnDelete): void {
    const previous = prevKv && this.#results !== undefined ? this : undefined;
    this.#openResult(KIND_DELETE);
    if (!isOneKey(where)) return this.#writer.beginDeletion(where, previous);
    const deleted = this.#writer.deleteKey(where, this.#context.revision + 1, previous);
    this.changed ||= deleted > 0;
    this.#closeResult(0, deleted);
  }

  #deleteKeys(initialBudget: number): number {
    const writer = this.#writer;
    const budget = writer.deleteSome(initialBudget, this.#context.revision + 1);
    // deleteSome() has already charged the budget for copying the previous values.
    this.#extraCost = 0;
    this.changed ||= writer.deleted > 0;
    if (!writer.isDeleting) this.#closeResult(0, writer.deleted);
    return budget;
  }

  #get(key: Uint8Array): void {
    if (this.#results === undefined || this.truncated) return;
    const { table } = this.#context.data;
    const ref = liveAsOf(table, table.find(key), this.revision);
    this.#openResult(KIND_GET);
    if (ref !== 0) this.addKv(table, ref);
    this.#closeResult(0, ref === 0 ? 0 : 1);
  }

  #beginRange(request: RangeRequest): void {
    const results = this.#results;
    const context = this.#context;
    if (results === undefined || this.truncated) return;
    const { table } = context.data;
    const revision = request.revision ?? this.revision;
    const newest = revision === this.revision && (context.isNewest === undefined || context.isNewest());
    const view = { table, revision, newest, pin: context.pins.acquire(revision) };
    const maxResponseBytes = Math.max(0, context.resultsEnd - results.length);
    const maxInlineBytes = context.inlineEnd === undefined ? undefined : context.inlineEnd - results.length;
    this.#rangeReader = new RangeReader(view, table, request, { maxResponseBytes, maxInlineBytes });
  }

  #readRange(reader: RangeReader, budget: number): number {
    if (!reader.step(budget)) return 0;
    this.#rangeReader = undefined;
    const result = reader.result();
    if ("rejected" in result) {
      this.#truncateResults();
      return 0;
    }
    this.#openResult(KIND_RANGE);
    this.omitsValues ||= reader.omitsValues;
    if (reader.omitsValues) this.omittedRevision = Math.min(this.omittedRevision, result.revision);
    this.#results!.raw(result.kvs);
    this.#resultItems = result.returned;
    this.#closeResult(result.more ? OP_RESULT_MORE : 0, result.count);
    // The range read does not report how much of the budget it used, so assume all of it.
    return 0;
  }

  #openResult(kind: number): void {
    if (this.#results === undefined || this.truncated) return;
    this.#opResultStart = openOpResult(this.#results, kind);
    this.#resultItems = 0;
  }

  /** Adds a record to the current operation's result. */
  addKv(table: Table, ref: RecordRef): void {
    const results = this.#results;
    const context = this.#context;
    if (results === undefined || this.truncated) return;
    const omitsValue = context.inlineEnd !== undefined && isOmitted(results, table, ref, context.inlineEnd);
    const valueBytes = omitsValue ? 0 : table.valueBytes(ref);
    if (results.length + valueBytes > context.resultsEnd) return this.#truncateResults();
    writeResultKv(results, table, ref, omitsValue);
    this.omitsValues ||= omitsValue;
    this.#extraCost += valueBytes >>> TXN_COPY_BYTES_PER_RECORD_LOG2;
    this.#resultItems++;
  }

  #closeResult(flags: number, number: number): void {
    if (this.#results === undefined || this.truncated) return;
    if (this.#results.length > this.#context.resultsEnd) return this.#truncateResults();
    closeOpResult(this.#results, this.#opResultStart, { flags, items: this.#resultItems, revision: this.revision, number });
  }

  #truncateResults(): void {
    this.truncated = true;
    this.#results!.length = this.#resultsStart;
  }
}
