/**
 * Serializes JSON that contains large byte strings. They are written straight into the output, because each would otherwise leave
 * several strings behind as garbage, of up to six times its size.
 */
import { randomUUID } from "node:crypto";
import { assert } from "../../core/assert.ts";
import { freeBuffer } from "../../host/memory/free-buffer.ts";
import { RUNTIME } from "../../host/node-runtime.ts";
import { checkFilled } from "../grpc/kv-responses.ts";

/** Size from which a byte string bypasses JSON.stringify(). */
const JSON_LARGE_FIELD_BYTES_MIN = 1_024;
/** A multiple of three, so that only the last slice is padded. V8 keeps strings of this size among its cheapest garbage. */
const BASE64_SLICE_BYTES = 48 << 10;
/**
 * Stands for a large field in the text. No client ever sees it, so no data can contain it. It is created at the first use,
 * because the site's playground loads this module without node:crypto.
 */
let secretPlaceholder: string | undefined;

/** What JSON.stringify() writes for each byte of UTF-8 that it escapes. */
const ESCAPES = Array.from({ length: 256 }, (_, byte) => {
  const text = JSON.stringify(String.fromCharCode(byte)).slice(1, -1);
  return text.length > 1 ? Buffer.from(text) : undefined;
});

/** The large outputs, each of which is written to one client. */
const outputs = new WeakSet<ArrayBufferLike>();

/** Returns the string to serialize in place of these bytes. With "utf8", they must be valid UTF-8. */
export type EmbedBytes = (bytes: Uint8Array, encoding?: "base64" | "utf8") => string;

/** Returns the bytes of the text that `stringify` builds. It must contain each result of `embed` once, in order. */
export function toJsonBytes(stringify: (embed: EmbedBytes) => string): Uint8Array {
  const placeholder = (secretPlaceholder ??= randomUUID());
  const fields: { readonly bytes: Buffer; readonly isText: boolean }[] = [];
  const text = stringify(({ buffer, byteOffset, length }, encoding = "base64") => {
    const bytes = Buffer.from(buffer, byteOffset, length);
    if (length < JSON_LARGE_FIELD_BYTES_MIN) return bytes.toString(encoding);
    fields.push({ bytes, isText: encoding === "utf8" });
    return placeholder;
  });
  if (fields.length === 0) return Buffer.from(text);
  const parts = text.split(placeholder);
  assert(parts.length === fields.length + 1, "each large field appears once in its JSON");
  let length = Buffer.byteLength(text) - fields.length * placeholder.length;
  for (const { bytes, isText } of fields) length += isText ? escapedLength(bytes) : 4 * Math.ceil(bytes.length / 3);
  const output = Buffer.allocUnsafe(length);
  let offset = output.write(parts[0]!);
  for (const [index, { bytes, isText }] of fields.entries()) {
    offset = isText ? writeEscaped(bytes, output, offset) : writeBase64(bytes, output, offset);
    offset += output.write(parts[index + 1]!, offset);
  }
  outputs.add(output.buffer);
  return checkFilled(output, offset);
}

/**
 * Frees `bytes` if they came from toJsonBytes(). Call it from the callback of their write, or once their response has closed.
 * Both tell us that Node.js no longer reads them. That is not certain after a failed write, or in another runtime.
 */
export function freeSentJson(bytes: Uint8Array, error?: Error | null): void {
  if (!error && RUNTIME === "Node.js" && outputs.has(bytes.buffer)) freeBuffer(bytes);
}

function escapedLength(bytes: Buffer): number {
  let length = 0;
  for (let at = 0; at < bytes.length; at++) length += ESCAPES[bytes[at]!]?.length ?? 1;
  return length;
}

function writeEscaped(bytes: Buffer, output: Buffer, start: number): number {
  let offset = start;
  for (let at = 0; at < bytes.length; at++) {
    const escape = ESCAPES[bytes[at]!];
    if (escape === undefined) output[offset++] = bytes[at]!;
    else for (let i = 0; i < escape.length; i++) output[offset++] = escape[i]!;
  }
  return offset;
}

function writeBase64(bytes: Buffer, output: Buffer, start: number): number {
  let offset = start;
  for (let at = 0; at < bytes.length; at += BASE64_SLICE_BYTES)
    offset += output.write(bytes.toString("base64", at, at + BASE64_SLICE_BYTES), offset, "latin1");
  return offset;
}
