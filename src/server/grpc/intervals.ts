/** Converts etcd's key and range_end to an interval. */
import { singleKeyInterval, type KeyInterval } from "../../core/bytes.ts";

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
