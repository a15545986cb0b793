/**
 * Writes values as JSON that has only ASCII characters, and reads them back. Users, roles and
 * callers are rare or small, so they need no packed format of their own. With ASCII, each character
 * is one byte, and the core needs no text encoder.
 */
import { mapKey } from "../../bytes.ts";

export function asciiJson(value: unknown): string {
  return JSON.stringify(value).replaceAll(/[\u0080-\uFFFF]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** Returns undefined if the text is no JSON. */
export function parseAsciiJson(text: string | Uint8Array): unknown {
  try {
    return JSON.parse(typeof text === "string" ? text : mapKey(text));
  } catch {
    return undefined;
  }
}

/** Returns the fields of an object. Anything else has none. */
export function parsedFields(value: unknown): Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null ? (value as Record<string, unknown>) : {};
}

export function isListOf<T>(value: unknown, lengthMax: number, isItem: (item: unknown) => item is T): value is readonly T[] {
  return Array.isArray(value) && value.length <= lengthMax && value.every(isItem);
}
