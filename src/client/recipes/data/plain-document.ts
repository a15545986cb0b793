/** Structural comparison of documents made of plain objects and arrays. */
import { isDeepStrictEqual } from "node:util";

/** An undefined property counts as missing, because JSON omits it. */
export function isSameDocument(one: unknown, other: unknown): boolean {
  if (isDeepStrictEqual(one, other)) return true;
  if (!isPlain(one) || !isPlain(other) || Array.isArray(one) !== Array.isArray(other)) return false;
  return Object.keys({ ...one, ...other }).every((name) => isSameDocument(one[name], other[name]));
}

/** Returns whether the value is an array or a plain object. */
export function isPlain(value: unknown): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null) return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  return Array.isArray(value) || prototype === null || Object.getPrototypeOf(prototype) === null;
}
