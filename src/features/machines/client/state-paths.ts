/** Finds a part of a state by its path, and shows it as JSON. */
import { describeValue } from "../../../client/validation.ts";
import { invalidArgument } from "../../../errors.ts";
import type { PathSegment } from "./call-messages.ts";
import { bytesOf, isObjectValue, kindOfValue } from "./machine-values.ts";

const PATH_SEGMENTS_MAX = 100;
const PATH_CHARACTERS_MAX = 64 << 10;
const JSON_DEPTH_MAX = 100;
/** How many keys an error suggests. */
const SUGGESTED_KEYS_MAX = 10;

/** Throws INVALID_ARGUMENT. */
export function checkPath(path: unknown): asserts path is readonly PathSegment[] {
  const isSegment = (segment: unknown): boolean => typeof segment === "string" || Number.isFinite(segment);
  const isValid = Array.isArray(path) && path.length <= PATH_SEGMENTS_MAX && Array.from(path).every(isSegment);
  if (!isValid)
    throw invalidArgument(
      "path",
      `must be an array of up to ${PATH_SEGMENTS_MAX} strings and numbers, got ${describeValue(path)}`,
    );
  if (path.join("").length > PATH_CHARACTERS_MAX)
    throw invalidArgument("path", `must have at most ${PATH_CHARACTERS_MAX} characters`);
}

export function findByPath(root: unknown, path: readonly PathSegment[]): unknown {
  return path.reduce(childOf, root);
}

/** A pointer cannot tell 17 from "17", so either finds the other. A member of a set is its own value. */
function childOf(parent: unknown, segment: PathSegment): unknown {
  if (!isObjectValue(parent)) return undefined;
  const kind = kindOfValue(parent);
  const text = String(segment);
  if (kind !== "map" && kind !== "set")
    return Object.prototype.propertyIsEnumerable.call(parent, text) ? (parent as Record<string, unknown>)[text] : undefined;
  const keys = [segment, text, ...(String(Number(text)) === text ? [Number(text)] : []), ...toBigInts(text)];
  const key = keys.find((each) => (parent as Set<unknown>).has(each));
  return kind === "set" || key === undefined ? key : (parent as Map<unknown, unknown>).get(key);
}

const toBigInts = (text: string): bigint[] => (/^(?:0|-?[1-9]\d{0,99})$/.test(text) ? [BigInt(text)] : []);

/** Returns the advice for a value that is too large to return as a whole. */
export function suggestParts(value: unknown): string {
  const keys: unknown[] = [];
  if (Array.isArray(value)) return `read one of its ${value.length} elements by its index`;
  if (isObjectValue(value) && kindOfValue(value) === "map")
    keys.push(...(value as Map<unknown, unknown>).keys().take(SUGGESTED_KEYS_MAX));
  else if (isObjectValue(value) && kindOfValue(value) !== "bytes") keys.push(...Object.keys(value).slice(0, SUGGESTED_KEYS_MAX));
  return keys.length === 0 ? "read less" : `read one of its parts, such as ${keys.map(describeValue).join(", ")}`;
}

/**
 * Returns JSON in which a map is an object, or a list of pairs if its keys would collide or are objects. A set is an array, a
 * date is in ISO 8601, and bytes are in base64. Throws TypeError as soon as it is known to exceed `maxBytes`.
 */
export function formatAsJson(root: unknown, maxBytes: number): string {
  const parts: string[] = [];
  let bytes = 0;
  const reserve = (more: number): void => {
    if (bytes + more > maxBytes) throw new TypeError(`it exceeds ${maxBytes} bytes as JSON`);
  };
  const add = (text: string): void => {
    reserve(text.length);
    bytes += Buffer.byteLength(text);
    parts.push(text);
  };
  const addList = <T>(brackets: string, items: Iterable<T>, addItem: (item: T) => void): void => {
    let separator = "";
    add(brackets[0]!);
    for (const item of items) {
      add(separator);
      addItem(item);
      separator = ",";
    }
    add(brackets[1]!);
  };
  const addValue = (value: unknown, depth: number): void => {
    if (typeof value === "string") reserve(value.length);
    if (!isObjectValue(value)) return add(formatPrimitive(value));
    if (depth > JSON_DEPTH_MAX) throw new TypeError(`it has a cycle, or is nested more than ${JSON_DEPTH_MAX} levels deep`);
    const addChild = (child: unknown): void => addValue(child, depth + 1);
    const addMember = ([key, child]: readonly [unknown, unknown]): void => {
      add(`${JSON.stringify(String(key))}:`);
      addChild(child);
    };
    const kind = kindOfValue(value);
    if (kind === "map" || kind === "set") reserve((value as Set<unknown>).size);
    if (kind === "bytes") reserve((value as ArrayBuffer).byteLength);
    if (kind === "map" && hasTextKeys(value as Map<unknown, unknown>)) addList("{}", value as Map<unknown, unknown>, addMember);
    else if (kind === "map" || kind === "set" || kind === "array") addList("[]", value as Iterable<unknown>, addChild);
    else if (kind === "bytes") add(`"${bytesOf(value).toString("base64")}"`);
    else if (kind === "date" || kind === "other") add(JSON.stringify(value));
    else addList("{}", entriesOf(value), addMember);
  };
  addValue(root, 0);
  return parts.join("");
}

function* entriesOf(object: object): Generator<[string, unknown], void> {
  for (const key of Object.keys(object)) {
    const value = (object as Record<string, unknown>)[key];
    if (value !== undefined) yield [key, value];
  }
}

function hasTextKeys(map: Map<unknown, unknown>): boolean {
  const type = typeof map.keys().next().value;
  return map.keys().every((key) => typeof key === type && (type === "string" || type === "number" || type === "bigint"));
}

/** JSON has no NaN or Infinity, so they become strings. */
function formatPrimitive(value: unknown): string {
  if (typeof value === "bigint") return String(value);
  return typeof value === "number" && !Number.isFinite(value) ? `"${value}"` : (JSON.stringify(value) ?? "null");
}
