/**
 * Validates a caller's transaction and converts it to commands. The caller's objects are read only
 * once, so mutating them later has no effect.
 */
import { types } from "node:util";
import type { TxnBudget } from "./txn-budget.ts";
import { KEY_BYTES_MAX, TTL_MS_MAX, TXN_DEPTH_MAX } from "../../core/limits.ts";
import { canonicalLease } from "../../core/kv/table/lease-id.ts";
import type { KeyInterval } from "../../core/bytes.ts";
import type { CompareResult, CompareTarget, TxnCommand, TxnCompare, TxnCommandOp } from "../../core/kv/commands/txn-command.ts";
import { invalidArgument } from "../../errors.ts";
import { checkFlag, checkNumber, checkOptions, describeValue, isKey } from "../validation.ts";
import { toLeaseId, toBytes, toInterval } from "./arguments.ts";
import type { Key, KeyRange, LeaseId, RangeOptions, Target, Value } from "../kv.ts";
import type { Lease } from "../lease.ts";
import { createRangeRequest, REVISION_FILTERS } from "./range-request.ts";
import { COMMAND_SETS } from "../../features/commands.ts";

const EMPTY = new Uint8Array(0);
const KNOWN_TXN: ReadonlySet<string> = new Set(["compare", "success", "failure"]);
const COMPARE_FIELDS: ReadonlySet<string> = new Set(["exists", "version", "createRevision", "modRevision", "value", "lease"]);
const COMPARE_FIELD_LIST = [...COMPARE_FIELDS].join(", ");
/** Allowed fields per operation, keyed by the field that names the operation. */
const KNOWN_OPS: Readonly<Record<string, ReadonlySet<string>>> = {
  get: new Set(["get"]),
  range: new Set(["range", "limit", "sortBy", "order", "keysOnly", "revision", ...REVISION_FILTERS]),
  put: new Set(["put", "value", "lease", "ttlMs", "ignoreLease", "ignoreValue", "prevKv"]),
  increment: new Set(["increment", "by", "lease", "ttlMs"]),
  delete: new Set(["delete", "prevKv"]),
  job: new Set(["job", "id"]),
  txn: new Set(["txn"]),
};
const OP_KINDS = ["put", "get", "delete", "range", "txn", "increment", "job"];
const OP_KIND_ERROR = "must have exactly one of get, range, put, increment, delete and txn, or come from Queue.addOp()";
const MATCHES: Readonly<Record<string, CompareResult>> = { not: "not", lessThan: "less", greaterThan: "greater" };

/** Throws INVALID_ARGUMENT. */
export function toTxnCommand(input: unknown, budget: TxnBudget, depth = 1): TxnCommand {
  if (depth > TXN_DEPTH_MAX) throw invalidArgument("txn", `transactions can be nested at most ${TXN_DEPTH_MAX} levels deep`);
  if (typeof input !== "object" || input === null)
    throw invalidArgument("txn", `must be { compare, success, failure }, got ${describeValue(input)}`);
  checkOptions(input, KNOWN_TXN, "txn");
  const { compare, success, failure } = input as { compare?: unknown; success?: unknown; failure?: unknown };
  const comparisons: TxnCompare[] = [];
  for (const item of budget.takeItems(checkArray(compare, "compare"))) addCompare(item, comparisons, budget);
  return {
    compare: comparisons,
    success: toOps(success, "success", budget, depth),
    failure: toOps(failure, "failure", budget, depth),
  };
}

function checkArray(input: unknown, argument: string): readonly unknown[] {
  if (input === undefined) return [];
  if (!Array.isArray(input)) throw invalidArgument(argument, `must be an array, got ${describeValue(input)}`);
  return input as unknown[];
}

/** Rejects sparse arrays. */
function toOps(input: unknown, argument: string, budget: TxnBudget, depth: number): readonly TxnCommandOp[] {
  const ops: TxnCommandOp[] = [];
  for (const op of budget.takeItems(checkArray(input, argument))) ops.push(toOp(op, budget, depth));
  return ops;
}

/** Like toKey(), but avoids its scratch buffer, which the next key would overwrite. */
function toOwnKey(key: unknown): Uint8Array {
  const bytes = typeof key === "string" && key.length > KEY_BYTES_MAX ? EMPTY : toBytes(key as Key, "key");
  if (bytes.byteLength === 0 || bytes.byteLength > KEY_BYTES_MAX)
    throw invalidArgument("key", `must be 1 to ${KEY_BYTES_MAX} bytes`);
  return bytes;
}

function addCompare(input: unknown, comparisons: TxnCompare[], budget: TxnBudget): void {
  if (typeof input !== "object" || input === null)
    throw invalidArgument("compare", `must be an object, got ${describeValue(input)}`);
  const compare = input as Record<string, unknown>;
  const hasKey = Object.hasOwn(compare, "key");
  if (hasKey === Object.hasOwn(compare, "range")) throw invalidArgument("compare", "must have exactly one of key and range");
  const where: Uint8Array | KeyInterval = hasKey ? toOwnKey(compare["key"]) : toInterval(compare["range"] as KeyRange);
  const initialLength = comparisons.length;
  for (const field of Object.keys(compare)) {
    if (field === "key" || field === "range") continue;
    if (!COMPARE_FIELDS.has(field))
      throw invalidArgument("compare", `unknown option ${field}; valid options are key, range, ${COMPARE_FIELD_LIST}`);
    const expected = compare[field];
    // An accidentally omitted comparison would always succeed.
    if (expected === undefined) throw invalidArgument(`compare.${field}`, "must not be undefined; omit it or provide a value");
    comparisons.push(
      field === "exists" ? toExistsCompare(where, expected) : toCompare(where, field as CompareTarget, expected, budget),
    );
  }
  if (comparisons.length === initialLength) throw invalidArgument("compare", `must have at least one of ${COMPARE_FIELD_LIST}`);
}

function toExistsCompare(where: Uint8Array | KeyInterval, expected: unknown): TxnCompare {
  if (typeof expected !== "boolean") throw invalidArgument("compare.exists", `must be a boolean, got ${describeValue(expected)}`);
  return { where, target: "version", result: expected ? "greater" : "equal", number: 0, value: EMPTY, lease: undefined };
}

function toCompare(where: Uint8Array | KeyInterval, target: CompareTarget, expected: unknown, budget: TxnBudget): TxnCompare {
  const { result, operand } = parseMatch(target, expected);
  if (target === "value")
    return {
      where,
      target,
      result,
      number: 0,
      value: toBytes(budget.takeBytes(operand as Value), "compare.value"),
      lease: undefined,
    };
  if (target === "lease") return { where, target, result, number: 0, value: EMPTY, lease: parseLeaseOperand(operand) };
  if (!Number.isSafeInteger(operand))
    throw invalidArgument(`compare.${target}`, `must be an integer, got ${describeValue(operand)}`);
  return { where, target, result, number: operand as number, value: EMPTY, lease: undefined };
}

function parseMatch(target: CompareTarget, expected: unknown): { readonly result: CompareResult; readonly operand: unknown } {
  if (typeof expected !== "object" || expected === null || types.isUint8Array(expected))
    return { result: "equal", operand: expected };
  const names = Object.keys(expected);
  const result = names.length === 1 ? MATCHES[names[0]!] : undefined;
  if (result === undefined)
    throw invalidArgument(`compare.${target}`, "must be a value, { not }, { lessThan } or { greaterThan }");
  return { result, operand: (expected as Record<string, unknown>)[names[0]!] };
}

/** "0" means that the key has no lease. */
function parseLeaseOperand(operand: unknown): string | undefined {
  if (typeof operand === "string" && /^0{1,16}$/.test(operand)) return undefined;
  const lease = typeof operand === "string" ? canonicalLease(operand) : undefined;
  if (lease === undefined)
    throw invalidArgument("compare.lease", `must be a lease ID of 1 to 16 lowercase hex digits, got ${describeValue(operand)}`);
  return lease;
}

function toOp(input: unknown, budget: TxnBudget, depth: number): TxnCommandOp {
  if (typeof input !== "object" || input === null) throw invalidArgument("op", `must be an object, got ${describeValue(input)}`);
  const op = input as Record<string, unknown>;
  let kind: string | undefined;
  for (const name of OP_KINDS) {
    if (!Object.hasOwn(op, name)) continue;
    if (kind !== undefined) throw invalidArgument("op", OP_KIND_ERROR);
    kind = name;
  }
  if (kind === undefined) throw invalidArgument("op", OP_KIND_ERROR);
  checkOptions(op, KNOWN_OPS[kind]!, kind);
  switch (kind) {
    case "get":
      return { kind: "get", key: toOwnKey(op["get"]) };
    case "range":
      checkNumber(op["revision"] as number | undefined, "revision", { min: 1 });
      return { kind: "range", request: createRangeRequest(toInterval(op["range"] as KeyRange), op as RangeOptions, false) };
    case "put":
      return toPut(op, budget);
    case "increment":
      return toIncrement(op);
    case "job":
      return toRecordOp(op["job"], budget);
    case "delete": {
      const target = op["delete"] as Target;
      const prevKv = parseFlag(op, "prevKv");
      return { kind: "delete", where: isKey(target) ? toOwnKey(target) : toInterval(target), prevKv };
    }
    default:
      return { kind: "txn", txn: toTxnCommand(op["txn"], budget, depth + 1) };
  }
}

function parseFlag(op: Readonly<Record<string, unknown>>, name: string): boolean {
  const flag = op[name] as boolean | undefined;
  checkFlag(flag, name);
  return flag ?? false;
}

function parseTtl(op: Readonly<Record<string, unknown>>): number | undefined {
  const ttlMs = op["ttlMs"] as number | undefined;
  checkNumber(ttlMs, "ttlMs", { min: 1, max: TTL_MS_MAX });
  return ttlMs;
}

function toIncrement(op: Readonly<Record<string, unknown>>): TxnCommandOp {
  const by = op["by"] as number | undefined;
  checkNumber(by, "by", { min: Number.MIN_SAFE_INTEGER });
  const lease = toLeaseId(op["lease"] as LeaseId | Lease | undefined);
  return { kind: "increment", key: toOwnKey(op["increment"]), by: by ?? 1, lease, ttlMs: parseTtl(op) };
}

function toRecordOp(job: unknown, budget: TxnBudget): TxnCommandOp {
  const { key, command: packed } = (job ?? {}) as { readonly key?: unknown; readonly command?: unknown };
  const command = types.isUint8Array(packed) ? COMMAND_SETS.queues.read(budget.takeBytes(packed, true)) : undefined;
  if (command === undefined || !types.isUint8Array(key))
    throw invalidArgument("op", "must be passed as Queue.addOp() returned it");
  return { kind: "record", key, command };
}

function toPut(op: Readonly<Record<string, unknown>>, budget: TxnBudget): TxnCommandOp {
  const ignoreValue = parseFlag(op, "ignoreValue");
  if (ignoreValue === Object.hasOwn(op, "value")) throw invalidArgument("put", "must have either a value or ignoreValue: true");
  return {
    kind: "put",
    key: toOwnKey(op["put"]),
    value: ignoreValue ? EMPTY : toBytes(budget.takeBytes(op["value"] as Value), "value"),
    lease: toLeaseId(op["lease"] as LeaseId | Lease | undefined),
    ttlMs: parseTtl(op),
    ignoreValue,
    ignoreLease: parseFlag(op, "ignoreLease"),
    prevKv: parseFlag(op, "prevKv"),
  };
}
