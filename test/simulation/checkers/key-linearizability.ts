/**
 * A second linearizability check that ignores revisions. For each key, it searches for an order of
 * operations in which every result is correct and every operation takes effect between its call and
 * its response. This is the Wing and Gong algorithm with Lowe's memoization of visited states. It
 * uses only values, so it is independent of how revisions are assigned.
 *
 * The search is abandoned as inconclusive after `stepsMax` steps.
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
  options: { readonly skip: (key: string) => boolean; readonly stepsMax: number },
): boolean {
  const keys = new Map<string, KeyOperation[]>();
  const add = (key: string, operation: KeyOperation): void => {
    const list = keys.get(key) ?? [];
    keys.set(key, list);
    list.push(operation);
  };
  for (const operation of operations) {
    if (operation.outcome === "refused") continue;
    if (!isWrite(operation.body) && (operation.outcome !== "ok" || operation.consistency === "eventual")) continue;
    for (const [key, step] of stepsOf(operation)) {
      if (!options.skip(key))
        add(key, { operation, call: operation.call, end: operation.end, isOptional: operation.outcome === "unknown", step });
    }
  }
  let decided = true;
  for (const [key, list] of keys) {
    const found = findOrder(list, options.stepsMax);
    if (found === false)
      throw new CheckFailure(
        "key linearizability",
        `the operations on ${key} have no valid order:\n  ${list.map((item) => JSON.stringify(item.operation)).join("\n  ")}`,
      );
    if (found === undefined) decided = false;
  }
  return decided;
}

function stepsOf(operation: Operation): readonly (readonly [key: string, step: KeyOperation["step"]])[] {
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
      return body.keys.map((key, at) => [key, (value) => (body.values?.[at]?.value === value ? value : false)] as const);
    // The revision-based check covers transactions and historical reads.
    default:
      return [];
  }
}

/** Returns whether there is a valid order, or undefined if the search was abandoned. */
function findOrder(list: readonly KeyOperation[], stepsMax: number): boolean | undefined {
  const operations = [...list].sort((one, other) => one.call - other.call);
  const taken = new Uint8Array(operations.length);
  const seen = new Set<string>();
  let required = operations.filter((item) => !item.isOptional).length;
  let value: string | undefined;
  // All operations before `first` are already linearized. Some later ones may be too.
  let first = 0;
  const path: { readonly at: number; readonly value: string | undefined; readonly first: number }[] = [];
  let from = 0;
  for (let steps = 0; ; steps++) {
    if (required === 0) return true;
    if (steps > stepsMax) return undefined;
    let next = -1;
    let nextValue: string | undefined;
    // An operation can come next only if it was called before the earliest response among the
    // operations not yet linearized.
    let deadline = Number.POSITIVE_INFINITY;
    for (let at = first; at < operations.length; at++) {
      const item = operations[at] as KeyOperation;
      if (item.call > deadline) break;
      if (taken[at] === 0 && item.end < deadline) deadline = item.end;
    }
    for (let at = Math.max(first, from); at < operations.length; at++) {
      const item = operations[at] as KeyOperation;
      if (item.call > deadline) break;
      if (taken[at] === 1) continue;
      const after = item.step(value);
      if (after === false) continue;
      taken[at] = 1;
      const state = stateName(taken, first, after);
      if (seen.has(state)) {
        taken[at] = 0;
        continue;
      }
      seen.add(state);
      next = at;
      nextValue = after;
      break;
    }
    if (next < 0) {
      const last = path.pop();
      if (last === undefined) return false;
      taken[last.at] = 0;
      if (!(operations[last.at] as KeyOperation).isOptional) required++;
      value = last.value;
      first = last.first;
      from = last.at + 1;
      continue;
    }
    path.push({ at: next, value, first });
    if (!(operations[next] as KeyOperation).isOptional) required--;
    value = nextValue;
    while (taken[first] === 1) first++;
    from = 0;
  }
}

function stateName(taken: Uint8Array, first: number, value: string | undefined): string {
  let low = first;
  while (low < taken.length && taken[low] === 1) low++;
  const last = taken.lastIndexOf(1);
  return `${low}:${last < low ? "" : taken.subarray(low, last + 1).join("")}:${value ?? "\u0000"}`;
}
