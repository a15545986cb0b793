/**
 * A second linearizability check that ignores revisions. For each key, it searches for an order of
 * operations in which every result is correct and every operation takes effect between its call and
 * its response. This is the Wing and Gong algorithm with Lowe's memoization of visited states. It
 * uses only values, so it is independent of how revisions are assigned.
 *
 * The search skips the orders that cannot succeed unless another does (KeySearch.#listChoices). It still takes only valid steps,
 * so a fault in those rules could raise a false alarm, but never hide a violation. It is abandoned as inconclusive after
 * `maxSteps` steps.
 */
import { CheckFailure, isWrite, type Operation } from "./history.ts";

type Value = string | undefined;

interface KeyEffect {
  /** Maps the value before the operation to the value after it, or to false if its result is impossible for that value. */
  readonly step: (value: Value) => Value | false;
  /** The value that it may write, and the one that it is known to have seen. */
  readonly writes?: string;
  readonly saw?: Value;
  /** Whether it is known to have changed nothing. */
  readonly isRead?: boolean;
}

interface KeyOperation extends KeyEffect {
  readonly operation: Operation;
  readonly id: number;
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
  for (const operation of operations) {
    if (operation.outcome === "rejected") continue;
    if (!isWrite(operation.body) && (operation.outcome !== "ok" || operation.consistency === "eventual")) continue;
    for (const [key, effect] of getEffects(operation)) {
      if (options.skip(key)) continue;
      const list = keys.get(key) ?? [];
      keys.set(key, list);
      list.push({ ...effect, operation, id: list.length });
    }
  }
  let isConclusive = true;
  for (const [key, list] of keys) {
    const isLinearizable = new KeySearch(list).findOrder(options.maxSteps);
    if (isLinearizable === false)
      throw new CheckFailure(
        "key linearizability",
        `the operations on ${key} have no valid order:\n  ${list.map((item) => JSON.stringify(item.operation)).join("\n  ")}`,
      );
    if (isLinearizable === undefined) isConclusive = false;
  }
  return isConclusive;
}

function getEffects(operation: Operation): readonly (readonly [key: string, effect: KeyEffect])[] {
  const { body } = operation;
  const isKnown = operation.outcome === "ok";
  switch (body.kind) {
    case "put":
      return [[body.key, { step: () => body.value, writes: body.value }]];
    case "delete": {
      const hasDeleted = body.deleted !== 0;
      const step: KeyEffect["step"] = (value) => (isKnown && hasDeleted !== (value !== undefined) ? false : undefined);
      return [[body.key, { step, isRead: isKnown && !hasDeleted }]];
    }
    case "compareAndSwap": {
      const hasSwapped = body.swapped !== false;
      const step: KeyEffect["step"] = (value) => {
        const swaps = value === body.expected;
        if (isKnown && swaps !== hasSwapped) return false;
        return swaps ? body.value : value;
      };
      const saw = isKnown && hasSwapped ? body.expected : undefined;
      return [[body.key, { step, writes: body.value, saw, isRead: isKnown && !hasSwapped }]];
    }
    case "get":
      if (body.at !== undefined) return [];
      return body.keys.map((key, i) => {
        const saw = body.values?.[i]?.value;
        return [key, { step: (value) => (value === saw ? value : false), saw, isRead: true }];
      });
    // The revision-based check covers transactions and historical reads.
    default:
      return [];
  }
}

/** The operation may take effect at any time after its call, or never. */
const isOptional = ({ operation }: KeyOperation): boolean => operation.outcome === "unknown";

interface SearchState {
  readonly value: Value;
  /** The value before the last step, if that was an optional operation. */
  readonly skipped: { readonly value: Value } | undefined;
  /** All required operations before this position are linearized. Some later ones may be too. */
  readonly first: number;
}

class KeySearch {
  /** Both are in the order of their calls. */
  readonly #required: readonly KeyOperation[];
  readonly #optional: readonly KeyOperation[];
  /** For each value that only one operation writes, those that have seen it. */
  readonly #observers = new Map<Value, KeyOperation[]>();
  readonly #linearized = new Set<KeyOperation>();
  readonly #visited = new Set<string>();

  constructor(list: readonly KeyOperation[]) {
    const sorted = list.toSorted((a, b) => a.operation.call - b.operation.call);
    this.#required = sorted.filter((each) => !isOptional(each));
    this.#optional = sorted.filter(isOptional);
    const writerCounts = new Map<string, number>();
    for (const { writes } of list) if (writes !== undefined) writerCounts.set(writes, (writerCounts.get(writes) ?? 0) + 1);
    for (const [value, count] of writerCounts) if (count === 1) this.#observers.set(value, []);
    for (const each of list) this.#observers.get(each.saw)?.push(each);
  }

  /** Returns whether there is a valid order, or undefined if the search was abandoned. */
  findOrder(maxSteps: number): boolean | undefined {
    const path: { readonly state: SearchState; readonly choices: KeyOperation[]; taken: KeyOperation | undefined }[] = [];
    let state: SearchState | undefined = { value: undefined, skipped: undefined, first: 0 };
    for (let steps = 0; steps <= maxSteps; steps++) {
      if (state?.first === this.#required.length) return true;
      if (state !== undefined) path.push({ state, choices: this.#listChoices(state), taken: undefined });
      const last = path.at(-1);
      if (last === undefined) return false;
      if (last.taken !== undefined) this.#linearized.delete(last.taken);
      last.taken = last.choices.shift();
      state = last.taken && this.#take(last.state, last.taken);
      if (last.taken === undefined) path.pop();
    }
    return undefined;
  }

  #take({ value, first }: SearchState, operation: KeyOperation): SearchState {
    this.#linearized.add(operation);
    while (this.#linearized.has(this.#required[first]!)) first++;
    return { value: operation.step(value) as Value, skipped: isOptional(operation) ? { value } : undefined, first };
  }

  /** Returns the operations that may come next, the likeliest first, or none if the state has been searched before. */
  #listChoices({ value, skipped, first }: SearchState): KeyOperation[] {
    const isPending = (each: KeyOperation): boolean => !this.#linearized.has(each);
    // An operation can come next only if it was called before the earliest response among those that are not yet linearized.
    const called: KeyOperation[] = [];
    let deadline = Number.POSITIVE_INFINITY;
    for (let at = first; at < this.#required.length && this.#required[at]!.operation.call <= deadline; at++) {
      const each = this.#required[at]!;
      if (!isPending(each)) continue;
      called.push(each);
      deadline = Math.min(deadline, each.operation.end);
    }
    const required = called.filter(({ operation }) => operation.call <= deadline);
    const optional = this.#optional.filter((each) => each.operation.call <= deadline && isPending(each));
    // These determine which operations are linearized.
    const key = JSON.stringify([value, skipped, required.map(({ id }) => id), optional.map(({ id }) => id)]);
    if (this.#visited.has(key)) return [];
    this.#visited.add(key);

    // 1. A read that fits now loses nothing by going first.
    const read = required.find(({ isRead, step }) => isRead === true && step(value) !== false);
    if (read !== undefined) return [read];
    // 2. A value that is written once never returns, so all who have seen it must go before it is replaced.
    const observers = this.#observers.get(value)?.filter(isPending) ?? [];
    if (observers.length > 0) return required.filter((each) => observers.length === 1 && each === observers[0]);
    // 3. Optional deletions are interchangeable, and an optional operation that changes nothing can be left out.
    const deletion = optional.find(({ writes }) => writes === undefined);
    const useful = optional.filter((each) => (each.writes !== undefined || each === deletion) && each.step(value) !== value);
    // 4. So can one that makes no difference to the next operation.
    return [...required.toSorted((a, b) => a.operation.end - b.operation.end), ...useful].filter(
      ({ step }) => step(value) !== false && (skipped === undefined || step(skipped.value) !== step(value)),
    );
  }
}
