/** Encodes the application's values, and rejects those that JSON would change without a trace. */
import { types } from "node:util";
import { describeValue } from "./validation.ts";

/**
 * Like JSON.stringify(), but throws TypeError for a value such as a Map, a Buffer or NaN. What toJSON() returns, such as the ISO
 * string of a Date, counts as intended, and so does omitting a property that is undefined. With `allowsGaps`, an
 * undefined element of an array may become null.
 */
export function stringifyLossless(value: unknown, allowsGaps = false): string | undefined {
  // This rejects cycles first.
  const json = JSON.stringify(value) as string | undefined;
  const loss = findLoss(value, allowsGaps);
  if (loss === undefined) return json;
  const where = loss.path.length === 0 ? "" : ` at ${loss.path.join(".")}`;
  throw new TypeError(`${describeValue(loss.value)}${where} would be lost; convert it to an array, object, string or number`);
}

function findLoss(given: unknown, allowsGaps: boolean): { readonly value: unknown; readonly path: string[] } | undefined {
  if (typeof given === "string" || typeof given === "boolean" || given === undefined || given === null) return undefined;
  // A Buffer has a toJSON(), but nothing converts its result back.
  if (typeof given === "object" && "toJSON" in given && typeof given.toJSON === "function" && !ArrayBuffer.isView(given)) {
    const json: unknown = given.toJSON();
    if (json === undefined || (json === null && types.isDate(given))) return { value: given, path: [] };
    if (json !== given) return findLoss(json, allowsGaps);
  }
  if (typeof given !== "object")
    return Number.isFinite(given) || typeof given === "bigint" ? undefined : { value: given, path: [] };
  const isArray = Array.isArray(given);
  if (!isArray && !isRecord(given)) return { value: given, path: [] };
  for (const key of isArray ? given.keys() : Object.keys(given)) {
    const member = (given as Record<string, unknown>)[key];
    const loss = member === undefined && isArray && !allowsGaps ? { value: member, path: [] } : findLoss(member, allowsGaps);
    if (loss !== undefined) return { value: loss.value, path: [String(key), ...loss.path] };
  }
  return undefined;
}

/** An instance of a class counts, unless it is built in or has all of its data in its prototypes, such as behind getters. */
function isRecord(value: object): boolean {
  const prototype: unknown = Object.getPrototypeOf(value);
  if (prototype === Object.prototype || prototype === null) return true;
  if (Object.prototype.toString.call(value) !== "[object Object]") return false;
  if (Object.keys(value).length > 0) return true;
  for (let base = prototype; base !== null; base = Object.getPrototypeOf(base))
    if (Object.entries(Object.getOwnPropertyDescriptors(base)).some(isData)) return false;
  return true;
}

function isData([name, member]: [string, PropertyDescriptor]): boolean {
  return name !== "__proto__" && typeof member.value !== "function";
}
