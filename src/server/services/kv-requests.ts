/**
 * Validates range and put requests before any data is read, and converts them to the engine's
 * types. Shared by single requests and transactions.
 */
import { compareBytes } from "../../core/bytes.ts";
import type { UnpackedKv } from "../../core/kv/table/packed-kv.ts";
import type { RangeRequest } from "../../core/kv/commands/range-request.ts";
import { etcdError } from "../grpc/etcd-errors.ts";
import { readInterval } from "../grpc/intervals.ts";
import { NO_ID, type ProtoMessage, type MessageInit } from "../../wire/schema/messages.ts";

type RangeMessage = ProtoMessage<"etcdserverpb.RangeRequest">;
type PutMessage = ProtoMessage<"etcdserverpb.PutRequest">;

const SORT_TARGETS = ["key", "version", "createRevision", "modRevision", "value"] as const;

/** Throws if the range request is invalid. */
export function checkRangeRequest(request: RangeMessage): void {
  if (request.key.length === 0) throw etcdError("emptyKey");
  if (request.sort_order < 0 || request.sort_order > 2 || request.sort_target < 0 || request.sort_target > 4)
    throw etcdError("invalidSortOption");
}

/** Throws if the put request is invalid. */
export function checkPutRequest(request: PutMessage): void {
  if (request.key.length === 0) throw etcdError("emptyKey");
  if (request.ignore_value && request.value.length > 0) throw etcdError("valueProvided");
  if (request.ignore_lease && request.lease !== NO_ID) throw etcdError("leaseProvided");
}

function hasRevisionFilter(request: RangeMessage): boolean {
  return (
    (request.min_mod_revision || request.max_mod_revision || request.min_create_revision || request.max_create_revision) !== 0
  );
}

/** Returns whether the request is for a single key at the current revision. */
export function isPointRead(request: RangeMessage): boolean {
  return request.range_end.length === 0 && request.revision <= 0 && !hasRevisionFilter(request);
}

/**
 * Returns whether the limit is applied in key order before sorting, as etcd does for a request with
 * a sort target but no sort order.
 */
export function isSortedAfterLimit(request: RangeMessage): boolean {
  return (
    request.sort_order === 0 &&
    request.sort_target !== 0 &&
    request.limit > 0 &&
    !request.count_only &&
    !hasRevisionFilter(request)
  );
}

/** Converts the request to the range that is read from the node. */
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
    minModRevision: request.min_mod_revision === 0 ? undefined : Math.max(0, request.min_mod_revision),
    maxModRevision: request.max_mod_revision === 0 ? undefined : Math.max(0, request.max_mod_revision),
    minCreateRevision: request.min_create_revision === 0 ? undefined : Math.max(0, request.min_create_revision),
    maxCreateRevision: request.max_create_revision === 0 ? undefined : Math.max(0, request.max_create_revision),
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

/** Converts a kv to a message. */
export function kvMessage(kv: UnpackedKv, withValue = true): MessageInit<"mvccpb.KeyValue"> {
  const { key, createRevision, modRevision, version, value, lease } = kv;
  return {
    key,
    create_revision: createRevision,
    mod_revision: modRevision,
    version,
    value: withValue ? value : undefined,
    lease,
  };
}
