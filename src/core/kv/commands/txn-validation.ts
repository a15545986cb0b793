/**
 * Validates a transaction as far as is possible without the data. The builder in the caller's
 * thread and every member that applies the transaction run the same function. Both branches are
 * checked, regardless of which one will run.
 *
 * The duplicate-key rule: no path through the nested transactions may put a key twice, or both put
 * and delete it, in either order. The two branches of a transaction are mutually exclusive, so they
 * may write the same keys. Deletions may overlap. An increment counts as a put.
 */
import { isCount } from "../../count.ts";
import { compareBytes, singleKeyInterval, type KeyInterval } from "../../bytes.ts";
import { COMMAND_BYTES_MAX, KEY_BYTES_MAX, TXN_DEPTH_MAX, TXN_OPS_CEILING } from "../../limits.ts";
import { isTtl } from "../limit-checks.ts";
import type { RejectionCode } from "../rejections.ts";
import { hashKey } from "../table/key-hash.ts";
import { canonicalLease } from "../table/lease-id.ts";
import { isRecordPrefix } from "../unversioned/record-format.ts";
import type { RangeRequest } from "./range-request.ts";
import { isOneKey, type TxnCommand, type TxnCompare, type TxnCommandOp, type TxnIncrement, type TxnPut } from "./txn-command.ts";
import { txnCommandSetOf } from "../../../features/commands.ts";

/**
 * Returns the reason for rejecting a transaction, or undefined if it is valid. `maxOps` limits the
 * number of comparisons and the number of operations in each branch. A nested transaction gets the
 * remainder of its parent's limit.
 */
export function checkTxn(txn: TxnCommand, maxOps: number): RejectionCode | undefined {
  const counts: TxnCounts = { total: 0, puts: 0, deletions: 0 };
  const rejection = checkBranches(txn, maxOps, 1, counts);
  if (rejection !== undefined) return rejection;
  // Fast path: most transactions have too few writes to touch a key twice.
  if (counts.puts === 0 || (counts.puts === 1 && counts.deletions === 0)) return undefined;
  return hasDuplicateKey(txn.success) || hasDuplicateKey(txn.failure) ? "duplicateKey" : undefined;
}

function hasDuplicateKey(ops: readonly TxnCommandOp[]): boolean {
  if (ops.length === 0 || (ops.length === 1 && ops[0]!.kind === "put")) return false;
  return !writesDistinctKeys(ops) && collectWrites(ops) === undefined;
}

/**
 * Fast path for the common branch that writes only single keys: if their hashes differ, so do the
 * keys, and nothing needs to be sorted. False means that the full check must decide, so a hash
 * collision costs time but never changes the outcome.
 */
function writesDistinctKeys(ops: readonly TxnCommandOp[]): boolean {
  const hashes = new Set<number>();
  for (const op of ops) {
    if (op.kind === "txn") return false;
    const key = op.kind === "put" || op.kind === "increment" ? op.key : op.kind === "delete" ? op.where : undefined;
    if (key === undefined) continue;
    if (!isOneKey(key)) return false;
    const { size } = hashes;
    if (hashes.add(hashKey(key, 0, key.length, 0, 0)).size === size) return false;
  }
  return true;
}

interface TxnCounts {
  total: number;
  puts: number;
  deletions: number;
}

function checkBranches(txn: TxnCommand, maxOps: number, depth: number, counts: TxnCounts): RejectionCode | undefined {
  const { compare, success, failure } = txn;
  if (depth > TXN_DEPTH_MAX) return "txnDepth";
  const ownOps = Math.max(compare.length, countOps(success), countOps(failure));
  counts.total += compare.length + success.length + failure.length;
  if (ownOps > maxOps || counts.total > TXN_OPS_CEILING) return "txnOps";
  for (const comparison of compare) {
    const rejection = checkCompare(comparison);
    if (rejection !== undefined) return rejection;
  }
  return checkOps(success, maxOps - ownOps, depth, counts) ?? checkOps(failure, maxOps - ownOps, depth, counts);
}

/** Returns how many of the operations count toward `maxTxnOps`. */
export function countOps(ops: readonly TxnCommandOp[]): number {
  let count = ops.length;
  for (const op of ops)
    if (
      op.kind === "record" &&
      txnCommandSetOf(op.command).declarationOf(op.command.kind).inTxn?.isExemptFromMaxOps?.(op.command)
    )
      count--;
  return count;
}

function checkCompare(compare: TxnCompare): RejectionCode | undefined {
  if (!Number.isSafeInteger(compare.number)) return "malformed";
  if (compare.value.length > COMMAND_BYTES_MAX) return "requestBytes";
  if (compare.lease !== undefined && canonicalLease(compare.lease) === undefined) return "leaseId";
  return checkWhere(compare.where);
}

function checkWhere(where: Uint8Array | KeyInterval): RejectionCode | undefined {
  if (isOneKey(where)) return isValidKey(where) ? undefined : "keyBytes";
  return where.start.length > KEY_BYTES_MAX + 1 || (where.end?.length ?? 0) > KEY_BYTES_MAX + 1 ? "keyBytes" : undefined;
}

function isValidKey(key: Uint8Array): boolean {
  return key.length > 0 && key.length <= KEY_BYTES_MAX;
}

function checkOps(ops: readonly TxnCommandOp[], maxOps: number, depth: number, counts: TxnCounts): RejectionCode | undefined {
  for (const op of ops) {
    const rejection = checkOp(op, maxOps, depth, counts);
    if (rejection !== undefined) return rejection;
  }
  return undefined;
}

function checkOp(op: TxnCommandOp, maxOps: number, depth: number, counts: TxnCounts): RejectionCode | undefined {
  switch (op.kind) {
    case "put":
      counts.puts++;
      return checkPut(op);
    case "increment":
      counts.puts++;
      if (!isValidKey(op.key)) return "keyBytes";
      return Number.isSafeInteger(op.by) ? checkLease(op, false) : "malformed";
    case "delete":
      counts.deletions++;
      return checkWhere(op.where);
    case "get":
      return isValidKey(op.key) ? undefined : "keyBytes";
    case "range":
      return isValidRange(op.request) ? checkWhere(op.request.interval) : "malformed";
    case "record":
      return isRecordPrefix(op.key) && txnCommandSetOf(op.command).declarationOf(op.command.kind).inTxn?.accepts(op.command)
        ? undefined
        : "malformed";
    case "txn":
      return checkBranches(op.txn, maxOps, depth + 1, counts);
  }
}

function checkPut(op: TxnPut): RejectionCode | undefined {
  if (!isValidKey(op.key)) return "keyBytes";
  if (op.value.length > COMMAND_BYTES_MAX) return "requestBytes";
  if (op.ignoreValue && op.value.length > 0) return "malformed";
  return checkLease(op, op.ignoreLease);
}

function checkLease(op: TxnPut | TxnIncrement, ignoreLease: boolean): RejectionCode | undefined {
  if (op.lease !== undefined && canonicalLease(op.lease) === undefined) return "leaseId";
  if (op.ttlMs !== undefined && !isTtl(op.ttlMs)) return "ttlMs";
  const leases = Number(op.lease !== undefined) + Number(op.ttlMs !== undefined) + Number(ignoreLease);
  return leases > 1 ? "leaseAndTtl" : undefined;
}

function isValidRange(request: RangeRequest): boolean {
  const { limit, revision, minModRevision, maxModRevision, minCreateRevision, maxCreateRevision } = request;
  const bounds = [revision, minModRevision, maxModRevision, minCreateRevision, maxCreateRevision];
  return isCount(limit) && revision !== 0 && bounds.every((bound) => bound === undefined || isCount(bound));
}

interface BranchPut {
  readonly key: Uint8Array;
  /** The position of the operation in its branch. */
  readonly opIndex: number;
  /** The next put in key order that belongs to another operation. */
  nextOther?: BranchPut | undefined;
}

interface BranchDeletion {
  readonly interval: KeyInterval;
  readonly opIndex: number;
}

interface Writes {
  readonly puts: readonly BranchPut[];
  readonly deletions: readonly BranchDeletion[];
}

/**
 * Returns the writes of a branch, including nested transactions, or undefined if some path through
 * it writes a key twice.
 *
 * Runs in O(n log n) per level of nesting, because a deletion skips the puts of its own operation in one step.
 */
function collectWrites(ops: readonly TxnCommandOp[]): Writes | undefined {
  const puts: BranchPut[] = [];
  const deletions: BranchDeletion[] = [];
  for (let opIndex = 0; opIndex < ops.length; opIndex++) {
    const op = ops[opIndex]!;
    if (op.kind === "put" || op.kind === "increment") puts.push({ key: op.key, opIndex });
    else if (op.kind === "delete")
      deletions.push({ interval: isOneKey(op.where) ? singleKeyInterval(op.where) : op.where, opIndex });
    else if (op.kind === "txn") {
      const success = collectWrites(op.txn.success);
      const failure = collectWrites(op.txn.failure);
      if (success === undefined || failure === undefined) return undefined;
      for (const key of uniqueKeys([...success.puts, ...failure.puts])) puts.push({ key, opIndex });
      for (const { interval } of [...success.deletions, ...failure.deletions]) deletions.push({ interval, opIndex });
    }
  }
  if (puts.length > 1 && uniqueKeys(puts).length < puts.length) return undefined;
  for (let at = puts.length - 2; at >= 0; at--) puts[at]!.nextOther = skipOwn(puts[at + 1], puts[at]!.opIndex);
  for (const deletion of deletions) if (overlapsPut(deletion, puts)) return undefined;
  return { puts, deletions };
}

/** Also sorts `puts` by key. */
function uniqueKeys(puts: BranchPut[]): Uint8Array[] {
  puts.sort((left, right) => compareBytes(left.key, right.key));
  return puts.filter(({ key }, at) => at === 0 || compareBytes(puts[at - 1]!.key, key) !== 0).map(({ key }) => key);
}

/** Returns whether the deletion covers a put from another operation. `puts` must be sorted by key. */
function overlapsPut({ interval, opIndex }: BranchDeletion, puts: readonly BranchPut[]): boolean {
  let low = 0;
  let high = puts.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (compareBytes(puts[middle]!.key, interval.start) < 0) low = middle + 1;
    else high = middle;
  }
  const put = skipOwn(puts[low], opIndex);
  return put !== undefined && (interval.end === undefined || compareBytes(put.key, interval.end) < 0);
}

function skipOwn(put: BranchPut | undefined, opIndex: number): BranchPut | undefined {
  return put?.opIndex === opIndex ? put.nextOther : put;
}
