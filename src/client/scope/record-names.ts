/** How unversioned records and their prefixes are named in the store. */
import { describeValue } from "../validation.ts";
import { mapKey, mapKeyToBytes } from "../../core/bytes.ts";
import { RECORD_NAME_BYTES_MAX, RECORD_PREFIX_BYTES_MAX } from "../../core/limits.ts";
import { invalidArgument } from "../../errors.ts";
import { createHash } from "../../host/node-builtins.ts";
import { encodeText } from "../../host/text.ts";
import { toBytes } from "../calls/arguments.ts";

/** Encodes the prefix of a feature's records, which includes its namespace. Throws INVALID_ARGUMENT. */
export function toRecordPrefix(text: string): Uint8Array {
  const prefix = new Uint8Array(toBytes(text, "name"));
  if (prefix.length <= RECORD_PREFIX_BYTES_MAX) return prefix;
  throw invalidArgument(
    "name",
    `must be at most ${RECORD_PREFIX_BYTES_MAX} bytes with its namespace and prefix, got ${prefix.length}`,
  );
}

/**
 * Returns the text, or its hash if it is too long. A hash is short enough to be returned unchanged, so a name
 * from a listing can be passed back.
 */
export function shortened(text: string): string {
  const isPlain = Buffer.byteLength(text) <= RECORD_NAME_BYTES_MAX && text.isWellFormed();
  // Unlike UTF-8, UTF-16 keeps lone surrogates distinct.
  return isPlain ? text : `#${createHash("sha256").update(text, "utf16le").digest("base64url")}`;
}

export function encodeKey(key: string): Uint8Array {
  return isShortAscii(key) ? mapKeyToBytes(key) : encodeText(shortened(key));
}

/** Returns the result of encodeKey() with one character per byte. */
export function toRecordName(key: string): string {
  return isShortAscii(key) ? key : mapKey(encodeKey(key));
}

/** Most keys are ASCII, for which a TextEncoder would cost more than the rest of the call. Throws INVALID_ARGUMENT. */
function isShortAscii(key: string): boolean {
  if (typeof key !== "string") throw invalidArgument("key", `must be a string, got ${describeValue(key)}`);
  if (key.length > RECORD_NAME_BYTES_MAX) return false;
  for (let at = 0; at < key.length; at++) if (key.charCodeAt(at) >= 0x80) return false;
  return true;
}
