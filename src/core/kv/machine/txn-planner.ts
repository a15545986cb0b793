/**
 * Determines which branches a transaction takes by evaluating its comparisons in slices, at a
 * single revision. Nested transactions are evaluated only along the chosen path, and against the
 * same state: the one before the transaction.
 */
import { compareBytes, commonPrefixLength } from "../../bytes.ts";
import { leaseHigh, leaseLow } from "../table/lease-id.ts";
import { liveAsOf, type RecordRef, type Table, type TableCursor } from "../table/table.ts";
import { isOneKey, type CompareResult, type TxnCommand, type TxnCompare, type TxnCommandOp } from "../commands/txn-command.ts";

/**
 * In a transaction's comparisons, comparing this many bytes (2 ** 10) costs about as much as
 * handling one record. The cost counts toward TXN_KEYS_MAX, so it must be the same on all members.
 */
const TXN_COMPARE_BYTES_PER_RECORD_LOG2 = 10;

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

const NO_OPS: readonly TxnCommandOp[] = [];
const NO_PLANS: readonly PlannedTxn[] = [];

/** Call step() until `isDone` is true. `root` then holds the whole plan. */
export class TxnPlanner {
  readonly root: PlannedTxn;
  /**
   * The number of keys scanned in intervals, plus the cost of comparing their values. Identical on
   * all members for a transaction in the log.
   */
  keys = 0;
  readonly #table: Table;
  readonly #revision: number;
  /** Stack of undecided transactions. The last one is being evaluated. */
  readonly #undecided: PlannedTxn[];
  #compareIndex = 0;
  /** Set while the comparison at `#compareIndex` is partway through scanning an interval. */
  #cursor: TableCursor | undefined = undefined;
  #hasMatchedKey = false;
  /** The number of value bytes that the last comparison examined. */
  #comparedBytes = 0;

  constructor(table: Table, txn: TxnCommand, revision: number) {
    this.#table = table;
    this.#revision = revision;
    this.root = createPlan(txn);
    this.#undecided = [this.root];
  }

  get isDone(): boolean {
    return this.#undecided.length === 0;
  }

  /** Processes up to `budget` keys and comparisons, and returns the remaining budget. */
  step(initialBudget: number): number {
    let budget = initialBudget;
    while (budget > 0 && this.#undecided.length > 0) {
      const current = this.#undecided.at(-1)!;
      const compare = current.txn.compare[this.#compareIndex];
      budget--;
      if (compare === undefined) this.#decide(current, true);
      else {
        const holds = this.#evaluate(compare);
        const cost = this.#comparedBytes >>> TXN_COMPARE_BYTES_PER_RECORD_LOG2;
        this.#comparedBytes = 0;
        budget -= cost;
        if (this.#cursor !== undefined) this.keys += 1 + cost;
        if (holds === undefined) continue;
        this.#cursor = undefined;
        if (holds) this.#compareIndex++;
        else this.#decide(current, false);
      }
    }
    return budget;
  }

  #decide(current: PlannedTxn, succeeded: boolean): void {
    this.#compareIndex = 0;
    this.#undecided.pop();
    current.succeeded = succeeded;
    current.ops = succeeded ? current.txn.success : current.txn.failure;
    let nested: PlannedTxn[] | undefined;
    for (const op of current.ops) {
      if (op.kind !== "txn") continue;
      const nestedPlan = createPlan(op.txn);
      nested ??= [];
      nested.push(nestedPlan);
      this.#undecided.push(nestedPlan);
    }
    if (nested !== undefined) current.nested = nested;
  }

  /** Evaluates a comparison. Returns undefined if it checked one key of an interval and more may follow. */
  #evaluate(compare: TxnCompare): boolean | undefined {
    const table = this.#table;
    if (isOneKey(compare.where)) return this.#holds(compare, liveAsOf(table, table.find(compare.where), this.#revision));
    if (this.#cursor === undefined) {
      this.#cursor = table.cursor(compare.where, "ascending", this.#revision);
      this.#hasMatchedKey = false;
    }
    const newest = this.#cursor.next();
    // An interval with no keys compares like a single missing key.
    if (newest === 0) return this.#hasMatchedKey || this.#holds(compare, 0);
    const ref = liveAsOf(table, newest, this.#revision);
    if (ref === 0) return undefined;
    this.#hasMatchedKey = true;
    return this.#holds(compare, ref) ? undefined : false;
  }

  #holds(compare: TxnCompare, ref: RecordRef): boolean {
    const table = this.#table;
    const { target, result } = compare;
    switch (target) {
      case "value": {
        if (ref === 0) return false;
        const value = table.value(ref);
        const prefixLength = commonPrefixLength(value, compare.value);
        this.#comparedBytes += prefixLength;
        return matchesResult(result, compareBytes(value.subarray(prefixLength), compare.value.subarray(prefixLength)));
      }
      case "lease":
        return matchesResult(result, compareLeases(ref === 0 ? undefined : table.lease(ref), compare.lease));
      case "version":
        return matchesResult(result, (ref === 0 ? 0 : table.version(ref)) - compare.number);
      case "createRevision":
        return matchesResult(result, (ref === 0 ? 0 : table.createRevision(ref)) - compare.number);
      case "modRevision":
        return matchesResult(result, (ref === 0 ? 0 : table.revision(ref)) - compare.number);
    }
  }
}

function createPlan(txn: TxnCommand): PlannedTxn {
  return { txn, succeeded: false, ops: NO_OPS, nested: NO_PLANS };
}

function matchesResult(result: CompareResult, difference: number): boolean {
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
