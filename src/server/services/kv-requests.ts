/**
 * Validates range and put requests before any data is read, and converts them to the engine's
 * types. Shared by single requests and transactions.
 */
import { compareBytes, singleKeyInterval, type KeyInterval } from "../../core/bytes.ts";
import type { UnpackedKv } from "../../core/kv/table/packed-kv.ts";
import type { RangeRequest } from "../../core/kv/commands/range-request.ts";
import { etcdError } from "../grpc/etcd-errors.ts";
import { NO_ID, type ProtoMessage, type MessageInit } from "../../wire/schema/messages.ts";
import type { Consistency } from "../../protocol/public-types.ts";

export type RangeMessage = ProtoMessage<"etcdserverpb.RangeRequest">;
export type PutMessage = ProtoMessage<"etcdserverpb.PutRequest">;

const SORT_TARGETS = ["key", "version", "createRevision", "modRevision", "value"] as const;

/** Returns whether range_end means "through the last key". */
export function isOpenEnd(rangeEnd: Uint8Array): boolean {
  return rangeEnd.length === 1 && rangeEnd[0] === 0;
}

/**
 * Returns the interval for key and range_end, which is empty if its end precedes its start. It may
 * alias the arguments.
 */
export function readInterval(key: Uint8Array, rangeEnd: Uint8Array): KeyInterval {
  if (rangeEnd.length === 0) return singleKeyInterval(key);
  return { start: key, end: isOpenEnd(rangeEnd) ? undefined : rangeEnd };
}

/** Returns the key alone if there is no range_end. Throws if the key is empty. */
export function toKeyOrInterval({ key, range_end: end }: Record<"key" | "range_end", Uint8Array>): Uint8Array | KeyInterval {
  if (key.length === 0) throw etcdError("emptyKey");
  return end.length === 0 ? key : readInterval(key, end);
}

export function checkRangeRequest(request: RangeMessage): void {
  if (request.key.length === 0) throw etcdError("emptyKey");
  if (request.sort_order < 0 || request.sort_order > 2 || request.sort_target < 0 || request.sort_target > 4)
    throw etcdError("invalidSortOption");
}

export function checkPutRequest(request: PutMessage): void {
  if (request.key.length === 0) throw etcdError("emptyKey");
  if (request.ignore_value && request.value.length > 0) throw etcdError("valueProvided");
  if (request.ignore_lease && request.lease !== NO_ID) throw etcdError("leaseProvided");
}

function hasRevisionFilter(range: RangeMessage): boolean {
  return (range.min_mod_revision || range.max_mod_revision || range.min_create_revision || range.max_create_revision) !== 0;
}

/** Returns whether the request is for a single key at the current revision. */
export function isPointRead(request: RangeMessage): boolean {
  return request.range_end.length === 0 && request.revision <= 0 && !hasRevisionFilter(request);
}

/**
 * Returns whether the limit is applied in key order before sorting, as etcd does for a request with
 * a sort target but no sort order.
 */
export function isSortedAfterLimit(range: RangeMessage): boolean {
  return range.sort_order === 0 && range.sort_target !== 0 && range.limit > 0 && !range.count_only && !hasRevisionFilter(range);
}

export const consistencyOf = ({ serializable }: RangeMessage): Consistency => (serializable ? "eventual" : "linearizable");
const toRevisionFilter = (revision: number): number | undefined => (revision === 0 ? undefined : Math.max(0, revision));

export function toRangeRequest(request: RangeMessage): RangeRequest {
  const sortsAfterLimit = isSortedAfterLimit(request);
  const limit = Math.max(0, request.limit);
  return {
    interval: readInterval(request.key, request.range_end),
    limit: request.count_only ? 0 : sortsAfterLimit ? limit + 1 : limit,
    order: request.sort_order === 2 ? "descending" : "ascending",
    sortBy: sortsAfterLimit ? "key" : SORT_TARGETS[request.sort_target]!,
    // Sorting here may need the values.
    keysOnly: request.keys_only && !(sortsAfterLimit && request.sort_target === 4),
    countOnly: request.count_only,
    revision: request.revision > 0 ? request.revision : undefined,
    minModRevision: toRevisionFilter(request.min_mod_revision),
    maxModRevision: toRevisionFilter(request.max_mod_revision),
    minCreateRevision: toRevisionFilter(request.min_create_revision),
    maxCreateRevision: toRevisionFilter(request.max_create_revision),
  };
}

/** Sorts the kvs and applies the limit. `fetched` is in key order and has up to one kv more than the limit. */
export function sortAfterLimit(
  request: RangeMessage,
  fetched: UnpackedKv[],
): { readonly kvs: readonly MessageInit<"mvccpb.KeyValue">[]; readonly more: boolean } {
  const target = SORT_TARGETS[request.sort_target]!;
  const sorted = fetched.toSorted((a, b) =>
    target === "key" || target === "value" ? compareBytes(a[target], b[target]) : a[target] - b[target],
  );
  return {
    kvs: sorted.slice(0, request.limit).map((kv) => kvMessage(kv, !request.keys_only)),
    more: sorted.length > request.limit,
  };
}

export function kvMessage(kv: UnpackedKv, withValue = true): MessageInit<"mvccpb.KeyValue"> {
  const { key, createRevision: create_revision, modRevision: mod_revision, version, value, lease } = kv;
  return { key, create_revision, mod_revision, version, value: withValue ? value : undefined, lease };
}
