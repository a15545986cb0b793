/** Classifies, copies and encodes the values that states, inputs and results consist of. */
import { types } from "node:util";
import { DevalueError, parse, stringify } from "devalue";
import { describeObject } from "../../../client/validation.ts";
import { bestEffort } from "../../../host/best-effort.ts";
import { dateOf } from "../../../host/time/clock.ts";

/** Inputs are encoded by devalue, which recurses. */
const INPUT_DEPTH_MAX = 100;
/** A deeper input may have a cycle. */
const JSON_DEPTH_MAX = 8;
const VIEW_TYPE = /^(?:(?:Big)?(?:Int|Uint|Float)\d+(?:Clamped)?Array|DataView)$/;

/** Completes the message of an error that only a machine in format 1 has. */
export const UNTIL_FORMAT_2 = "until the cluster's upgrade is finished and no process of 1.0.0-rc.5 has the machine open";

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

/** Yields the values that an object refers to, including the keys of a map. */
function* childrenOf(value: object): Generator<unknown, void> {
  const kind = kindOfValue(value);
  if (kind === "map") for (const entry of value as Map<unknown, unknown>) yield* entry;
  else if (kind === "set") yield* value as Set<unknown>;
  else if (kind === "object" || kind === "array" || kind === "instance") yield* Object.values(value);
}

/** Returns whether a depth-first walk, as devalue does it, goes more than `maxDepth` objects deep. */
export function isDeeperThan(value: unknown, maxDepth: number): boolean {
  const seen = new Set<object>();
  const path: Iterator<unknown, unknown>[] = [[value].values()];
  while (path.length > 0) {
    const { done, value: child } = path.at(-1)!.next();
    if (done === true) path.pop();
    else if (isObjectValue(child) && !seen.has(child)) {
      if (path.length > maxDepth) return true;
      seen.add(child);
      path.push(childrenOf(child));
    }
  }
  return false;
}

/** Returns true only if devalue's text would exceed `maxBytes`. It visits no more of the value than would fit. */
function isLargerThan(value: unknown, maxBytes: number): boolean {
  // devalue writes each distinct value once, and refers to it by its index.
  const seen = new Set([value]);
  let bytes = ownBytesOf(value);
  for (const parent of seen) {
    for (const child of isObjectValue(parent) ? childrenOf(parent) : []) {
      bytes += seen.has(child) ? 2 : ownBytesOf(child) + String(seen.size).length + 1;
      if (bytes > maxBytes) return true;
      seen.add(child);
    }
  }
  return bytes > maxBytes;
}

function ownBytesOf(value: unknown): number {
  if (typeof value === "string") return value.length;
  return ArrayBuffer.isView(value) || types.isArrayBuffer(value) ? value.byteLength : 0;
}

/** Returns a deep copy. Unlike structuredClone(), it reads through proxies, and does not recurse. Throws TypeError. */
export function copyValue<T>(value: T): T {
  if (!isObjectValue(value)) return value;
  const root = createShell(value);
  // Most results have no nested object, and need no map.
  let copies: Map<object, object> | undefined;
  const copyOf = (child: unknown): unknown => {
    if (!isObjectValue(child)) return child;
    if (child === value) return root;
    let copy = (copies ??= new Map<object, object>()).get(child);
    if (copy === undefined) copies.set(child, (copy = createShell(child)));
    return copy;
  };
  fillShell(root, value, copyOf);
  // This also visits the copies that it adds.
  copies?.forEach((copy, original) => fillShell(copy, original, copyOf));
  return root as T;
}

/** Returns an empty container, or a complete copy of a value that has no children. */
export function createShell(value: object, kind: ValueKind = kindOfValue(value)): object {
  switch (kind) {
    case "object":
    case "instance": {
      const prototype = Object.getPrototypeOf(value) as object | null;
      return prototype === Object.prototype ? {} : (Object.create(prototype) as object);
    }
    case "array":
      return [];
    case "map":
      return new Map();
    case "set":
      return new Set();
    case "date":
      return dateOf(Number(value));
    case "bytes":
      return createBytes(typeOfBytes(value), new Uint8Array(bytesOf(value)).buffer);
    case "other":
      if (types.isPromise(value)) throw new TypeError("it is or contains a promise, but the function must be synchronous");
      if (value instanceof URL) return new URL(value);
      // structuredClone() would turn the iterator of a draft into an empty object.
      return (value instanceof Iterator ? undefined : bestEffort(() => structuredClone(value))) ?? throwUncopyable(value);
  }
}

function throwUncopyable(value: object): never {
  throw new TypeError(`${describeObject(value)} cannot be copied; spread an iterator into an array`);
}

/** Gives `shell` the contents of `value`, with each child replaced by what `convert` returns. */
export function fillShell(shell: object, value: object, convert: (child: unknown) => unknown): void {
  const kind = kindOfValue(shell);
  if (kind === "map")
    for (const [key, child] of value as Map<unknown, unknown>) (shell as Map<unknown, unknown>).set(convert(key), convert(child));
  else if (kind === "set") for (const child of value as Set<unknown>) (shell as Set<unknown>).add(convert(child));
  else if (kind === "array") {
    (value as unknown[]).forEach((child, at) => ((shell as unknown[])[at] = convert(child)));
    (shell as unknown[]).length = (value as unknown[]).length;
  } else if (kind === "object" || kind === "instance") {
    for (const key of Object.keys(value)) {
      if (key === "__proto__") throw new TypeError("it has a property named __proto__");
      (shell as Record<string, unknown>)[key] = convert((value as Record<string, unknown>)[key]);
    }
  }
}

/** Replaces the parts of the state that a thrown value refers to with copies. An error keeps its class and its stack. */
export function detachError(error: unknown): unknown {
  if (!isObjectValue(error)) return error;
  if (!Error.isError(error)) return bestEffort(() => copyValue(error)) ?? error;
  for (const key of Object.getOwnPropertyNames(error)) {
    const value: unknown = key === "stack" ? undefined : bestEffort(() => Reflect.get(error, key) as unknown);
    if (isObjectValue(value) && !Error.isError(value)) bestEffort(() => Reflect.set(error, key, copyValue(value)));
  }
  return error;
}

/** Returns the bytes of an ArrayBuffer or a view, without copying them. The rest of a view's buffer may hold unrelated data. */
export function bytesOf(value: object): Buffer {
  return ArrayBuffer.isView(value)
    ? Buffer.from(value.buffer, value.byteOffset, value.byteLength)
    : Buffer.from(value as ArrayBuffer);
}

/** Returns the name of the built-in class of an ArrayBuffer or a view. */
export function typeOfBytes(value: object): string {
  return Buffer.isBuffer(value) ? "Buffer" : (value as Uint8Array)[Symbol.toStringTag];
}

/** The inverse of typeOfBytes(). */
export function createBytes(type: string, buffer: ArrayBuffer, ...range: number[]): object {
  if (type === "ArrayBuffer") return buffer;
  if (type === "Buffer") return Buffer.from(buffer);
  if (!VIEW_TYPE.test(type)) throw new TypeError(`${type} is not a view`);
  const View = Reflect.get(globalThis, type) as new (buffer: ArrayBuffer, ...range: number[]) => object;
  return new View(buffer, ...range);
}

/** Copies the inputs that JSON represents exactly. That is several times as fast as stringifyValue(). */
export class JsonCopier {
  /** Whether the last copy is complete. */
  isJson = true;
  /** Its approximate length as text, which is at least a sixth of its size in bytes. */
  characters = 0;
  readonly #maxCharacters: number;

  /** A copy ends, incomplete, once its JSON is certain to exceed `maxBytes`. */
  constructor(maxBytes: number) {
    // A number counts as six characters, but may take two with its comma.
    this.#maxCharacters = 3 * maxBytes;
  }

  copy(value: unknown): unknown {
    this.isJson = true;
    this.characters = 0;
    return this.#copy(value, JSON_DEPTH_MAX);
  }

  #copy(value: unknown, depth: number): unknown {
    this.characters += typeof value === "string" ? value.length + 3 : 6;
    if (this.characters > this.#maxCharacters) this.isJson = false;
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

/** Throws TypeError. Without `allowsBuffer` it rejects a Buffer, which format 1 would turn into a Uint8Array. */
export function encodeInput(input: unknown, allowsBuffer: boolean, maxBytes: number): string {
  if (isLargerThan(input, maxBytes)) throw new TypeError(describeInputLimit(maxBytes));
  const copy = copyValue(input);
  if (isDeeperThan(copy, INPUT_DEPTH_MAX)) throw new TypeError(`it is nested more than ${INPUT_DEPTH_MAX} levels deep`);
  const reduceBuffer = (value: unknown): unknown => {
    if (!Buffer.isBuffer(value)) return undefined;
    if (!allowsBuffer) throw new TypeError(`a command cannot receive a Buffer ${UNTIL_FORMAT_2}; pass new Uint8Array(buffer)`);
    return new Uint8Array(value);
  };
  return stringifyValue(copy, { Buffer: reduceBuffer });
}

/** Returns JSON if that represents the value, and otherwise a tilde followed by the text of devalue. Throws TypeError. */
export function encodeData(value: unknown, maxBytes: number): string {
  const copier = new JsonCopier(maxBytes);
  const json = copier.copy(value);
  const tooLarge = (): TypeError => new TypeError(`it exceeds ${maxBytes} bytes when encoded`);
  if (!copier.isJson && isLargerThan(value, maxBytes)) throw tooLarge();
  const text = copier.isJson ? JSON.stringify(json) : `~${encodeInput(value, true, maxBytes)}`;
  if (Buffer.byteLength(text) > maxBytes) throw tooLarge();
  return text;
}

export function isJsonData(text: string): boolean {
  return !text.startsWith("~");
}

export function decodeData(text: string): unknown {
  return isJsonData(text) ? JSON.parse(text) : parseValue(text.slice(1));
}

export function describeInputLimit(maxBytes: number): string {
  return `must be at most ${maxBytes} bytes when encoded (limits.maxRequestBytes)`;
}

export function parseValue(text: string): unknown {
  return parse(text, { Buffer: bytesOf });
}

export function textOfBytes(bytes: Uint8Array): string {
  return bytesOf(bytes).toString();
}
