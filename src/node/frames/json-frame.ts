/** The layout of all infrequent node frames: one byte for the type, followed by a JSON object. */
import { decodeJson, encodeJson } from "../../host/text.ts";

export function encodeJsonFrame(type: number, fields: object): readonly Uint8Array[] {
  return [Uint8Array.of(type), encodeJson(fields)];
}

/** Returns no fields if the frame is malformed. */
export function decodeJsonFrame(frame: Uint8Array): Readonly<Record<string, unknown>> {
  return { ...decodeJson(frame.subarray(1)) };
}

export interface JsonFrame<Fields> {
  encode(fields: Fields): readonly Uint8Array[];
  /** Never throws. Returns only the declared fields, or undefined if one of them is invalid. */
  decode(frame: Uint8Array): Fields | undefined;
}

type Check<T> = (value: unknown) => value is T;

/** Declares a frame by a check for each of its fields. A longer frame than `maxBytes` is invalid. */
export function jsonFrame<Fields extends object>(
  type: number,
  checks: { readonly [Name in keyof Fields]-?: Check<Fields[Name]> },
  maxBytes: number = Number.POSITIVE_INFINITY,
): JsonFrame<Fields> {
  const entries = Object.entries<Check<unknown>>(checks);
  return {
    encode: (fields) => encodeJsonFrame(type, fields),
    decode: (frame) => {
      if (frame.byteLength > maxBytes) return undefined;
      const fields = decodeJsonFrame(frame);
      if (!entries.every(([name, check]) => check(fields[name]))) return undefined;
      return Object.fromEntries(entries.map(([name]) => [name, fields[name]])) as Fields;
    },
  };
}

export function isAbsentOr<T>(check: Check<T>): Check<T | undefined> {
  return (value): value is T | undefined => value === undefined || check(value);
}

export function isOneOf<T>(choices: readonly T[]): Check<T> {
  return (value): value is T => choices.includes(value as T);
}
