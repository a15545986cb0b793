/**
 * Decompresses gzip-compressed client messages. It is synchronous, which preserves message order
 * and avoids the thread pool. The message size limit applies to the output, so a decompression bomb
 * costs no more than a large message.
 */
import { gunzipSync } from "node:zlib";

/** Decompresses a message. Returns the failure reason if it is malformed or exceeds the limit. */
export function decompress(bytes: Uint8Array, maxBytes: number): Uint8Array | "malformed" | "tooLarge" {
  try {
    return gunzipSync(bytes, { maxOutputLength: Math.max(1, maxBytes) });
  } catch (error) {
    return (error as { readonly code?: unknown }).code === "ERR_BUFFER_TOO_LARGE" ? "tooLarge" : "malformed";
  }
}
