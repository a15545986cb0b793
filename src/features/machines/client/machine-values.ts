/** Classifies, copies and encodes the values that states, inputs and results consist of. */
import { types } from "node:util";
import { DevalueError, parse, stringify } from "devalue";
import { describeObject } from "../../../client/validation.ts";
import { encodeText } from "../../../host/text.ts";
import { dateOf } from "../../../host/time/clock.ts";
import type { MachineCodec } from "../api.ts";

/** The encoder is recursive, so an input that is stored in the state must leave it enough of the stack. */
const INPUT_DEPTH_MAX = 100;
/** A deeper input may have a cycle. */
const JSON_DEPTH_MAX = 8;

/** An "instance" is one of the application's classes, and "other" is built in, such as a promise or an iterator. */
export type ValueKind = "object" | "array" | "map" | "set" | "date" | "bytes" | "instance" | "other";

/** Also classifies proxies, and the values of other realms. */
export function kindOfValue(value: object): ValueKind {
  const prototype: unknown = Object.getPrototypeOf(value);
  if (prototype === Object.prototype || prototype === null) return "object";
  if (prototype === Map.prototype) return "map";
  if (Array.isArray(value)) return "array";
  if (ArrayBuffer.isView(value) || types.isArrayBuffer(value)) return "bytes";
  const tag = Object.prototype.toString.call(value);
  if (tag === "[object Object]") return Object.getPrototypeOf(prototype) === null ? "object" : "instance";
  return tag === "[object Map]" ? "map" : tag === "[object Set]" ? "set" : tag === "[object Date]" ? "date" : "other";
}

/** For an array, a map, a set or a date. It counts prototypes, so it also works across realms. */
export function isOfSubclass(value: object): boolean {
  return Object.getPrototypeOf(Object.getPrototypeOf(Object.getPrototypeOf(value))) !== null;
}

export function isObjectValue(value: unknown): value is object {
  return typeof value === "object" && value !== null;
}

/** Returns a deep copy. Unlike structuredClone(), it reads through proxies. Throws TypeError. */
export function copyValue<T>(value: T, maxDepth: number = Number.POSITIVE_INFINITY): T {
  return isObjectValue(value) ? (copyObject(value, new Map(), maxDepth) as T) : value;
}

function copyObject(value: object, copies: Map<object, object>, depth: number): object {
  const known = copies.get(value);
  if (known !== undefined) return known;
  if (depth === 0) throw new TypeError(`it is nested more than ${INPUT_DEPTH_MAX} levels deep`);
  const copyOf = (child: unknown): unknown => (isObjectValue(child) ? copyObject(child, copies, depth - 1) : child);
  const kind = kindOfValue(value);
  const copy = createShell(value, kind);
  copies.set(value, copy);
  if (kind === "map")
    for (const [key, child] of value as Map<unknown, unknown>) (copy as Map<unknown, unknown>).set(copyOf(key), copyOf(child));
  else if (kind === "set") for (const child of value as Set<unknown>) (copy as Set<unknown>).add(copyOf(child));
  else if (kind === "array") (value as unknown[]).forEach((child, at) => ((copy as unknown[])[at] = copyOf(child)));
  else if (kind === "object" || kind === "instance") {
    for (const [key, child] of Object.entries(value)) {
      if (key === "__proto__") throw new TypeError("it has a property named __proto__");
      (copy as Record<string, unknown>)[key] = copyOf(child);
    }
  }
  return copy;
}

/** Returns an empty container, or a complete copy of a value that has no children. */
function createShell(value: object, kind: ValueKind): object {
  switch (kind) {
    case "object":
    case "instance":
      return Object.create(Object.getPrototypeOf(value) as object | null) as object;
    case "array":
      return Object.assign([], { length: (value as unknown[]).length });
    case "map":
      return new Map();
    case "set":
      return new Set();
    case "date":
      return dateOf(Number(value));
    case "bytes":
      // This leaves out the rest of a view's buffer, which may hold unrelated data. A Buffer's own slice() would not copy.
      return types.isTypedArray(value) ? Uint8Array.prototype.slice.call(value) : structuredClone(value);
    case "other":
      if (types.isPromise(value)) throw new TypeError("it is or contains a promise, but the function must be synchronous");
      try {
        return structuredClone(value);
      } catch {
        throw new TypeError(`${describeObject(value)} cannot be copied; spread an iterator into an array`);
      }
  }
}

/** Copies the inputs that JSON represents exactly. That is several times as fast as stringifyValue(). */
export class JsonCopier {
  /** Whether the last copy is complete. */
  isJson = true;
  /** Its approximate length as text, which is at least a sixth of its size in bytes. */
  characters = 0;

  copy(value: unknown): unknown {
    this.isJson = true;
    this.characters = 0;
    return this.#copy(value, JSON_DEPTH_MAX);
  }

  #copy(value: unknown, depth: number): unknown {
    this.characters += typeof value === "string" ? value.length + 3 : 6;
    if (typeof value === "string" || typeof value === "boolean" || value === null) return value;
    if (typeof value === "number" && Number.isFinite(value) && !Object.is(value, -0)) return value;
    if (isObjectValue(value) && depth > 0 && this.isJson) {
      if (Array.isArray(value)) return Array.from(value, (child) => this.#copy(child, depth - 1));
      if (Object.getPrototypeOf(value) === Object.prototype && !Object.hasOwn(value, "__proto__")) {
        const copy: Record<string, unknown> = {};
        for (const key of Object.keys(value)) {
          this.characters += key.length + 3;
          copy[key] = this.#copy(value[key as keyof object], depth - 1);
        }
        return copy;
      }
    }
    this.isJson = false;
    return undefined;
  }
}

/** Throws TypeError, which names the part that cannot be encoded. */
export function stringifyValue(value: unknown, reducers?: Parameters<typeof stringify>[1]): string {
  try {
    return stringify(value, reducers);
  } catch (error) {
    throw error instanceof DevalueError ? new TypeError(`${error.message}${error.path && ` at ${error.path}`}`) : error;
  }
}

export function encodeInput(input: unknown): string {
  return stringifyValue(copyValue(input, INPUT_DEPTH_MAX), { rejectBuffer });
}

/** The encoder calls this for every value. A Buffer would arrive as a Uint8Array, whose toString() and slice() differ. */
function rejectBuffer(value: unknown): undefined {
  if (Buffer.isBuffer(value)) throw new TypeError("a command cannot receive a Buffer; pass new Uint8Array(buffer)");
}

export function parseValue(text: string): unknown {
  return parse(text);
}

export function textOfBytes(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString();
}

export const DEFAULT_CODEC: MachineCodec<object> = {
  encode: (state) => encodeText(stringifyValue(state)),
  decode: (bytes) => parseValue(textOfBytes(bytes)) as object,
};
