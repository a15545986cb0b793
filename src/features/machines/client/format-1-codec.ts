/**
 * The default encoding of format 1, which is that of devalue 6: a flat list of values that refer to each other by index.
 * devalue recurses along those references, so it can write a state that it cannot read. The reader here does not recurse.
 */
import { unflatten } from "devalue";
import { encodeText } from "../../../host/text.ts";
import type { MachineCodec } from "../api.ts";
import { createBytes, isDeeperThan, isObjectValue, stringifyValue, textOfBytes, UNTIL_FORMAT_2 } from "./machine-values.ts";

/** A process of 1.0.0-rc.5 that has just started reads about twice this depth. */
const DEPTH_MAX = 1_000;
const HOLE = -2;
const SPARSE = -7;

export const FORMAT_1_CODEC: MachineCodec<object> = {
  encode(state) {
    if (isDeeperThan(state, DEPTH_MAX))
      throw new TypeError(`its references go more than ${DEPTH_MAX} levels deep, which cannot be stored ${UNTIL_FORMAT_2}`);
    return encodeText(stringifyValue(state, { rejectBuffer }));
  },
  decode: (bytes) => hydrate(JSON.parse(textOfBytes(bytes)) as unknown[]),
};

function rejectBuffer(value: unknown): undefined {
  if (Buffer.isBuffer(value)) throw new TypeError(`it contains a Buffer, which cannot be stored ${UNTIL_FORMAT_2}`);
}

function hydrate(list: readonly unknown[]): object {
  const values: unknown[] = Array.from({ length: list.length });
  // A container is empty at first. The only values that need another are views and boxed primitives, and that other is a leaf.
  const valueAt = (index: unknown): unknown =>
    (index as number) < 0 ? unflatten(index as number) : (values[index as number] ??= create(list[index as number], valueAt));
  list.forEach((item, index) => isObjectValue(item) && fill(valueAt(index), item, valueAt));
  return values[0] as object;
}

function create(item: unknown, valueAt: (index: unknown) => unknown): unknown {
  if (!Array.isArray(item)) return isObjectValue(item) ? {} : item;
  const [type, first, ...range] = item.slice(0, 4) as unknown[];
  if (typeof type !== "string") return [];
  if (type === "Map") return new Map();
  if (type === "Set") return new Set();
  if (type === "null") return Object.create(null);
  if (type === "Object") return Object(valueAt(first));
  return typeof first === "number" ? createBytes(type, valueAt(first) as ArrayBuffer, ...(range as number[])) : unflatten([item]);
}

function fill(value: unknown, item: object, valueAt: (index: unknown) => unknown): void {
  const properties = value as Record<string | number, unknown>;
  if (!Array.isArray(item)) {
    for (const [key, index] of Object.entries(item)) if (key !== "__proto__") properties[key] = valueAt(index);
    return;
  }
  const type: unknown = item[0];
  if (type === "Set") for (let at = 1; at < item.length; at++) (value as Set<unknown>).add(valueAt(item[at]));
  else if (type === "Map")
    for (let at = 1; at < item.length; at += 2) (value as Map<unknown, unknown>).set(valueAt(item[at]), valueAt(item[at + 1]));
  else if (type === "null" || type === SPARSE)
    for (let at = type === SPARSE ? 2 : 1; at < item.length; at += 2) properties[item[at] as string] = valueAt(item[at + 1]);
  else if (typeof type !== "string") item.forEach((index, at) => index === HOLE || (properties[at] = valueAt(index)));
  if (Array.isArray(value)) value.length = type === SPARSE ? (item[1] as number) : item.length;
}
