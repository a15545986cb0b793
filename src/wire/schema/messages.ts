/**
 * All messages and enums, with their TypeScript types. Each type is derived from the message's
 * table rows, so the codecs, JSON mapping, reflection and handlers always agree on its fields.
 *
 * A field is [number, type, oneof?]. The type is a scalar ("bytes", "string", "bool", "int32",
 * "uint32", "int64", "uint64", "double"), "enum NAME" or "message NAME", optionally prefixed with "repeated "
 * or "optional ". "int64 id" and "uint64 id" are opaque 64-bit values, represented as 16 lowercase
 * hex digits, or NO_ID if the field is absent. The .proto files mark them with
 * `jstype = JS_STRING`. All other 64-bit integers are numbers.
 */
import { DESCRIPTOR_MESSAGES } from "./descriptors.ts";
import { PROTO_ENUMS, PROTO_MESSAGES } from "./tables.generated.ts";

type MessageTable = typeof PROTO_MESSAGES & typeof DESCRIPTOR_MESSAGES;

/** A fully qualified message name. */
export type MessageName = keyof MessageTable;

type FieldRow = readonly [number: number, type: FieldTypeText, oneof?: string];

type ValueTypeText = Exclude<ScalarKind, "enum" | "message"> | "int64 id" | "uint64 id" | `${"enum" | "message"} ${string}`;

type FieldTypeText = `${"" | "repeated " | "optional "}${ValueTypeText}`;

type ScalarOf<Type> = Type extends "bytes"
  ? Uint8Array
  : Type extends "string" | `${string} id`
    ? string
    : Type extends "bool"
      ? boolean
      : Type extends `message ${infer Name extends MessageName}`
        ? ProtoMessage<Name>
        : number;

type ScalarInitOf<Type> = Type extends `message ${infer Name extends MessageName}` ? MessageInit<Name> : ScalarOf<Type>;

type FieldOf<Row> = Row extends readonly [number, `repeated ${infer Type}`]
  ? readonly ScalarOf<Type>[]
  : Row extends readonly [number, `optional ${infer Type}`]
    ? ScalarOf<Type> | undefined
    : Row extends readonly [number, infer Type, string]
      ? ScalarOf<Type> | undefined
      : Row extends readonly [number, `message ${string}`]
        ? ScalarOf<Row[1]> | undefined
        : Row extends readonly [number, infer Type]
          ? ScalarOf<Type>
          : never;

type FieldInitOf<Row> = Row extends readonly [number, `repeated ${infer Type}`]
  ? readonly ScalarInitOf<Type>[]
  : Row extends readonly [number, `optional ${infer Type}`]
    ? ScalarInitOf<Type>
    : Row extends readonly [number, infer Type, ...unknown[]]
      ? ScalarInitOf<Type>
      : never;

/**
 * A decoded message. Absent fields have their default values. Absent messages, optional fields and
 * fields of a oneof are undefined.
 */
export type ProtoMessage<Name extends MessageName> = {
  readonly [Field in keyof MessageTable[Name]]: FieldOf<MessageTable[Name][Field]>;
};

/** A message to encode. Any field may be omitted. */
export type MessageInit<Name extends MessageName> = {
  readonly [Field in keyof MessageTable[Name]]?: FieldInitOf<MessageTable[Name][Field]> | undefined;
};

/** All messages, by fully qualified name. */
export const MESSAGES: Readonly<Record<string, Readonly<Record<string, FieldRow>>>> = {
  ...PROTO_MESSAGES,
  ...DESCRIPTOR_MESSAGES,
};

/** All enums, by fully qualified name. */
export const ENUMS: Readonly<Record<string, Readonly<Record<string, number>>>> = PROTO_ENUMS;

/** The ID that means "none". */
export const NO_ID = "0000000000000000";

export interface FieldType {
  readonly label: "" | "repeated" | "optional";
  readonly kind: ScalarKind;
  /** The message or enum name. */
  readonly name: string;
  readonly isId: boolean;
}

export type ScalarKind = "bytes" | "string" | "bool" | "int32" | "uint32" | "int64" | "uint64" | "double" | "enum" | "message";

export function fieldTypeOf(row: FieldRow): FieldType {
  const words = row[1].split(" ");
  const label = words[0] === "repeated" || words[0] === "optional" ? (words.shift() as "repeated" | "optional") : "";
  const kind = words[0] as ScalarKind;
  const isId = words[1] === "id";
  return { label, kind, name: isId ? "" : (words[1] ?? ""), isId };
}

/** Returns a message's fields, in table order. */
export function fieldsOf(message: string): readonly (readonly [name: string, row: FieldRow])[] {
  return Object.entries(MESSAGES[message]!);
}

/** Returns a field's proto3 JSON name. */
export function toJsonName(field: string): string {
  return field.replaceAll(/_+(.?)/g, (_, letter: string) => letter.toUpperCase());
}
