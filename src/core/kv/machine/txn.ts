/**
 * Executes one transaction in slices. Its comparisons first select the path (txn-plan.ts), then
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
import { TXN_KEYS_MAX } from "../limits.ts";
import type { LimitExcess, RefusalCode } from "../refusals.ts";
import { LEASE_OF_PUT } from "../state/lease-table.ts";
import { RECORD_OVERHEAD_BYTES } from "../table/logical-bytes.ts";
import { isOmitted, writeResultKv } from "../table/packed-kv.ts";
import type { Pins } from "../table/pins.ts";
import { RangeReading } from "../reads/range.ts";
import type { RangeRequest } from "../commands/range-request.ts";
import type { RevisionedData } from "../state/state.ts";
import type { RecordRef, Table } from "../table/table.ts";
import { KIND_DELETE, KIND_GET, KIND_INCREMENT, KIND_PUT, KIND_RANGE, KIND_TXN } from "../commands/txn-codec.ts";
import {
  isOneKey,
  type TxnCommand,
  type TxnDelete,
  type TxnCommandOp,
  type TxnIncrement,
  type TxnPut,
} from "../commands/txn-command.ts";
import { COPIED_BYTES_A_RECORD_LOG2, type KeyWriter, type PreviousSink } from "./key-writer.ts";
import type { TxnGrowth } from "./txn-growth.ts";
import { TxnPlanning, type PlannedTxn } from "./txn-plan.ts";
import { TxnWeight } from "./txn-weight.ts";
import { ANSWER_MORE, ANSWER_SUCCEEDED, closeAnswer, openAnswer } from "../results/txn-result.ts";

/** The context that a transaction runs in. */
export interface TxnGround {
  readonly data: RevisionedData;
  readonly pins: Pins;
  /** The store's revision when the transaction starts. */
  readonly revision: number;
  /** The oldest revision that a range may request. */
  readonly readableFrom: number;
  /** Performs the writes. Undefined for a read-only transaction. */
  readonly writer: KeyWriter | undefined;
  /** Limit on the total size of the values that the puts keep. */
  readonly keptBytesMax: number;
  /**
   * The buffer for the results, and the length that it may grow to. `answers` is undefined if no
   * caller is waiting.
   */
  readonly answers: ByteWriter | undefined;
  readonly answersEnd: number;
  /** Long values that would end behind this offset are omitted. Default: none is. */
  readonly inlineEnd?: number | undefined;
  /**
   * For a transaction that reads concurrently with writes, returns whether the table currently
   * holds nothing newer than `revision`. Undefined if there are no concurrent writes.
   */
  readonly isNewest: (() => boolean) | undefined;
}

/** Why the transaction was rejected. A rejected transaction writes nothing. */
export interface TxnRefusal {
  readonly code: RefusalCode;
  /**
   * For "compacted" the first readable revision, for "future" the present one, for "userLeasesMax"
   * the user's limit. It is undefined for all other codes, which have a fixed limit.
   */
  readonly max: number | undefined;
  readonly lease: string | undefined;
  readonly excess?: LimitExcess;
}

/**
 * A stack frame: a transaction in progress, with the positions of its next operation and next
 * nested transaction.
 */
interface OpenTxn {
  readonly plan: PlannedTxn;
  at: number;
  nested: number;
  /** The offset of its result, or -1 for the outermost transaction, which has no result of its own. */
  answerAt: number;
}

interface LeaseTerms {
  readonly id: string;
  readonly ttlMs: number;
  readonly dueMs: number;
  readonly owner: string | undefined;
}

type TxnPhase = "plan" | "check" | "room" | "limits" | "run" | "done";

const NO_FRAMES: OpenTxn[] = [];

/** Call step() until `isDone` is true. */
export class TxnRun implements PreviousSink {
  refusal: TxnRefusal | undefined = undefined;
  /** Whether the transaction has written anything and therefore creates a revision. */
  changed = false;
  /** Whether the results exceeded the size limit, in which case all of them are omitted. */
  cut = false;
  omitsValues = false;
  /** The oldest revision at which a range has omitted values. */
  omittedRevision: number = Number.POSITIVE_INFINITY;
  /** Total size of the values that the puts kept. */
  keptBytes = 0;
  readonly #ground: TxnGround;
  readonly #planning: TxnPlanning;
  readonly #answers: ByteWriter | undefined;
  readonly #answersAt: number;
  #phase: TxnPhase = "plan";
  #frames: OpenTxn[] = NO_FRAMES;
  /**
   * An upper bound on what the puts add. If it exceeds capacity, the "room" phase computes the
   * exact growth.
   */
  #keys = 0;
  #bytes = 0;
  #keeping = 0;
  #leases: LeaseTerms[] | undefined = undefined;
  /** The extra cost of the current operation, in records. */
  #cost = 0;
  #previous = 0;
  #reading: RangeReading | undefined = undefined;
  #answerAt = 0;
  /** Created at the first range of a logged transaction. */
  #weight: TxnWeight | undefined = undefined;

  /** The error for the first range that requests an unreadable revision. */
  #unreadable: { readonly code: "future" | "compacted"; readonly max: number } | undefined = undefined;

  readonly #growth: TxnGrowth | undefined;

  /** `growth` is needed only if some user or prefix has a key or byte limit. */
  constructor(ground: TxnGround, txn: TxnCommand, growth?: TxnGrowth) {
    this.#growth = growth;
    this.#ground = ground;
    this.#planning = new TxnPlanning(ground.data.table, txn, { revision: ground.revision, isAlone: this.#holdsUpOthers });
    this.#answers = ground.answers;
    this.#answersAt = ground.answers?.length ?? 0;
  }

  get isDone(): boolean {
    return this.#phase === "done";
  }

  /** Whether the outermost transaction's comparisons held. Valid once the path is known. */
  get succeeded(): boolean {
    return this.#planning.root.succeeded;
  }

  /** The revision that the transaction currently sees. */
  get revision(): number {
    return this.#ground.revision + (this.changed ? 1 : 0);
  }

  /** Whether the transaction is in the log, and thus blocks all later entries until it finishes. */
  get #holdsUpOthers(): boolean {
    return this.#ground.isNewest === undefined;
  }

  get #writer(): KeyWriter {
    const { writer } = this.#ground;
    assert(writer !== undefined, "only a transaction in the log writes");
    return writer;
  }

  /** Processes up to `budget` comparisons, operations and keys, and returns the remaining budget. */
  step(budgetBefore: number): number {
    let budget = budgetBefore;
    if (this.#phase === "plan") {
      budget = this.#planning.step(budget);
      if (this.#holdsUpOthers && this.#planning.keys > TXN_KEYS_MAX) this.#refuse("txnKeys");
      else if (!this.#planning.isDone) return 0;
      else this.#begin("check");
    }
    while (budget > 0 && this.#phase !== "done") {
      if (this.#weight?.isDone === false) {
        budget = this.#weight.step(budget);
        continue;
      }
      if (this.#phase === "limits") budget = this.#judgeGrowth(this.#growth!, budget);
      else if (this.#ground.writer?.isDeleting === true) budget = this.#deleteKeys(budget);
      else if (this.#reading !== undefined) budget = this.#readRange(this.#reading, budget);
      else {
        this.#operate();
        budget -= 1 + this.#cost;
        this.#cost = 0;
      }
    }
    return budget;
  }

  /** Aborts the transaction. Allowed only before its first write. */
  cancel(): void {
    this.#reading?.cancel();
    this.#reading = undefined;
    this.#phase = "done";
  }

  #begin(phase: TxnPhase): void {
    this.#phase = phase;
    this.#ground.writer?.rewind();
    const { root } = this.#planning;
    this.#frames = [{ plan: root, at: 0, nested: 0, answerAt: -1 }];
    if (phase === "run") this.#answers?.u32(root.ops.length);
  }

  /** Runs the path's next operation in the current phase, or starts the next phase. */
  #operate(): void {
    const frame = this.#frames.at(-1)!;
    const op = frame.plan.ops[frame.at];
    if (op === undefined) {
      this.#leave(frame);
      return;
    }
    frame.at++;
    if (op.kind === "txn") this.#enter(frame);
    else if (this.#phase === "check") this.#check(op);
    else if (this.#phase === "room") this.#measure(op);
    else this.#run(op);
  }

  /**
   * Prepares a write, or rejects the transaction and returns false. Every phase gets the same
   * outcome, because no other operation on the path writes this key.
   */
  #prepare(op: TxnPut | TxnIncrement): boolean {
    const writer = this.#writer;
    writer.select(op.key, op.lease, op.ttlMs);
    const fault =
      op.kind === "put"
        ? writer.preparePut(op.ignoreValue ? undefined : op.value, op.ignoreLease)
        : writer.prepareIncrement(op.by);
    if (fault !== undefined) this.#refuse(fault);
    return fault === undefined;
  }

  #enter(frame: OpenTxn): void {
    const plan = frame.plan.nested[frame.nested++]!;
    const answerAt = this.#phase === "run" && this.#answers !== undefined && !this.cut ? openAnswer(this.#answers, KIND_TXN) : -1;
    this.#frames.push({ plan, at: 0, nested: 0, answerAt });
  }

  #leave(frame: OpenTxn): void {
    this.#frames.pop();
    if (frame.answerAt >= 0 && !this.cut) {
      const { plan } = frame;
      const flags = plan.succeeded ? ANSWER_SUCCEEDED : 0;
      closeAnswer(this.#answers!, frame.answerAt, { flags, items: plan.ops.length, revision: this.revision, number: 0 });
    }
    if (this.#frames.length > 0) return;
    const { data } = this.#ground;
    switch (this.#phase) {
      case "check":
        if (this.#unreadable !== undefined) return this.#refuse(this.#unreadable.code, undefined, this.#unreadable.max);
        if (this.#weight !== undefined && this.#weight.keys + this.#planning.keys > TXN_KEYS_MAX) return this.#refuse("txnKeys");
        if (data.lacksRoom(this.#keys, this.#bytes) === undefined) return this.#onRoom();
        this.#keys = 0;
        this.#bytes = 0;
        return this.#begin("room");
      case "room": {
        const full = data.lacksRoom(this.#keys, this.#bytes);
        return full === undefined ? this.#onRoom() : this.#refuse(full);
      }
      default:
        this.#phase = "done";
    }
  }

  #onRoom(): void {
    if (this.#growth === undefined) this.#begin("run");
    else this.#phase = "limits";
  }

  #judgeGrowth(growth: TxnGrowth, budgetBefore: number): number {
    const budget = growth.step(budgetBefore);
    if (!growth.isDone) return 0;
    const excess = growth.excess();
    if (excess === undefined) this.#begin("run");
    else {
      this.refusal = { code: excess.code, max: excess.max, lease: undefined, excess };
      this.#phase = "done";
    }
    return budget;
  }

  #refuse(code: RefusalCode, lease?: string, max?: number): void {
    this.refusal = { code, max, lease };
    this.#phase = "done";
  }

  #check(op: TxnCommandOp): void {
    if (op.kind === "put" || op.kind === "increment") this.#checkWrite(op);
    else if (op.kind === "range") this.#checkRange(op.request);
    else if (op.kind === "delete") this.#growth?.delete(op.where);
  }

  #checkRange(request: RangeRequest): void {
    const ground = this.#ground;
    const revision = request.revision ?? ground.revision;
    // Defer the error until all puts have been checked, because etcd reports put errors first.
    if (revision > ground.revision) this.#unreadable ??= { code: "future", max: ground.revision };
    else if (revision < ground.readableFrom) this.#unreadable ??= { code: "compacted", max: ground.readableFrom };
    else if (this.#holdsUpOthers) {
      this.#weight ??= new TxnWeight(ground.data, ground.revision);
      this.#weight.add(request);
    }
  }

  #checkWrite(op: TxnPut | TxnIncrement): void {
    if (!this.#prepare(op)) return;
    const writer = this.#writer;
    this.#growth?.put(writer);
    this.#keys++;
    // Charge a kept value in full for now. The "room" phase corrects this if necessary.
    this.#bytes += RECORD_OVERHEAD_BYTES + writer.key.length + writer.value.length + writer.keptBytes;
    this.#keeping += writer.keptBytes;
    if (this.#keeping > this.#ground.keptBytesMax) return this.#refuse("keptBytes");
    const rejection = writer.checkLease();
    if (rejection !== undefined) return this.#refuse(rejection.code, rejection.lease, rejection.max);
    const id = writer.lease;
    if (id === undefined) return;
    const { leases } = this.#ground.data;
    this.#leases ??= [];
    this.#leases.push({ id, ttlMs: leases.ttlOf(id)!, dueMs: leases.dueOf(id)!, owner: leases.ownerOf(id) });
  }

  /** Computes how much the operation grows the data, without crediting the transaction's own deletions. */
  #measure(op: TxnCommandOp): void {
    if ((op.kind !== "put" && op.kind !== "increment") || !this.#prepare(op)) return;
    const { key, value } = this.#writer;
    const { keys, bytes } = this.#ground.data.growthOf(key, value.length);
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
      case "txn":
    }
  }

  #write(op: TxnPut | TxnIncrement): void {
    const writer = this.#writer;
    const isPrepared = this.#prepare(op);
    assert(isPrepared, "a write that passed its checks can be applied");
    if (writer.lease !== undefined) this.#keepLease(writer.lease);
    const replaced = writer.apply(this.#ground.revision + 1);
    this.changed = true;
    this.keptBytes += writer.keptBytes;
    this.#cost += writer.keptBytes >>> COPIED_BYTES_A_RECORD_LOG2;
    this.#openAnswer(op.kind === "put" ? KIND_PUT : KIND_INCREMENT);
    if (op.kind === "put" && op.prevKv && replaced !== 0) this.#answerKv(replaced);
    this.#closeAnswer(0, op.kind === "put" ? 0 : writer.sum);
  }

  /**
   * Reinstates the lease that a put refers to if this transaction removed it. A lease created by a
   * put is removed with its last key, which an earlier operation may have overwritten. The put may
   * still use the lease because it existed when the transaction started.
   */
  #keepLease(id: string): void {
    const { leases } = this.#ground.data;
    if (leases.has(id)) return;
    const terms = this.#leases?.find((one) => one.id === id);
    if (terms !== undefined) leases.add({ ...terms, kind: LEASE_OF_PUT });
  }

  #delete({ where, prevKv }: TxnDelete): void {
    const previous = prevKv && this.#answers !== undefined ? this : undefined;
    this.#openAnswer(KIND_DELETE);
    if (!isOneKey(where)) return this.#writer.beginDeletion(where, previous);
    const deleted = this.#writer.deleteKey(where, this.#ground.revision + 1, previous);
    this.changed ||= deleted > 0;
    this.#closeAnswer(0, deleted);
  }

  #deleteKeys(budgetBefore: number): number {
    const writer = this.#writer;
    const budget = writer.deleteSome(budgetBefore, this.#ground.revision + 1);
    // The writer has charged for the previous values.
    this.#cost = 0;
    this.changed ||= writer.deleted > 0;
    if (!writer.isDeleting) this.#closeAnswer(0, writer.deleted);
    return budget;
  }

  addPrevious(_table: Table, ref: RecordRef): void {
    this.#answerKv(ref);
  }

  #get(key: Uint8Array): void {
    if (this.#answers === undefined || this.cut) return;
    const { table } = this.#ground.data;
    const newest = table.find(key);
    const ref = newest === 0 ? 0 : table.asOf(newest, this.revision);
    const isLive = ref !== 0 && table.version(ref) > 0;
    this.#openAnswer(KIND_GET);
    if (isLive) this.#answerKv(ref);
    this.#closeAnswer(0, isLive ? 1 : 0);
  }

  #beginRange(request: RangeRequest): void {
    const answers = this.#answers;
    const ground = this.#ground;
    if (answers === undefined || this.cut) return;
    const { table } = ground.data;
    const revision = request.revision ?? this.revision;
    const newest = revision === this.revision && (ground.isNewest === undefined || ground.isNewest());
    const basis = { table, revision, newest, pin: ground.pins.holdAnyway(revision) };
    const answerBytesMax = Math.max(0, ground.answersEnd - answers.length);
    const inlineBytesMax = ground.inlineEnd === undefined ? undefined : ground.inlineEnd - answers.length;
    this.#reading = new RangeReading(basis, table, request, { answerBytesMax, inlineBytesMax, isAlone: this.#holdsUpOthers });
  }

  #readRange(reading: RangeReading, budget: number): number {
    if (!reading.step(budget)) return 0;
    this.#reading = undefined;
    const result = reading.result();
    if ("refused" in result) {
      this.#cutAnswers();
      return 0;
    }
    this.#openAnswer(KIND_RANGE);
    this.omitsValues ||= reading.omitsValues;
    if (reading.omitsValues) this.omittedRevision = Math.min(this.omittedRevision, result.revision);
    this.#answers!.raw(result.kvs);
    this.#previous = result.returned;
    this.#closeAnswer(result.more ? ANSWER_MORE : 0, result.count);
    // The range read does not report how much of the budget it used, so assume all of it.
    return 0;
  }

  #openAnswer(kind: number): void {
    if (this.#answers === undefined || this.cut) return;
    this.#answerAt = openAnswer(this.#answers, kind);
    this.#previous = 0;
  }

  #answerKv(ref: RecordRef): void {
    const answers = this.#answers;
    const ground = this.#ground;
    if (answers === undefined || this.cut) return;
    const { table } = ground.data;
    const omitsValue = ground.inlineEnd !== undefined && isOmitted(answers, table, ref, ground.inlineEnd);
    const valueBytes = omitsValue ? 0 : table.valueBytes(ref);
    if (answers.length + valueBytes > ground.answersEnd) return this.#cutAnswers();
    writeResultKv(answers, table, ref, omitsValue);
    this.omitsValues ||= omitsValue;
    this.#cost += valueBytes >>> COPIED_BYTES_A_RECORD_LOG2;
    this.#previous++;
  }

  #closeAnswer(flags: number, number: number): void {
    if (this.#answers === undefined || this.cut) return;
    if (this.#answers.length > this.#ground.answersEnd) return this.#cutAnswers();
    closeAnswer(this.#answers, this.#answerAt, { flags, items: this.#previous, revision: this.revision, number });
  }

  #cutAnswers(): void {
    this.cut = true;
    this.#answers!.length = this.#answersAt;
  }
}
