/**
 * The proto3 JSON mapping, as used by etcd's gateway. 64-bit integers are strings, bytes are
 * base64, and enums are names. Fields with default values are omitted.
 *
 * On input, field names may be snake_case or lowerCamelCase, numbers may be strings, and enums may
 * be numbers. Unknown fields are ignored. Ambiguous input is rejected: a duplicate field, or two
 * fields of the same oneof.
 */
import { decodeProto, messageLayoutOf, isDefaultValue, type LayoutField } from "./message-codec.ts";
import { MESSAGE_NESTING_MAX, REQUEST_FIELDS_MAX } from "../limits.ts";
import { ENUMS, type ProtoMessage, type MessageName } from "../schema/messages.ts";
import { MalformedMessage, TooManyFields } from "./proto-reader.ts";

/** Maximum nesting depth of JSON objects: more than any valid message needs, yet cheap to track. */
const JSON_NESTING_MAX = 1_000;

type Json = string | number | boolean | null | readonly Json[] | { readonly [name: string]: Json };

/** An integer with this many digits may exceed the safe integer range. */
const LONG_INTEGER_DIGITS = 16;
const ZERO = 0x30;
const NINE = 0x39;

/**
 * Parses JSON. Integers that are too large for a number become text. Throws MalformedMessage, also
 * if an object has the same member twice, or if there are more than `maxFields` members and elements.
 */
export function parseJson(text: string, maxFields: number = REQUEST_FIELDS_MAX): unknown {
  return parseOrThrow(quoteLongIntegers(text, maxFields));
}

function parseOrThrow(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    throw new MalformedMessage("request body is not valid JSON");
  }
}

/**
 * Quotes long integers, and rejects duplicate object members, of which JSON.parse would silently
 * keep the last. Scans by hand because a regular expression would overflow the stack on megabytes
 * of input.
 */
function quoteLongIntegers(text: string, maxFields: number): string {
  /** Member names of each open object, innermost last. */
  const openObjects: (Set<string> | undefined)[] = [];
  let quoted = "";
  let copiedOffset = 0;
  // Every value but the outermost follows a comma or an opening bracket. Counting strings and numbers
  // too bounds the work on text that JSON.parse will reject.
  let fields = 0;
  let scalars = 0;
  let offset = 0;
  while (offset < text.length) {
    const c = text.charCodeAt(offset);
    if (c === 0x2c || c === 0x5b || c === 0x7b) fields++;
    if (fields > maxFields || scalars > 4 * maxFields) throw new TooManyFields(maxFields);
    if (c === 0x22) {
      scalars++;
      const end = findStringEnd(text, offset);
      if (isMemberName(text, end)) addMemberName(openObjects, text.slice(offset, end));
      offset = end;
      continue;
    }
    if (c === 0x7b && openObjects.push(undefined) > JSON_NESTING_MAX) throw new MalformedMessage("objects nested too deeply");
    if (c === 0x7d) openObjects.pop();
    if (c < ZERO || c > NINE) {
      offset++;
      continue;
    }
    scalars++;
    let end = offset + 1;
    while (end < text.length && text.charCodeAt(end) >= ZERO && text.charCodeAt(end) <= NINE) end++;
    const isInteger = !/[.eE]/.test(text.charAt(end)) && !/[.eE+]/.test(text.charAt(offset - 1));
    if (end - offset >= LONG_INTEGER_DIGITS && isInteger) {
      const start = text.charAt(offset - 1) === "-" ? offset - 1 : offset;
      quoted += `${text.slice(copiedOffset, start)}"${text.slice(start, end)}"`;
      copiedOffset = end;
    }
    offset = end;
  }
  return copiedOffset === 0 ? text : quoted + text.slice(copiedOffset);
}

/** Returns whether a colon follows. */
function isMemberName(text: string, end: number): boolean {
  let offset = end;
  while (text.charCodeAt(offset) <= 0x20) offset++;
  return text.charCodeAt(offset) === 0x3a;
}

/** `quoted` is the name as it appears in the input, including its quotes. */
function addMemberName(openObjects: (Set<string> | undefined)[], quoted: string): void {
  const members = (openObjects[openObjects.length - 1] ??= new Set());
  // Escapes allow several spellings of a name.
  const name = quoted.includes("\\") ? JSON.stringify(parseOrThrow(quoted)) : quoted;
  if (members.has(name)) throw new MalformedMessage(`duplicate field ${name.slice(0, 100)}`);
  members.add(name);
}

/** Returns the offset after the string at `start`, or the input length if it is unterminated. */
export function findStringEnd(text: string, start: number): number {
  for (let offset = start + 1; ;) {
    const quote = text.indexOf('"', offset);
    if (quote < 0) return text.length;
    let backslashes = 0;
    while (text.charCodeAt(quote - 1 - backslashes) === 0x5c) backslashes++;
    offset = quote + 1;
    if (backslashes % 2 === 0) return offset;
  }
}

/** Converts a parsed JSON value to a message. Throws only MalformedMessage. */
export function messageFromJson<Name extends MessageName>(name: Name, json: unknown): ProtoMessage<Name> {
  return readMessage(name, json, 0) as ProtoMessage<Name>;
}

/** Converts a message to JSON. The message must come from its decoder or have the fields of its type. */
export function messageToJson(name: MessageName, message: object, encodeBytes: (bytes: Uint8Array) => string = toBase64): Json {
  const json: Record<string, Json> = {};
  const record = message as Readonly<Record<string, unknown>>;
  for (const field of messageLayoutOf(name).declared) {
    const value = record[field.name];
    if (value === undefined) continue;
    if (field.repeated) {
      const values = value as readonly unknown[];
      if (values.length > 0) json[field.name] = values.map((element) => scalarToJson(field, element, encodeBytes));
    } else if (field.explicit || !isDefaultValue(field, value)) json[field.name] = scalarToJson(field, value, encodeBytes);
  }
  return json;
}

function toBase64(bytes: Uint8Array): string {
  return bytes.toBase64();
}

function scalarToJson(type: LayoutField, value: unknown, encodeBytes: (bytes: Uint8Array) => string): Json {
  if (type.isId) {
    const id = BigInt(`0x${value as string}`);
    return (type.kind === "int64" ? BigInt.asIntN(64, id) : id).toString();
  }
  switch (type.kind) {
    case "bytes":
      return encodeBytes(value as Uint8Array);
    case "message":
      return messageToJson(type.typeName as MessageName, value as object, encodeBytes);
    case "int64":
    case "uint64":
      return String(value);
    case "enum":
      return Object.entries(ENUMS[type.typeName]!).find(([, number]) => number === value)?.[0] ?? (value as number);
    default:
      return value as Json;
  }
}

function readMessage(name: MessageName, json: unknown, depth: number): object {
  if (depth > MESSAGE_NESTING_MAX) throw new MalformedMessage("messages nested too deeply");
  if (typeof json !== "object" || json === null || Array.isArray(json))
    throw new MalformedMessage("message must be a JSON object");
  // Decoding an empty message yields the defaults of all fields.
  const message: Record<string, unknown> = decodeProto(name, new Uint8Array(0));
  const seen = new Set<string>();
  for (const [key, value] of Object.entries(json)) {
    const field = messageLayoutOf(name).byName.get(key);
    if (field === undefined) continue;
    // A field may appear under either of its two names, and only one field of a oneof may be set.
    if (seen.has(field.name)) throw new MalformedMessage(`duplicate field ${key}`);
    seen.add(field.name);
    if (value === null) continue;
    if (field.oneof !== undefined) {
      const oneof = `oneof ${field.oneof}`;
      if (seen.has(oneof)) throw new MalformedMessage(`${key}: ${oneof} is already set`);
      seen.add(oneof);
    }
    if (!field.repeated) message[field.name] = scalarFromJson(key, field, value, depth);
    else if (Array.isArray(value)) message[field.name] = value.map((element) => scalarFromJson(key, field, element, depth));
    else throw new MalformedMessage(`${key}: expected an array`);
  }
  return message;
}

function scalarFromJson(key: string, type: LayoutField, json: unknown, depth: number): unknown {
  switch (type.kind) {
    case "message":
      return readMessage(type.typeName as MessageName, json, depth + 1);
    case "bytes":
      if (typeof json !== "string" || !isBase64(json)) throw new MalformedMessage(`${key}: expected a base64 string`);
      return new Uint8Array(Buffer.from(json, "base64"));
    case "string":
      if (typeof json !== "string") throw new MalformedMessage(`${key}: expected a string`);
      return json;
    case "bool":
      if (typeof json !== "boolean") throw new MalformedMessage(`${key}: expected true or false`);
      return json;
    case "double":
      if (typeof json !== "number") throw new MalformedMessage(`${key}: expected a number`);
      return json;
    case "enum": {
      if (typeof json === "number" && Number.isInteger(json)) return json | 0;
      const values = ENUMS[type.typeName]!;
      const number = typeof json === "string" && Object.hasOwn(values, json) ? values[json] : undefined;
      if (number === undefined) throw new MalformedMessage(`${key}: expected a value of enum ${type.typeName}`);
      return number;
    }
    default:
      return integerFromJson(key, type, json);
  }
}

/** Accepts standard and URL-safe base64, with or without padding. */
function isBase64(text: string): boolean {
  const rest = text.length % 4;
  return rest !== 1 && (rest === 0 ? /^[A-Za-z0-9+/_-]*={0,2}$/ : /^[A-Za-z0-9+/_-]*$/).test(text);
}

function integerFromJson(key: string, type: LayoutField, json: unknown): number | string {
  const isString = typeof json === "string" && /^-?\d{1,20}$/.test(json);
  const isInteger = typeof json === "number" && Number.isInteger(json);
  if (!isString && !isInteger) throw new MalformedMessage(`${key}: expected an integer`);
  const value = BigInt(json as string | number);
  const signed = type.kind === "int64" || type.kind === "int32";
  const bits = type.kind.endsWith("64") ? 64 : 32;
  const truncated = signed ? BigInt.asIntN(bits, value) : BigInt.asUintN(bits, value);
  if (truncated !== value) throw new MalformedMessage(`${key}: expected a ${bits}-bit ${signed ? "signed" : "unsigned"} integer`);
  if (type.isId) return BigInt.asUintN(64, value).toString(16).padStart(16, "0");
  const number = Number(value);
  return Math.max(Number.MIN_SAFE_INTEGER, Math.min(number, Number.MAX_SAFE_INTEGER));
}
