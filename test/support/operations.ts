/** Performs the operations of a recorded history on an engine, and reads its MVCC history. */
import type { Consistency, Engine, Lease, Txn, TxnResult } from "d-engine";
import type { DataChange, OperationBody } from "../simulation/checkers/history.ts";
import { toReferenceTxnResult } from "../simulation/workloads/txn-workload.ts";
import { readValue } from "../simulation/workloads/workload.ts";
import type { PerformResult } from "./node-commands.ts";

/** Performs one operation. A put attaches its key to `lease`. */
export async function perform(
  engine: Engine,
  body: OperationBody,
  { consistency, lease }: { readonly consistency: Consistency; readonly lease?: Lease | undefined },
): Promise<PerformResult> {
  switch (body.kind) {
    case "put":
      return { revision: (await engine.put(body.key, body.value, { lease })).revision };
    case "delete": {
      const { deleted, revision } = await engine.delete(body.key);
      return { revision, deleted };
    }
    case "compareAndSwap":
      return { swapped: await engine.compareAndSwap(body.key, body.expected, body.value, { lease }) };
    case "get":
      return { values: (await engine.getMany(body.keys, { consistency })).map((kv, i) => readValue(body.keys[i] ?? "", kv)) };
    case "range": {
      const { kvs, count, revision } = await engine.range(
        { prefix: body.prefix },
        { consistency, ...(body.limit === 0 ? {} : { limit: body.limit }) },
      );
      return { revision, count, values: kvs.map((kv) => readValue(kv.key, kv)) };
    }
    case "txn": {
      const result = (await engine.txn(body.txn as Txn)) as TxnResult;
      return { revision: result.revision, result: toReferenceTxnResult(body.txn, result) };
    }
    case "increment":
      return { counter: await engine.increment(body.key, body.by) };
    case "query":
    case "update":
    case "compact":
      // Only the simulator uses these operations.
      throw new Error(`${body.kind} is not supported by a node process`);
  }
}

/**
 * Returns all data changes from `from` through the given revision, inclusive. Revision 2 is the
 * first that can contain a change.
 */
export async function readChanges(engine: Engine, through: number, from = 2): Promise<readonly DataChange[]> {
  const result: DataChange[] = [];
  if (through < from) return result;
  for await (const batch of engine.watch({ all: true }, { fromRevision: from })) {
    if (batch.kind !== "events") continue;
    const events = batch.events.map((event) =>
      event.kind === "put"
        ? ({ kind: "put", key: event.kv.key, value: event.kv.text(), cause: undefined } as const)
        : ({ kind: "delete", key: event.key, value: "", cause: event.cause } as const),
    );
    result.push({ revision: batch.revision, events });
    if (batch.revision >= through) break;
  }
  return result;
}
