/** Encodes the application's values, and rejects those that JSON would change without a trace. */
import { types } from "node:util";
import { describeValue } from "./validation.ts";

/** A value that is nested this deeply may be a cycle. */
const CYCLE_CHECK_DEPTH = 64;

interface Walk {
  readonly maxBytes: number;
  readonly allowsGaps: boolean;
  /** A lower bound on the size of the JSON so far. */
  bytes: number;
}

interface Loss {
  readonly value: unknown;
  readonly path: readonly string[];
}

/** Thrown before anything is encoded, because a small value can have a huge JSON if it refers to one string many times. */
export class JsonTooLargeError extends Error {}

/**
 * Like JSON.stringify(), but throws TypeError for a value such as a Map, a Buffer or NaN. What toJSON() returns, such as the ISO
 * string of a Date, counts as intended, and so does omitting a property that is undefined. With `allowsGaps`, an
 * undefined element of an array may become null. It throws JsonTooLargeError far beyond `maxBytes`, but the
 * caller must check the exact size.
 */
export function stringifyLossless(value: unknown, maxBytes: number, allowsGaps = false): string | undefined {
  const loss = findLoss(value, { maxBytes, allowsGaps, bytes: 0 }, 0);
  if (loss === undefined) return JSON.stringify(value);
  const where = loss.path.length === 0 ? "" : ` at ${loss.path.join(".")}`;
  throw new TypeError(`${describeValue(loss.value)}${where} would be lost; convert it to an array, object, string or number`);
}

function findLoss(given: unknown, walk: Walk, depth: number): Loss | undefined {
  if (given === undefined) return undefined;
  walk.bytes += typeof given === "string" ? given.length : 1;
  if (walk.bytes > walk.maxBytes) throw new JsonTooLargeError(`must be at most ${walk.maxBytes} bytes of JSON`);
  if (typeof given === "string" || typeof given === "boolean" || given === null) return undefined;
  if (typeof given !== "object")
    return Number.isFinite(given) || typeof given === "bigint" ? undefined : { value: given, path: [] };
  // It throws an error that describes the cycle.
  if (depth === CYCLE_CHECK_DEPTH) JSON.stringify(given);
  // A Buffer has a toJSON(), but nothing converts its result back.
  if ("toJSON" in given && typeof given.toJSON === "function" && !ArrayBuffer.isView(given)) {
    const json: unknown = given.toJSON();
    if (json === undefined || (json === null && types.isDate(given))) return { value: given, path: [] };
    if (json !== given) return findLoss(json, walk, depth + 1);
  }
  const isArray = Array.isArray(given);
  if (!isArray && !isRecord(given)) return { value: given, path: [] };
  for (const key of isArray ? given.keys() : Object.keys(given)) {
    let member = (given as Record<string, unknown>)[key];
    if (member === undefined && isArray && !walk.allowsGaps) return { value: member, path: [String(key)] };
    if (isArray) member ??= null;
    else if (member !== undefined) walk.bytes += (key as string).length;
    const loss = findLoss(member, walk, depth + 1);
    if (loss !== undefined) return { value: loss.value, path: [String(key), ...loss.path] };
  }
  return undefined;
}

/** An instance of a class counts, unless it is built in or has all of its data out of sight, behind getters or methods. */
function isRecord(value: object): boolean {
  const prototype: unknown = Object.getPrototypeOf(value);
  if (prototype === Object.prototype || prototype === null) return true;
  if (Object.prototype.toString.call(value) !== "[object Object]") return false;
  if (Object.keys(value).length > 0) return true;
  for (let base = prototype; base !== null; base = Object.getPrototypeOf(base)) {
    // The last prototype may be the Object.prototype of another realm, whose methods hide nothing.
    const isLast = Object.getPrototypeOf(base) === null;
    const members = Object.entries(Object.getOwnPropertyDescriptors(base));
    if (members.some((member) => (isLast ? isData(member) : member[0] !== "constructor"))) return false;
  }
  return true;
}

function isData([name, member]: [string, PropertyDescriptor]): boolean {
  return name !== "__proto__" && typeof member.value !== "function";
}
