/**
 * A subset of JSON Schema, with which one table validates requests, converts them between JSON and protobuf, and describes
 * them in OpenAPI. A field is in camel case in JSON, and in snake case in protobuf.
 *
 * Payloads, results and progress stay text throughout, because JSON.parse() would round the 64-bit integers of other languages.
 */
import { invalidArgument } from "../../errors.ts";
import { checkChoice, checkFlag, checkNumber, describeValue, checkName, isPlainRecord } from "../../client/validation.ts";
import { findStringEnd } from "../../wire/codec/json-codec.ts";

/** Maximum nesting of JSON in a request. Parsing deeper values is slow, and JSON.stringify() overflows the stack on them. */
const JSON_DEPTH_MAX = 1_000;

export interface Schema {
  /** Undefined for any JSON value. */
  readonly type?: "object" | "array" | "string" | "integer" | "number" | "boolean";
  readonly description?: string;
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly required?: readonly string[];
  readonly additionalProperties?: false;
  readonly items?: Schema;
  readonly minimum?: number;
  readonly maximum?: number;
  readonly minLength?: 1;
  readonly maxLength?: number;
  readonly enum?: readonly string[];
  readonly format?: "date-time";
  readonly default?: unknown;
  readonly "x-max-bytes"?: number;
  /** Marks a field without a type that is never rejected. It is read as text, and is absent if it is null. */
  readonly "x-text"?: true;
}

export type Fields = Readonly<Record<string, unknown>>;

const toProtoName = (name: string): string => name.replaceAll(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);

/** Validates a request, and returns its fields under their JSON names, with defaults. Throws INVALID_ARGUMENT. */
export function readRequest(schema: Schema, request: Fields, format: "json" | "proto", parent = ""): Fields {
  const properties = schema.properties!;
  const unknown = format === "json" ? Object.keys(request).find((name) => !Object.hasOwn(properties, name)) : undefined;
  const listValid = (): string => Object.keys(properties).join(", ") || "none";
  if (unknown !== undefined) throw invalidArgument(parent + describeValue(unknown), `unknown field; valid are ${listValid()}`);
  const fields: Record<string, unknown> = {};
  for (const [name, field] of Object.entries(properties)) {
    const spelling = format === "json" ? name : toProtoName(name);
    const value = request[spelling];
    if (field["x-text"] === true) fields[name] = toText(value);
    else if (value !== undefined && (format === "json" || value !== ""))
      fields[name] = readField(field, value, format, parent + spelling);
    else if (schema.required?.includes(name) === true) throw invalidArgument(parent + spelling, "is required");
    else if (field.default !== undefined) fields[name] = field.default;
  }
  return fields;
}

function toText(value: unknown): string | undefined {
  if (value === undefined || value === null || value === "") return undefined;
  return typeof value === "string" ? value : JSON.stringify(value);
}

function readField(schema: Schema, value: unknown, format: "json" | "proto", path: string): unknown {
  const { type, minimum: min = 0, maximum: max = Number.MAX_SAFE_INTEGER, "x-max-bytes": maxBytes = Infinity } = schema;
  if (type === "object") {
    if (!isPlainRecord(value)) throw invalidArgument(path, `must be an object, got ${describeValue(value)}`);
    return readRequest(schema, value, format, `${path}.`);
  }
  if (type === "boolean") checkFlag(value as boolean, path);
  else if (schema.enum !== undefined) checkChoice(value as string, path, schema.enum);
  else if (type === "string") checkName(value as string, path, schema.maxLength);
  else if (type !== undefined) checkNumber(value as number, path, { min, max, integer: type === "integer" });
  else if (Buffer.byteLength(value as string) > maxBytes)
    throw invalidArgument(path, `must be at most ${maxBytes} bytes of JSON`);
  else if (format === "proto") parseJson(value as string, path);
  return value;
}

function parseJson(text: string, path: string): unknown {
  checkDepth(text, path);
  try {
    return JSON.parse(text);
  } catch {
    throw invalidArgument(path, "must be valid JSON");
  }
}

/** The text need not be valid JSON. */
function checkDepth(text: string, path: string): void {
  for (let at = 0, depth = 0; at < text.length; at++) {
    const character = text[at];
    if (character === '"') at = findStringEnd(text, at) - 1;
    else if (character === "}" || character === "]") depth--;
    else if ((character === "{" || character === "[") && ++depth > JSON_DEPTH_MAX)
      throw invalidArgument(path, `must not be nested more than ${JSON_DEPTH_MAX} levels deep`);
  }
}

/** Parses and validates a JSON request. Throws INVALID_ARGUMENT. */
export function readJsonRequest(schema: Schema, text: string): Fields {
  const request = parseJson(text, "body");
  if (!isPlainRecord(request)) throw invalidArgument("body", `must be a JSON object, got ${describeValue(request)}`);
  const [name] = Object.entries(schema.properties!).find(([, field]) => field.type === undefined && !field["x-text"]) ?? [];
  if (name !== undefined) Object.assign(request, { [name]: findMemberText(text, name) });
  return readRequest(schema, request, "json");
}

/** Returns the source text of a member of a valid JSON object. As in JSON.parse(), the last duplicate wins. */
function findMemberText(text: string, name: string): string | undefined {
  let member: unknown;
  let found: string | undefined;
  for (let at = 0, depth = 0, start = 0; at < text.length; at++) {
    const character = text[at];
    if (character === '"') {
      const end = findStringEnd(text, at);
      member ??= JSON.parse(text.slice(at, end));
      at = end - 1;
    } else if (character === "{" || character === "[") depth++;
    else if (depth > 1) depth -= Number(character === "}" || character === "]");
    else if (character === ":") start = at + 1;
    else if (character === "," || character === "}") {
      if (member === name) found = text.slice(start, at).trim();
      member = undefined;
    }
  }
  return found;
}

/** Converts a value to its protobuf form, and drops the fields that the schema does not have. */
export function toMessage({ type, properties, items }: Schema, value: unknown): unknown {
  if (value === undefined) return undefined;
  if (value instanceof Date) return value.toISOString();
  if (type === "integer") return Math.min(Math.ceil(value as number), Number.MAX_SAFE_INTEGER);
  if (items !== undefined) return (value as unknown[]).map((item) => toMessage(items, item));
  if (properties === undefined) return value;
  return Object.fromEntries(
    Object.entries(properties).map(([name, field]) => [toProtoName(name), toMessage(field, (value as Fields)[name])]),
  );
}

/** Serializes the result of toMessage(). */
export function toJsonText({ type, properties, items }: Schema, message: unknown): string {
  if (items !== undefined) return `[${(message as unknown[]).map((item) => toJsonText(items, item)).join(",")}]`;
  if (properties === undefined) return type === undefined ? (message as string) : JSON.stringify(message);
  const members = Object.entries(properties).flatMap(([name, field]) => {
    const value = (message as Fields)[toProtoName(name)];
    return value === undefined ? [] : `"${name}":${toJsonText(field, value)}`;
  });
  return `{${members.join(",")}}`;
}
