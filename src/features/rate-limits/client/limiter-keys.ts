/** How limiters and their keys are named in the store. */
import { describeValue } from "../../../client/validation.ts";
import { mapKeyToBytes } from "../../../core/bytes.ts";
import { RATE_LIMIT_KEY_BYTES_MAX } from "../../../core/limits.ts";
import { invalidArgument } from "../../../errors.ts";
import { createHash } from "../../../host/node-builtins.ts";
import { encodeText } from "../../../host/text.ts";

export const RATE_LIMITS_PREFIX = "__d-engine/rate-limits/";

/** Returns the text, or its hash if it is too long. A hash is not hashed again, so the CLI accepts the keys that it lists. */
export function shortened(text: string): string {
  const isPlain = Buffer.byteLength(text) <= RATE_LIMIT_KEY_BYTES_MAX && !/\p{Surrogate}/u.test(text);
  // Unlike UTF-8, UTF-16 keeps lone surrogates distinct.
  return isPlain ? text : `#${createHash("sha256").update(text, "utf16le").digest("base64url")}`;
}

export function encodeKey(key: string): Uint8Array {
  if (typeof key !== "string") throw invalidArgument("key", `must be a string, got ${describeValue(key)}`);
  // Most keys are ASCII, for which a TextEncoder would cost more than the rest of the call.
  let isShortAscii = key.length <= RATE_LIMIT_KEY_BYTES_MAX;
  for (let at = 0; isShortAscii && at < key.length; at++) isShortAscii = key.charCodeAt(at) < 0x80;
  return isShortAscii ? mapKeyToBytes(key) : encodeText(shortened(key));
}
