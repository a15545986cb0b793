/**
 * Each function returns operations that make a real history non-linearizable when they are added to it.
 * They are placed early, because a rejection requires an exhaustive search up to that point.
 */
import assert from "node:assert/strict";
import type { Operation, OperationBody, ReadValue } from "../../simulation/checkers/history.ts";
import { COUNTER_PREFIX } from "../../simulation/workloads/bank.ts";

type History = readonly Operation[];
type Body<K> = Extract<OperationBody, { readonly kind: K }>;

function first<K extends OperationBody["kind"]>(
  history: History,
  kind: K,
  matches: (body: Body<K>) => boolean,
): Operation & { readonly body: Body<K> } {
  const found = history.find(({ outcome, body }) => outcome === "ok" && body.kind === kind && matches(body as Body<K>));
  assert.ok(found !== undefined, `the history has no suitable ${kind} to doctor`);
  return found as Operation & { readonly body: Body<K> };
}

const isIncrement = ({ key, swapped }: Body<"compareAndSwap">): boolean => key.startsWith(COUNTER_PREFIX) && swapped === true;
const kv = (key: string, value: string | undefined): ReadValue => ({ key, value, modRevision: 0, createRevision: 0, version: 0 });
const get = (...values: ReadValue[]): OperationBody => ({ kind: "get", keys: values.map(({ key }) => key), values });
const at = (time: number, operation: Operation, body: OperationBody): Operation => ({
  ...operation,
  call: time,
  end: time,
  body,
});
/** Returns a put of a key that no other operation uses. */
const extraPut = (history: History): Operation => ({
  ...first(history, "put", () => true),
  body: { kind: "put", key: "key/extra", value: "extra", ttlMs: undefined },
});

export const DOCTORED_HISTORIES: Readonly<Record<string, (history: History) => History>> = {
  "a stale read": (history) => {
    const swap = first(history, "compareAndSwap", isIncrement);
    return [at(swap.end + 1, swap, get(kv(swap.body.key, swap.body.expected)))];
  },
  "a read of a future write": (history) => {
    const swap = first(history, "compareAndSwap", isIncrement);
    return [at(swap.call - 1, swap, get(kv(swap.body.key, swap.body.value)))];
  },
  "two successful swaps of one value": (history) => [first(history, "compareAndSwap", isIncrement)],
  "an acknowledged write that ranges omit": (history) => [extraPut(history)],
  "a deletion of a key whose write was rejected": (history) => {
    const put = extraPut(history);
    return [{ ...put, outcome: "rejected" }, at(put.end + 0.001, put, { kind: "delete", key: "key/extra", deleted: 1 })];
  },
  "a partially applied transaction": (history) => {
    // This one opens the accounts. Each half of the concurrent read is valid on its own.
    const opening = first(history, "txn", ({ txn }) => txn.compare === undefined);
    const [a, b] = opening.body.txn.success as readonly { readonly put: string; readonly value: string }[];
    return [{ ...opening, body: get(kv(a!.put, a!.value), kv(b!.put, undefined)) }];
  },
};
