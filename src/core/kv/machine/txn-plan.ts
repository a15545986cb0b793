/**
 * Determines which branches a transaction takes by evaluating its comparisons in slices, at a
 * single revision. Nested transactions are evaluated only along the chosen path, and against the
 * same state: the one before the transaction.
 */
import { compareBytes, sharedBytes } from "../../bytes.ts";
import { leaseHigh, leaseLow } from "../table/lease-id.ts";
import type { RecordRef, Table, TableCursor } from "../table/table.ts";
import { isOneKey, type CompareResult, type TxnCommand, type TxnCompare, type TxnCommandOp } from "../commands/txn-command.ts";

/** A transaction and the branch that it takes. */
export interface PlannedTxn {
  readonly txn: TxnCommand;
  succeeded: boolean;
  /**
   * The operations of that branch, and the plans of the nested transactions among them, in order.
   */
  ops: readonly TxnCommandOp[];
  nested: readonly PlannedTxn[];
}

/** Comparing this many bytes (2 ** 10) costs about as much as handling one record. */
const COMPARED_BYTES_A_RECORD_LOG2 = 10;
const NO_OPS: readonly TxnCommandOp[] = [];
const NO_PLANS: readonly PlannedTxn[] = [];

/** Call step() until `isDone` is true. `root` then holds the whole plan. */
export class TxnPlanning {
  readonly root: PlannedTxn;
  /**
   * The number of keys scanned in intervals, plus the cost of comparing their values. Identical on
   * all members if `isAlone` is true.
   */
  keys = 0;
  readonly #table: Table;
  readonly #revision: number;
  readonly #isAlone: boolean;
  /** Stack of undecided transactions. The last one is being evaluated. */
  readonly #waiting: PlannedTxn[];
  #at = 0;
  /** Set while the comparison at `#at` is partway through scanning an interval. */
  #cursor: TableCursor | undefined = undefined;
  #cursorFound = false;
  /** The number of value bytes that the last comparison examined. */
  #compared = 0;

  /**
   * `isAlone` means that nothing is written during planning, so the newest records are the ones at
   * `revision`.
   */
  constructor(table: Table, txn: TxnCommand, { revision, isAlone }: { readonly revision: number; readonly isAlone: boolean }) {
    this.#table = table;
    this.#revision = revision;
    this.#isAlone = isAlone;
    this.root = plan(txn);
    this.#waiting = [this.root];
  }

  get isDone(): boolean {
    return this.#waiting.length === 0;
  }

  /** Processes up to `budget` keys and comparisons, and returns the remaining budget. */
  step(budgetBefore: number): number {
    let budget = budgetBefore;
    while (budget > 0 && this.#waiting.length > 0) {
      const current = this.#waiting.at(-1)!;
      const compare = current.txn.compare[this.#at];
      budget--;
      if (compare === undefined) this.#decide(current, true);
      else {
        const holds = this.#evaluate(compare);
        const cost = this.#compared >>> COMPARED_BYTES_A_RECORD_LOG2;
        this.#compared = 0;
        budget -= cost;
        if (this.#cursor !== undefined) this.keys += 1 + cost;
        if (holds === undefined) continue;
        this.#cursor = undefined;
        if (holds) this.#at++;
        else this.#decide(current, false);
      }
    }
    return budget;
  }

  #decide(current: PlannedTxn, succeeded: boolean): void {
    this.#at = 0;
    this.#waiting.pop();
    current.succeeded = succeeded;
    current.ops = succeeded ? current.txn.success : current.txn.failure;
    let nested: PlannedTxn[] | undefined;
    for (const op of current.ops) {
      if (op.kind !== "txn") continue;
      const each = plan(op.txn);
      nested ??= [];
      nested.push(each);
      this.#waiting.push(each);
    }
    if (nested !== undefined) current.nested = nested;
  }

  /** Evaluates a comparison. Returns undefined if it checked one key of an interval and more may follow. */
  #evaluate(compare: TxnCompare): boolean | undefined {
    const table = this.#table;
    if (isOneKey(compare.where)) return this.#holds(compare, this.#asOf(table.find(compare.where)));
    if (this.#cursor === undefined) {
      this.#cursor = table.cursor(compare.where, "ascending", this.#isAlone ? "live" : "all");
      this.#cursorFound = false;
    }
    const newest = this.#cursor.next();
    // An interval with no keys compares like a single missing key.
    if (newest === 0) return this.#cursorFound || this.#holds(compare, 0);
    const ref = this.#asOf(newest);
    if (ref === 0) return undefined;
    this.#cursorFound = true;
    return this.#holds(compare, ref) ? undefined : false;
  }

  /** Returns the live record as of the revision, or 0 if there is none. */
  #asOf(newest: RecordRef): RecordRef {
    const ref = newest === 0 ? 0 : this.#table.asOf(newest, this.#revision);
    return ref === 0 || this.#table.version(ref) === 0 ? 0 : ref;
  }

  #holds(compare: TxnCompare, ref: RecordRef): boolean {
    const table = this.#table;
    const { target, result } = compare;
    switch (target) {
      case "value": {
        if (ref === 0) return false;
        const value = table.value(ref);
        const shared = sharedBytes(value, compare.value);
        this.#compared += shared;
        return isSo(result, compareBytes(value.subarray(shared), compare.value.subarray(shared)));
      }
      case "lease":
        return isSo(result, compareLeases(ref === 0 ? undefined : table.lease(ref), compare.lease));
      case "version":
        return isSo(result, (ref === 0 ? 0 : table.version(ref)) - compare.number);
      case "createRevision":
        return isSo(result, (ref === 0 ? 0 : table.createRevision(ref)) - compare.number);
      case "modRevision":
        return isSo(result, (ref === 0 ? 0 : table.revision(ref)) - compare.number);
    }
  }
}

function plan(txn: TxnCommand): PlannedTxn {
  return { txn, succeeded: false, ops: NO_OPS, nested: NO_PLANS };
}

function isSo(result: CompareResult, difference: number): boolean {
  switch (result) {
    case "equal":
      return difference === 0;
    case "not":
      return difference !== 0;
    case "less":
      return difference < 0;
    case "greater":
      return difference > 0;
  }
}

/** Compares IDs as signed 64-bit integers, treating "no lease" as 0. */
function compareLeases(left: string | undefined, right: string | undefined): number {
  const high = (id: string | undefined): number => (id === undefined ? 0 : leaseHigh(id.padStart(16, "0")) | 0);
  const low = (id: string | undefined): number => (id === undefined ? 0 : leaseLow(id.padStart(16, "0")));
  return high(left) - high(right) || low(left) - low(right);
}
