/**
 * A second linearizability check that ignores revisions. For each key, it searches for an order of
 * operations in which every result is correct and every operation takes effect between its call and
 * its response. This is the Wing and Gong algorithm with Lowe's memoization of visited states. It
 * uses only values, so it is independent of how revisions are assigned.
 *
 * The search is abandoned as inconclusive after `maxSteps` steps.
 */
import { CheckFailure, isWrite, type Operation } from "./history.ts";

interface KeyOperation {
  readonly operation: Operation;
  readonly call: number;
  /**
   * Infinity if the outcome is unknown, in which case the operation may take effect at any time, or
   * never.
   */
  readonly end: number;
  readonly isOptional: boolean;
  /**
   * Maps the value before the operation to the value after it. Returns false if the operation's
   * result is impossible for that value.
   */
  readonly step: (value: string | undefined) => string | undefined | false;
}

/**
 * Checks each key, and throws CheckFailure if its operations have no valid order. Returns false if
 * the search was inconclusive for some key. `skip` excludes keys, such as those that expire.
 */
export function checkKeys(
  operations: readonly Operation[],
  options: { readonly skip: (key: string) => boolean; readonly maxSteps: number },
): boolean {
  const keys = new Map<string, KeyOperation[]>();
  const add = (key: string, operation: KeyOperation): void => {
    const list = keys.get(key) ?? [];
    keys.set(key, list);
    list.push(operation);
  };
  for (const operation of operations) {
    if (operation.outcome === "rejected") continue;
    if (!isWrite(operation.body) && (operation.outcome !== "ok" || operation.consistency === "eventual")) continue;
    for (const [key, step] of getSteps(operation)) {
      if (!options.skip(key))
        add(key, { operation, call: operation.call, end: operation.end, isOptional: operation.outcome === "unknown", step });
    }
  }
  let isConclusive = true;
  for (const [key, list] of keys) {
    const isLinearizable = findOrder(list, options.maxSteps);
    if (isLinearizable === false)
      throw new CheckFailure(
        "key linearizability",
        `the operations on ${key} have no valid order:\n  ${list.map((item) => JSON.stringify(item.operation)).join("\n  ")}`,
      );
    if (isLinearizable === undefined) isConclusive = false;
  }
  return isConclusive;
}

function getSteps(operation: Operation): readonly (readonly [key: string, step: KeyOperation["step"]])[] {
  const { body } = operation;
  const isKnown = operation.outcome === "ok";
  switch (body.kind) {
    case "put":
      return [[body.key, () => body.value]];
    case "delete":
      return [[body.key, (value) => (isKnown && (body.deleted !== 0) !== (value !== undefined) ? false : undefined)]];
    case "compareAndSwap":
      return [
        [
          body.key,
          (value) => {
            const swaps = value === body.expected;
            if (isKnown && swaps !== (body.swapped !== false)) return false;
            return swaps ? body.value : value;
          },
        ],
      ];
    case "get":
      if (body.at !== undefined) return [];
      return body.keys.map((key, i) => [key, (value) => (body.values?.[i]?.value === value ? value : false)] as const);
    // The revision-based check covers transactions and historical reads.
    default:
      return [];
  }
}

/** Returns whether there is a valid order, or undefined if the search was abandoned. */
function findOrder(list: readonly KeyOperation[], maxSteps: number): boolean | undefined {
  const operations = [...list].sort((a, b) => a.call - b.call);
  const linearized = new Uint8Array(operations.length);
  const visited = new Set<string>();
  let required = operations.filter((item) => !item.isOptional).length;
  let value: string | undefined;
  // All operations before `first` are already linearized. Some later ones may be too.
  let first = 0;
  const path: { readonly index: number; readonly value: string | undefined; readonly first: number }[] = [];
  let from = 0;
  for (let steps = 0; ; steps++) {
    if (required === 0) return true;
    if (steps > maxSteps) return undefined;
    let next = -1;
    let nextValue: string | undefined;
    // An operation can come next only if it was called before the earliest response among the
    // operations not yet linearized.
    let deadline = Number.POSITIVE_INFINITY;
    for (let i = first; i < operations.length; i++) {
      const item = operations[i] as KeyOperation;
      if (item.call > deadline) break;
      if (linearized[i] === 0 && item.end < deadline) deadline = item.end;
    }
    for (let i = Math.max(first, from); i < operations.length; i++) {
      const item = operations[i] as KeyOperation;
      if (item.call > deadline) break;
      if (linearized[i] === 1) continue;
      const after = item.step(value);
      if (after === false) continue;
      linearized[i] = 1;
      const state = stateKey(linearized, first, after);
      if (visited.has(state)) {
        linearized[i] = 0;
        continue;
      }
      visited.add(state);
      next = i;
      nextValue = after;
      break;
    }
    if (next < 0) {
      const last = path.pop();
      if (last === undefined) return false;
      linearized[last.index] = 0;
      if (!(operations[last.index] as KeyOperation).isOptional) required++;
      value = last.value;
      first = last.first;
      from = last.index + 1;
      continue;
    }
    path.push({ index: next, value, first });
    if (!(operations[next] as KeyOperation).isOptional) required--;
    value = nextValue;
    while (linearized[first] === 1) first++;
    from = 0;
  }
}

function stateKey(linearized: Uint8Array, first: number, value: string | undefined): string {
  let low = first;
  while (low < linearized.length && linearized[low] === 1) low++;
  const last = linearized.lastIndexOf(1);
  return `${low}:${last < low ? "" : linearized.subarray(low, last + 1).join("")}:${value ?? "\u0000"}`;
}
