/**
 * Counters are integers stored as decimal text, such as "42" or "-7", so that any client can read
 * and set them. They are restricted to safe integers, for which addition is exact.
 */
import type { RecordRef, Table } from "../table/table.ts";

const MINUS = 0x2d;
const ZERO = 0x30;
/** The number of digits in the largest safe integer. */
const DIGITS_MAX = 16;

/**
 * Returns a live record's counter plus `by`, or the reason that it cannot be incremented. A `ref`
 * of 0 means a missing key, which counts as 0.
 */
export function counterSum(table: Table, ref: RecordRef, by: number): number | "notCounter" | "counterRange" {
  const current = ref === 0 ? 0 : parseCounter(table.value(ref));
  if (current === undefined) return "notCounter";
  return Number.isSafeInteger(current) && Number.isSafeInteger(current + by) ? current + by : "counterRange";
}

function parseCounter(value: Uint8Array): number | undefined {
  const signLength = value[0] === MINUS ? 1 : 0;
  if (value.length === signLength || value.length > signLength + DIGITS_MAX) return undefined;
  let counter = 0;
  for (let i = signLength; i < value.length; i++) {
    const digit = value[i]! - ZERO;
    if (digit < 0 || digit > 9) return undefined;
    counter = counter * 10 + digit;
  }
  // Unlike negation, subtraction never yields negative zero.
  return signLength === 1 ? 0 - counter : counter;
}
