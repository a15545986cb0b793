/** Key ranges whose bounds are strings with one character per byte (mapKey), so that they compare and serialize natively. */
import { mapKey, mapKeyToBytes, prefixEnd } from "./bytes.ts";

/** The key range [`start`, `end`). */
export type Span = readonly [start: string, end: string];

/**
 * Sorts after every key, because it is greater than any byte. It is not a string literal because the bundler
 * would emit the character unescaped, and V8 would then store the whole bundle's source at two bytes per
 * character.
 */
export const AFTER_ALL_KEYS: string = String.fromCharCode(0x100);

/** Returns the intersection, whose start is not below its end if it is empty. */
export function clipSpan([start, end]: Span, [from, to]: Span): Span {
  return [start > from ? start : from, end < to ? end : to];
}

/** Returns the span of the keys that start with `prefix`. */
export function prefixSpan(prefix: string): Span {
  const end = prefixEnd(mapKeyToBytes(prefix));
  return [prefix, end === undefined ? AFTER_ALL_KEYS : mapKey(end)];
}
