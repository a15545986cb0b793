/**
 * Returns whether a value is a non-negative safe integer, as most numbers from disk or from peers
 * must be.
 */
export function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}
