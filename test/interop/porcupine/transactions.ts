/**
 * Translates the chaos test's operations into the transactions that checker/main.go models. Eventual
 * reads are omitted, and so are leased keys, which expire without a client's call.
 */
import assert from "node:assert/strict";
import { LEASE_PREFIX, LOCK_PREFIX } from "../../chaos/clients.ts";
import type { DataChange, Operation, OperationBody, ReadValue } from "../../simulation/checkers/history.ts";
import { BANK_ACCOUNT_PREFIX } from "../../simulation/workloads/bank.ts";

/** Maps keys to values. No workload writes the empty value, which stands for an absent key. */
type Store = Readonly<Record<string, string>>;

interface Effect {
  readonly compare?: Store;
  readonly success?: Store;
  readonly failure?: Store;
  readonly reads?: Store;
  readonly succeeded?: boolean | undefined;
}

export interface Transaction extends Effect {
  readonly partition: string;
  readonly callNs: number;
  readonly returnNs: number | undefined;
}

/** Ranges and transactions span the keys under each of these prefixes. Any other key is its own partition. */
const SHARED_PARTITIONS = ["key/", BANK_ACCOUNT_PREFIX];

const toStore = (values: readonly ReadValue[] = []): Store =>
  Object.fromEntries(values.map(({ key, value }) => [key, value ?? ""]));

function isLeased(body: OperationBody): boolean {
  const key = "key" in body ? body.key : "prefix" in body ? body.prefix : "";
  return key.startsWith(LOCK_PREFIX) || key.startsWith(LEASE_PREFIX);
}

/**
 * Drops the operations without a response that left no trace in `changes`, because each one can double
 * the search. This cannot hide a violation: such an operation is allowed to have no effect.
 */
export function withoutIneffective(operations: readonly Operation[], changes: readonly DataChange[]): readonly Operation[] {
  const values = new Set(changes.flatMap(({ events }) => events.map(({ value }) => value)));
  const acknowledged = new Set(
    operations.filter(({ body }) => body.kind === "delete" && body.deleted === 1).map(({ revision }) => revision),
  );
  const deleted = new Set(
    changes
      .flatMap(({ revision, events }) => (acknowledged.has(revision) ? [] : events))
      .flatMap(({ kind, key }) => (kind === "delete" ? [key] : [])),
  );
  return operations.filter(({ outcome, body }) => {
    if (outcome !== "unknown") return true;
    if (body.kind === "delete") return deleted.has(body.key);
    return body.kind === "txn" ? body.puts.some((value) => values.has(value)) : "value" in body && values.has(body.value);
  });
}

export function toTransactions(history: readonly Operation[]): readonly Transaction[] {
  const operations = history.filter(({ body, outcome }) => outcome !== "rejected" && !isLeased(body));
  const reads = operations.flatMap(({ body }) => (body.kind === "get" ? (body.values ?? []) : []));
  // Values are unique, so comparing a revision is equivalent to comparing the value that was read with it.
  const valuesByRevision = new Map(reads.map(({ key, modRevision, value }) => [JSON.stringify([key, modRevision]), value]));
  const keys = [
    ...new Set([...reads.map(({ key }) => key), ...operations.flatMap(({ body }) => ("key" in body ? [body.key] : []))]),
  ];
  const readRange = (prefix: string, values: readonly ReadValue[] | undefined): Store => ({
    ...Object.fromEntries(keys.filter((key) => key.startsWith(prefix)).map((key) => [key, ""])),
    ...toStore(values),
  });
  const toEffect = (body: OperationBody): Effect => {
    switch (body.kind) {
      case "put":
        return { success: { [body.key]: body.value } };
      case "delete": {
        const absent = { [body.key]: "" };
        return { compare: absent, failure: absent, succeeded: body.deleted === undefined ? undefined : body.deleted === 0 };
      }
      case "compareAndSwap":
        return { compare: { [body.key]: body.expected ?? "" }, success: { [body.key]: body.value }, succeeded: body.swapped };
      case "get":
        return { reads: toStore(body.values) };
      case "range":
        return { reads: readRange(body.prefix, body.values) };
      case "txn": {
        const compare = (body.txn.compare ?? []).map((comparison) => {
          assert.ok("key" in comparison);
          const value = valuesByRevision.get(JSON.stringify([comparison.key, comparison.modRevision]));
          return [comparison.key, value ?? assert.fail("a transaction compares a revision that no client has read")];
        });
        const success = (body.txn.success ?? []).map((op) => {
          assert.ok("put" in op && "value" in op);
          return [op.put, op.value];
        });
        const first = body.result?.results[0];
        return {
          compare: Object.fromEntries(compare) as Store,
          success: Object.fromEntries(success) as Store,
          reads: first?.kind === "range" ? readRange(BANK_ACCOUNT_PREFIX, first.result.values) : {},
          succeeded: body.result?.succeeded,
        };
      }
      default:
        return assert.fail(`the model has no ${body.kind} operation`);
    }
  };
  return operations
    .filter(({ consistency }) => consistency !== "eventual")
    .map(({ body, call, end, outcome }) => {
      const effect = toEffect(body);
      const [partition = "", ...others] = new Set(
        Object.keys({ ...effect.compare, ...effect.success, ...effect.reads }).map(
          (key) => SHARED_PARTITIONS.find((prefix) => key.startsWith(prefix)) ?? key,
        ),
      );
      assert.deepEqual(others, [], "an operation spans several partitions");
      return {
        ...effect,
        partition,
        callNs: Math.floor(call * 1e6),
        returnNs: outcome === "ok" ? Math.ceil(end * 1e6) : undefined,
      };
    });
}
