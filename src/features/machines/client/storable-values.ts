/** What a command may store in a state that has the default encoding. Every process must reject the same commands. */
import { describeObject } from "../../../client/validation.ts";
import { dateOf } from "../../../host/time/clock.ts";
import { bytesOf, isOfSubclass, UNTIL_FORMAT_2, type ValueKind } from "./machine-values.ts";

/** The most that every supported runtime can hold, and encode as one line. Replicated. */
const ENTRIES_MAX: Partial<Record<ValueKind, number>> = {
  object: 8_000_000,
  map: 16_000_000,
  set: 16_000_000,
  array: 64_000_000,
};
const STRING_CHARACTERS_MAX = 64 << 20;
const BIGINT_BITS_MAX = 1_000_000;

export function checkEntryCount(kind: ValueKind, count: number): void {
  const max = ENTRIES_MAX[kind] ?? count;
  if (count > max) throw new RangeError(`one ${kind} of a state can have at most ${max} entries, got ${count}; split it`);
}

export function checkPrimitiveSize(value: unknown): void {
  if (typeof value === "string" && value.length > STRING_CHARACTERS_MAX)
    throw new RangeError(`a string in a state can have at most ${STRING_CHARACTERS_MAX} characters, got ${value.length}`);
  if (typeof value === "bigint" && BigInt.asIntN(BIGINT_BITS_MAX, value) !== value)
    throw new RangeError(`a big integer in a state can have at most ${BIGINT_BITS_MAX} bits`);
}

export function checkPrimitiveType(value: unknown): void {
  if (typeof value === "function" || typeof value === "symbol") throw unsupportedError(`a ${typeof value}`);
}

/** Otherwise a process that has loaded a snapshot would differ from one that has not. A tracked state stores copies. */
export function checkSurvivesSnapshots(value: object, kind: ValueKind, isTracked: boolean): void {
  if (!isTracked && Buffer.isBuffer(value))
    throw new TypeError(`a state cannot keep a Buffer ${UNTIL_FORMAT_2}; store new Uint8Array(buffer)`);
  if (!isTracked && !Object.isExtensible(value)) throw new TypeError("a state cannot keep a frozen object; store a copy");
  // Fake timers replace Date with a subclass, which a snapshot restores like the original.
  const isFakeDate = kind === "date" && isOfSubclass(value) && Object.getPrototypeOf(value) === Object.getPrototypeOf(dateOf(0));
  if (kind === "bytes" || isFakeDate) return;
  if (kind === "instance" || kind === "other" || (kind !== "object" && isOfSubclass(value)))
    throw unsupportedError(describeObject(value));
  const keys = Reflect.ownKeys(value);
  // An array lists its elements, then its length, and then any other property.
  if (kind !== "object" && keys.at(-1) !== (kind === "array" ? "length" : undefined))
    throw unsupportedError(`the property ${String(keys.at(-1))} of ${describeObject(value)}`);
  if (kind !== "object") return;
  for (const key of keys) {
    if (typeof key === "symbol" || key === "__proto__")
      throw unsupportedError("a property that is named __proto__ or by a symbol");
    const { writable, enumerable, configurable } = Object.getOwnPropertyDescriptor(value, key)!;
    if (!enumerable || (isTracked ? writable === undefined : !(writable && configurable)))
      throw unsupportedError(`the getter, or the hidden or fixed property ${key}`);
  }
}

/** Each is stored by itself, so a write to one would change another only until a process loads the snapshot. */
export function checkDisjoint(byteArrays: readonly object[]): void {
  const views = byteArrays.map(bytesOf).filter(({ length }) => length > 0);
  for (const group of Map.groupBy(views, ({ buffer }) => buffer).values()) {
    let end = 0;
    for (const { byteOffset, length } of group.toSorted((a, b) => a.byteOffset - b.byteOffset)) {
      if (byteOffset < end) throw unsupportedError("the overlap of two views of one buffer");
      end = byteOffset + length;
    }
  }
}

export function unsupportedError(what: string): TypeError {
  return new TypeError(`a state cannot keep ${what}, which snapshots would lose; store plain data, or give the machine a codec`);
}
