/** Converts range options into a request for the node. */
import type { RangeRequest } from "../../core/kv/commands/range-request.ts";
import { keyAfter, contains, type KeyInterval } from "../../core/bytes.ts";
import { checkChoice, checkFlag, checkNumber } from "../validation.ts";
import type { RangeOptions } from "../kv.ts";
import { invalidArgument } from "../../errors.ts";
import type { PageOptions } from "../common-types.ts";
import { decodeCursor, invalidCursor } from "../cursor.ts";

/** The options that select keys by their revisions. */
export const REVISION_FILTERS: readonly string[] = ["minModRevision", "maxModRevision", "minCreateRevision", "maxCreateRevision"];

/** Returns the part of the interval that follows one of its keys in this order. */
export function intervalAfter({ start, end }: KeyInterval, key: Uint8Array, order: RangeOptions["order"]): KeyInterval {
  return order === "descending" ? { start, end: key } : { start: keyAfter(key), end };
}

export function applyCursor(interval: KeyInterval, options: RangeOptions & PageOptions): KeyInterval {
  const { cursor, order = "ascending", sortBy = "key" } = options;
  if (cursor === undefined) return interval;
  if (sortBy !== "key")
    throw invalidArgument("cursor", "can continue only in key order; start again without sortBy, or raise the limit");
  const key = decodeCursor(order, cursor);
  // A key outside the interval would widen it, possibly beyond a namespace.
  if (!contains(interval, key)) throw invalidCursor(cursor);
  return intervalAfter(interval, key, order);
}

/** Throws INVALID_ARGUMENT. The caller must already have validated `revision`. */
export function createRangeRequest(interval: KeyInterval, options: RangeOptions, countOnly: boolean): RangeRequest {
  const { limit, order, sortBy, keysOnly, revision, minModRevision, maxModRevision, minCreateRevision, maxCreateRevision } =
    options;
  checkNumber(limit, "limit", { min: 0 });
  checkFlag(keysOnly, "keysOnly");
  checkChoice(order, "order", ["ascending", "descending"]);
  checkChoice(sortBy, "sortBy", ["key", "version", "createRevision", "modRevision", "value"]);
  checkNumber(minModRevision, "minModRevision", { min: 0 });
  checkNumber(maxModRevision, "maxModRevision", { min: 0 });
  checkNumber(minCreateRevision, "minCreateRevision", { min: 0 });
  checkNumber(maxCreateRevision, "maxCreateRevision", { min: 0 });
  return {
    interval,
    limit: limit ?? 0,
    order: order ?? "ascending",
    sortBy: sortBy ?? "key",
    keysOnly: keysOnly ?? false,
    countOnly,
    revision,
    minModRevision,
    maxModRevision,
    minCreateRevision,
    maxCreateRevision,
  };
}
