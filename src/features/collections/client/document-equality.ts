/** Structural comparison of documents made of plain objects and arrays. */
import { isDeepStrictEqual } from "node:util";

/** An undefined property counts as missing, because JSON omits it. */
export function isSameDocument(a: unknown, b: unknown): boolean {
  if (isDeepStrictEqual(a, b)) return true;
  if (!isPlainContainer(a) || !isPlainContainer(b) || Array.isArray(a) !== Array.isArray(b)) return false;
  return Object.keys({ ...a, ...b }).every((name) => isSameDocument(a[name], b[name]));
}

/** Returns whether the value is an array or a plain object. */
export function isPlainContainer(value: unknown): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null) return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  return Array.isArray(value) || prototype === null || Object.getPrototypeOf(prototype) === null;
}
