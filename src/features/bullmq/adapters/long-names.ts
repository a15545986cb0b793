/**
 * Redis takes names and IDs of any length. We store a long one as its start and its hash, which addresses the same thing if it
 * is passed back. A job's options have the full texts, and the process remembers those that it has seen last.
 */
import { createHash } from "../../../host/node-builtins.ts";

const KEPT_LENGTH = 64;
const HASH = /#sha256=[\w-]{43}$/;
/** The total length of the remembered texts. */
const REMEMBERED_LENGTH_MAX = 4 << 20;

/** By abbreviation, least recently used first. */
const fullTexts = new Map<string, string>();
let rememberedLength = 0;

export function abbreviate(text: string): string {
  const start = text.slice(0, KEPT_LENGTH).replace(/[^\w.-]/g, "_");
  const abbreviation = `${start}#sha256=${createHash("sha256").update(text).digest("base64url")}`;
  if (!fullTexts.delete(abbreviation)) rememberedLength += text.length;
  fullTexts.set(abbreviation, text);
  for (const [oldest, { length }] of fullTexts) {
    if (rememberedLength <= REMEMBERED_LENGTH_MAX) break;
    fullTexts.delete(oldest);
    rememberedLength -= length;
  }
  return abbreviation;
}

export function isAbbreviation(text: string): boolean {
  return text.length > KEPT_LENGTH && HASH.test(text);
}

/** Returns the full text if this is an abbreviation that the process remembers, and otherwise its argument. */
export function expand(text: string): string {
  return text.length > KEPT_LENGTH ? (fullTexts.get(text) ?? text) : text;
}

/** Converts an argument as ioredis does. The result has 1 to `maxBytes` bytes. */
export function toStoredName(name: string | number | null | undefined, maxBytes: number): Uint8Array {
  const text = String(name ?? "");
  const bytes = Buffer.from(text);
  return bytes.length > 0 && bytes.length <= maxBytes ? bytes : Buffer.from(abbreviate(text));
}
