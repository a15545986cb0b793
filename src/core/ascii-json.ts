/**
 * Encodes and decodes ASCII-only JSON. Configurations, users, roles and callers are rare or small, so they need no
 * packed format. With ASCII, each character is one byte and the core needs no text encoder.
 */
import { mapKey } from "./bytes.ts";

export function asciiJson(value: unknown): string {
  return JSON.stringify(value).replaceAll(/[\u0080-\uFFFF]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** Returns undefined if the input is not valid JSON. */
export function parseAsciiJson(text: string | Uint8Array): unknown {
  try {
    return JSON.parse(typeof text === "string" ? text : mapKey(text));
  } catch {
    return undefined;
  }
}

/** Returns an object's fields, or an empty record for any other value. */
export function parsedFields(value: unknown): Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null ? (value as Record<string, unknown>) : {};
}

export function isListOf<T>(value: unknown, maxLength: number, isItem: (item: unknown) => item is T): value is readonly T[] {
  return Array.isArray(value) && value.length <= maxLength && value.every(isItem);
}
