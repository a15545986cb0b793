/**
 * A reference implementation of transactions. It finds the path recursively, detects duplicate keys
 * by trying every path, and runs each operation on a copy of the whole state. Keys and values are
 * Latin-1 strings.
 */
import type { RangeRequest } from "../commands/range-request.ts";
import type { CompareResult, CompareTarget } from "../commands/txn-command.ts";
import type { ModelKv, ModelStore } from "./model-store.ts";

export interface ModelWhere {
  readonly start: string;
  /** null means the single key `start`. */
  readonly end: string | undefined | null;
}

export interface ModelCompare extends ModelWhere {
  readonly target: CompareTarget;
  readonly result: CompareResult;
  readonly number: number;
  readonly value: string;
  readonly lease: string | undefined;
}

export interface ModelRangeOptions {
  readonly start: string;
  readonly end: string | undefined;
  readonly limit: number;
  readonly order: RangeRequest["order"];
  readonly sortBy: RangeRequest["sortBy"];
  readonly keysOnly: boolean;
  readonly countOnly: boolean;
  /** Inclusive bounds. undefined means unbounded. */
  readonly minModRevision?: number | undefined;
  readonly maxModRevision?: number | undefined;
  readonly minCreateRevision?: number | undefined;
  readonly maxCreateRevision?: number | undefined;
}

export interface ModelIncrement {
  readonly op: "increment";
  readonly key: string;
  readonly by: number;
  readonly lease?: string;
  readonly ttlMs?: number;
}

export type ModelOp =
  | ModelIncrement
  | {
      readonly op: "put";
      readonly key: string;
      readonly value: string;
      readonly lease?: string;
      readonly ttlMs?: number;
      readonly keep?: "value" | "lease" | "both";
      readonly prevKv?: boolean;
    }
  | (ModelWhere & { readonly op: "delete"; readonly prevKv?: boolean })
  | { readonly op: "get"; readonly key: string }
  | (ModelRangeOptions & { readonly op: "range"; readonly revision: number | undefined })
  | { readonly op: "txn"; readonly txn: ModelTxn };

export interface ModelTxn {
  readonly compare: readonly ModelCompare[];
  readonly success: readonly ModelOp[];
  readonly failure: readonly ModelOp[];
}

/** One operation's response. A nested transaction's own response precedes those of its operations. */
export interface ModelOpResult {
  readonly kind: string;
  readonly revision: number;
  readonly number: number;
  readonly flag: boolean;
  readonly kvs: readonly ModelKv[];
}

export interface ModelTxnResult {
  readonly rejection: string | undefined;
  readonly max: number;
  readonly succeeded: boolean;
  readonly results: readonly ModelOpResult[];
}

type Change = { key: string; put: { value: string; lease: string | undefined } | undefined; cause: string | undefined };

/** Returns whether any path through the transaction writes a key twice. */
export function writesTwice(txn: ModelTxn): boolean {
  return writePaths(txn).some((writes) => {
    const puts = writes.filter((write) => write.op === "put");
    const deletions = writes.filter((write) => write.op === "delete");
    if (new Set(puts.map(({ key }) => key)).size < puts.length) return true;
    return puts.some(({ key }) => deletions.some((interval) => covers(interval, key)));
  });
}

type Write = ModelOp & { readonly op: "put" | "delete" };

function writePaths(txn: ModelTxn): Write[][] {
  return [txn.success, txn.failure].flatMap((ops) => {
    let paths: Write[][] = [[]];
    for (const op of ops) {
      if (op.op === "put" || op.op === "delete") paths = paths.map((path) => [...path, op]);
      else if (op.op === "increment") paths = paths.map((path) => [...path, { op: "put", key: op.key, value: "" }]);
      else if (op.op === "txn") paths = paths.flatMap((path) => writePaths(op.txn).map((inner) => [...path, ...inner]));
    }
    return paths;
  });
}

function covers({ start, end }: ModelWhere, key: string): boolean {
  return end === null ? key === start : key >= start && (end === undefined || key < end);
}

/** Evaluates a range over the given key-values. */
export function evaluateRange(
  kvs: readonly ModelKv[],
  options: ModelRangeOptions,
): { readonly kvs: readonly ModelKv[]; readonly count: number; readonly more: boolean } {
  const inRange = kvs.filter(({ key }) => covers(options, key));
  const matching = inRange.filter(
    (kv) =>
      kv.modRevision >= (options.minModRevision ?? 0) &&
      kv.modRevision <= (options.maxModRevision ?? Number.POSITIVE_INFINITY) &&
      kv.createRevision >= (options.minCreateRevision ?? 0) &&
      kv.createRevision <= (options.maxCreateRevision ?? Number.POSITIVE_INFINITY),
  );
  const sign = options.order === "ascending" ? 1 : -1;
  const sorted = matching
    .sort((left, right) => (left.key < right.key ? -1 : 1))
    .sort((left, right) => {
      const a = left[options.sortBy];
      const b = right[options.sortBy];
      return sign * (a < b ? -1 : a > b ? 1 : 0);
    });
  const page = options.countOnly ? [] : options.limit > 0 ? sorted.slice(0, options.limit) : sorted;
  return {
    kvs: page.map((kv) => (options.keysOnly ? { ...kv, value: "" } : kv)),
    count: inRange.length,
    more: !options.countOnly && page.length < matching.length,
  };
}

function targetValue(kv: ModelKv | undefined, target: CompareTarget): number | bigint {
  switch (target) {
    case "version":
    case "createRevision":
    case "modRevision":
      return kv?.[target] ?? 0;
    default:
      return BigInt.asIntN(64, BigInt(`0x${kv?.lease ?? "0"}`));
  }
}

function holds(compare: ModelCompare, state: ReadonlyMap<string, ModelKv>): boolean {
  const matches = [...state.values()].filter(({ key }) => covers(compare, key));
  const holdsFor = (kv: ModelKv | undefined): boolean => {
    const { target, result } = compare;
    if (target === "value" && kv === undefined) return false;
    const left = target === "value" ? kv!.value : targetValue(kv, target);
    const right =
      target === "value"
        ? compare.value
        : target === "lease"
          ? BigInt.asIntN(64, BigInt(`0x${compare.lease ?? "0"}`))
          : compare.number;
    return { equal: left === right, not: left !== right, less: left < right, greater: left > right }[result];
  };
  return matches.length === 0 ? holdsFor(undefined) : matches.every(holdsFor);
}

interface Path {
  readonly succeeded: boolean;
  readonly steps: readonly { readonly op: ModelOp; readonly nested: Path | undefined }[];
}

function choosePath(txn: ModelTxn, state: ReadonlyMap<string, ModelKv>): Path {
  const succeeded = txn.compare.every((compare) => holds(compare, state));
  const ops = succeeded ? txn.success : txn.failure;
  return { succeeded, steps: ops.map((op) => ({ op, nested: op.op === "txn" ? choosePath(op.txn, state) : undefined })) };
}

function flattenOps(path: Path): ModelOp[] {
  return path.steps.flatMap(({ op, nested }) => (nested === undefined ? [op] : flattenOps(nested)));
}

/** Returns the put equivalent to an increment, or the reason for rejecting it. */
function toPut(
  op: ModelOp & { readonly op: "put" | "increment" },
  state: ReadonlyMap<string, ModelKv>,
): (ModelOp & { readonly op: "put" }) | string {
  if (op.op === "put") return op;
  const before = state.get(op.key)?.value;
  if (before === undefined) return { ...op, op: "put", value: String(op.by) };
  if (!/^-?\d{1,16}$/.test(before)) return "notCounter";
  const sum = BigInt(before) + BigInt(op.by);
  if ([BigInt(before), sum].some((number) => number >= 2n ** 53n || number <= -(2n ** 53n))) return "counterRange";
  return { op: "put", key: op.key, value: String(sum), keep: "lease" };
}

/** Runs or rejects the transaction. */
export function runTxn(model: ModelStore, txn: ModelTxn, leaseId: string): ModelTxnResult {
  const reject = (rejection: string, max = 0): ModelTxnResult => ({ rejection, max, succeeded: false, results: [] });
  if (writesTwice(txn)) return reject("duplicateKey");
  const { revision, state } = model;
  const path = choosePath(txn, state);
  // Put errors are reported first, regardless of operation order.
  const implicitLeases: string[] = [];
  for (const write of flattenOps(path)) {
    if (write.op !== "put" && write.op !== "increment") continue;
    const op = toPut(write, state);
    if (typeof op === "string") return reject(op);
    if (op.keep !== undefined && !state.has(op.key)) return reject("keyNotFound");
    if (op.lease !== undefined && (model.lease(op.lease)?.dueMs ?? 0) <= model.clockMs) return reject("leaseNotFound");
    if (op.ttlMs === undefined) continue;
    implicitLeases.push(freeLeaseId(model, leaseId, implicitLeases));
  }
  for (const op of flattenOps(path)) {
    if (op.op !== "range" || op.revision === undefined) continue;
    if (op.revision > revision) return reject("future", revision);
    if (op.revision <= model.compactRevision) return reject("compacted", model.compactRevision + 1);
  }
  const workingState = new Map(state);
  const changes: Change[] = [];
  const results: ModelOpResult[] = [];
  const currentRevision = (): number => revision + (changes.length > 0 ? 1 : 0);
  const addResult = (kind: string, parts: Partial<ModelOpResult> = {}): number =>
    results.push({ kind, revision: currentRevision(), number: 0, flag: false, kvs: [], ...parts });
  const runPath = (branch: Path): void => {
    for (const { op, nested } of branch.steps) {
      switch (op.op) {
        case "increment":
        case "put": {
          const put = toPut(op, state) as ModelOp & { readonly op: "put" };
          const before = workingState.get(op.key);
          let lease = put.keep === "lease" || put.keep === "both" ? before!.lease : put.lease;
          if (put.ttlMs !== undefined) {
            lease = implicitLeases.shift()!;
            model.leases.push({ id: lease, ttlMs: put.ttlMs, dueMs: model.clockMs + put.ttlMs, isImplicit: true });
          }
          const value = put.keep === "value" || put.keep === "both" ? before!.value : put.value;
          const createRevision = before?.createRevision ?? revision + 1;
          workingState.set(op.key, {
            key: op.key,
            value,
            lease,
            createRevision,
            modRevision: revision + 1,
            version: (before?.version ?? 0) + 1,
          });
          changes.push({ key: op.key, put: { value, lease }, cause: undefined });
          if (op.op === "increment") addResult("increment", { number: Number(value) });
          else addResult("put", { kvs: op.prevKv === true && before !== undefined ? [before] : [] });
          break;
        }
        case "delete": {
          const deleted = [...workingState.values()]
            .filter(({ key }) => covers(op, key))
            .sort((left, right) => (left.key < right.key ? -1 : 1));
          for (const { key } of deleted) {
            workingState.delete(key);
            changes.push({ key, put: undefined, cause: "request" });
          }
          addResult("delete", { number: deleted.length, kvs: op.prevKv === true ? deleted : [] });
          break;
        }
        case "get": {
          const kv = workingState.get(op.key);
          addResult("get", { number: kv === undefined ? 0 : 1, kvs: kv === undefined ? [] : [kv] });
          break;
        }
        case "range": {
          const { kvs, count, more } = evaluateRange(
            op.revision === undefined ? [...workingState.values()] : model.sorted(op.revision),
            op,
          );
          addResult("range", { number: count, flag: more, kvs });
          break;
        }
        case "txn": {
          const at = addResult("txn") - 1;
          runPath(nested!);
          results[at] = { ...results[at]!, flag: nested!.succeeded, revision: currentRevision() };
        }
      }
    }
  };
  runPath(path);
  if (changes.length > 0) model.change(changes);
  return { rejection: undefined, max: 0, succeeded: path.succeeded, results };
}

/** Returns the first of a command's candidate IDs that is neither in use nor `taken` by its earlier writes. */
export function freeLeaseId(model: { lease(id: string): unknown }, first: string, taken: readonly string[] = []): string {
  for (let ordinal = 0n; ; ordinal++) {
    const id = (BigInt(`0x${first}`) ^ (ordinal << 49n)).toString(16).padStart(16, "0");
    if (model.lease(id) === undefined && !taken.includes(id)) return id;
  }
}
