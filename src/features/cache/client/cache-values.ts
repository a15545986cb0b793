/** Converts the keys and values of a cache. */
import { types } from "node:util";
import { stringifyLossless } from "../../../client/lossless-json.ts";
import { toBytes, toValue } from "../../../client/calls/arguments.ts";
import { describeValue } from "../../../client/validation.ts";
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { blameArgument, invalidArgument, invalidValue } from "../../../errors.ts";
import { decodeText } from "../../../host/text.ts";
import type { SetCommand } from "../commands/cache-command.ts";
import { CACHE_KEY_BYTES_MAX, CACHE_VALUE_BYTES_MAX } from "../limits.ts";
import type { CacheItem } from "../state/cache-records.ts";

export const OVERSIZED_VALUE_REASON: string = `it exceeds ${CACHE_VALUE_BYTES_MAX >> 20} MiB; compress or split it`;

export type CacheValue = Pick<SetCommand, "format" | "value">;

/** Returns the key's UTF-8, with one character per byte. Throws INVALID_ARGUMENT. */
export function toName(key: string, argument = "key"): string {
  if (typeof key !== "string") throw invalidArgument(argument, `must be a string, got ${describeValue(key)}`);
  let isAscii = key.length <= CACHE_KEY_BYTES_MAX;
  for (let at = 0; isAscii && at < key.length; at++) isAscii = key.charCodeAt(at) < 0x80;
  if (isAscii) return key;
  const bytes = toBytes(key, argument);
  if (bytes.length <= CACHE_KEY_BYTES_MAX) return mapKey(bytes);
  throw invalidArgument(argument, `must be at most ${CACHE_KEY_BYTES_MAX} bytes, got ${bytes.length}; use its hash instead`);
}

export function keyOfName(name: string): string {
  return Buffer.from(mapKeyToBytes(name)).toString();
}

/** The bytes are valid only until the next call. Throws INVALID_ARGUMENT. */
export function encodeCacheValue(value: unknown, maxBytes: number): CacheValue {
  if (typeof value === "string" && value.length > maxBytes) throw invalidArgument("value", OVERSIZED_VALUE_REASON);
  // Only JSON can represent a lone surrogate.
  const isText = typeof value === "string" && value.isWellFormed();
  const format = isText ? "text" : types.isUint8Array(value) ? "bytes" : "json";
  const source =
    format === "json" ? blameArgument("value", () => stringifyLossless(value, maxBytes)) : (value as string | Uint8Array);
  if (source === undefined)
    throw invalidArgument("value", `must be a string, a Uint8Array or a JSON value, got ${describeValue(value)}`);
  return { format, value: toValue(source) };
}

/** Returns a new copy on each call. Throws INVALID_VALUE for bytes that only a client that bypasses this API can have stored. */
export function decodeCacheValue(name: string, item: Omit<CacheItem, "remainingMs" | "readAtMs">): unknown {
  const { format, bytes } = item;
  if (format === "bytes") return Buffer.from(bytes);
  const text = item.text ?? decodeText(bytes);
  try {
    if (text !== undefined) return format === "text" ? text : JSON.parse(text);
  } catch {
    // Reported below.
  }
  throw invalidValue(keyOfName(name), [{ message: `the cached value is not valid ${format}; delete it` }]);
}
