/**
 * Translates the engine's ranges and transactions into etcd requests. Features that etcd lacks
 * throw UNSUPPORTED.
 */
import { NO_ID, type MessageInit } from "../../wire/schema/messages.ts";
import { compareBytes, equalBytes, keyAfter, type KeyInterval } from "../../core/bytes.ts";
import type { RangeRequest } from "../../core/kv/commands/range-request.ts";
import {
  isOneKey,
  type TxnCommand,
  type TxnCommandOp,
  type TxnCompare,
  type TxnPut,
} from "../../core/kv/commands/txn-command.ts";
import { EngineError } from "../../errors.ts";

/** As a key, the first possible one. As a range end, "unbounded". */
const ZERO = Uint8Array.of(0);
const NO_KEYS = { key: Uint8Array.of(1), range_end: Uint8Array.of(1) };
/** Each list is indexed by etcd's enum value. */
const TARGETS = ["version", "createRevision", "modRevision", "value", "lease"];
const RESULTS = ["equal", "greater", "less", "not"];
const SORTS = ["key", "version", "createRevision", "modRevision", "value"];
const ORDERS = ["none", "ascending", "descending"];

export function unversionedUnsupported(): EngineError {
  return unsupportedByEtcd("caches, session stores, queues and rate limiters", "they require a d-engine server");
}

/** `feature` is what the caller requested, and `advice` the alternative. */
export function unsupportedByEtcd(feature: string, advice: string): EngineError {
  return new EngineError("UNSUPPORTED", `etcd does not support ${feature}: ${advice}`, { feature, server: "etcd" });
}

export function toEtcdKeys(where: Uint8Array | KeyInterval): { readonly key: Uint8Array; readonly range_end?: Uint8Array } {
  if (isOneKey(where)) return { key: where };
  const key = where.start.length === 0 ? ZERO : where.start;
  if (where.end === undefined) return { key, range_end: ZERO };
  // etcd would read an empty end as a single key, and a zero byte as all keys.
  if (compareBytes(key, where.end) >= 0) return NO_KEYS;
  return equalBytes(keyAfter(key), where.end) ? { key } : { key, range_end: where.end };
}

export function toEtcdRange(request: RangeRequest): MessageInit<"etcdserverpb.RangeRequest"> {
  const { sortBy, order } = request;
  // etcd treats 0 as unbounded. 1 is equivalent to our 0, since no key has revision 1 either.
  const toUpperBound = (bound: number | undefined): number | undefined => (bound === 0 ? 1 : bound);
  return {
    ...toEtcdKeys(request.interval),
    limit: request.limit,
    revision: request.revision,
    // With any explicit sort order, etcd reads the entire range for every page.
    sort_order: ORDERS.indexOf(sortBy === "key" && order === "ascending" ? "none" : order),
    sort_target: SORTS.indexOf(sortBy),
    keys_only: request.keysOnly,
    count_only: request.countOnly,
    min_mod_revision: request.minModRevision,
    max_mod_revision: toUpperBound(request.maxModRevision),
    min_create_revision: request.minCreateRevision,
    max_create_revision: toUpperBound(request.maxCreateRevision),
  };
}

export function toEtcdPut(put: TxnPut): MessageInit<"etcdserverpb.PutRequest"> {
  const { key, value, lease, ttlMs, prevKv, ignoreValue, ignoreLease } = put;
  if (ttlMs !== undefined) throw unsupportedByEtcd("ttlMs on a key", "grant a lease and attach the key to it");
  return { key, value, lease, prev_kv: prevKv, ignore_value: ignoreValue, ignore_lease: ignoreLease };
}

export function toEtcdTxn({ compare, success, failure }: TxnCommand): MessageInit<"etcdserverpb.TxnRequest"> {
  return { compare: compare.map(toEtcdCompare), success: success.map(toEtcdOp), failure: failure.map(toEtcdOp) };
}

export function incrementUnsupported(): EngineError {
  return unsupportedByEtcd("increment", "use update() for a counter; rate limiters require a d-engine server");
}

function toEtcdOp(op: TxnCommandOp): MessageInit<"etcdserverpb.RequestOp"> {
  switch (op.kind) {
    case "get":
      return { request_range: { key: op.key } };
    case "range":
      return { request_range: toEtcdRange(op.request) };
    case "put":
      return { request_put: toEtcdPut(op) };
    case "delete":
      return { request_delete_range: { ...toEtcdKeys(op.where), prev_kv: op.prevKv } };
    case "txn":
      return { request_txn: toEtcdTxn(op.txn) };
    case "increment":
      throw incrementUnsupported();
    case "record":
      throw unversionedUnsupported();
  }
}

function toEtcdCompare({ where, target, result, number, value, lease }: TxnCompare): MessageInit<"etcdserverpb.Compare"> {
  const operand = {
    version: { version: number },
    createRevision: { create_revision: number },
    modRevision: { mod_revision: number },
    value: { value },
    lease: { lease: lease ?? NO_ID },
  }[target];
  return { ...toEtcdKeys(where), target: TARGETS.indexOf(target), result: RESULTS.indexOf(result), ...operand };
}
