/** Converts range options into a request for the node. */
import type { RangeRequest } from "../../core/kv/commands/range-request.ts";
import type { KeyInterval } from "../../core/bytes.ts";
import { checkChoice, checkFlag, checkNumber } from "../validation.ts";
import type { RangeOptions } from "../kv.ts";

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
