/**
 * A table-driven protobuf encoder and decoder for all messages (schema/messages.ts). Unknown fields
 * are skipped. Unknown enum values are kept as numbers so that the consumer can reject them.
 * Decoded bytes fields alias the input. The most frequent messages have hand-written codecs
 * (fast-decoders.ts, kv-responses.ts, watch-responses.ts), which a test checks against this one.
 */
import { MalformedMessage, TooManyFields, ProtoReader, WIRE_BYTES, WIRE_FIXED64, WIRE_VARINT } from "./proto-reader.ts";
import { ProtoWriter } from "./proto-writer.ts";
import {
  fieldsOf,
  fieldTypeOf,
  NO_ID,
  toJsonName,
  type ProtoMessage,
  type MessageInit,
  type MessageName,
  type ScalarKind,
} from "../schema/messages.ts";
import { MESSAGE_NESTING_MAX, READ_KEYS_MAX, REQUEST_FIELDS_MAX } from "../limits.ts";
import { TXN_OPS_CEILING } from "../../core/limits.ts";

/** The limit on fields for the message that is being decoded, and how many have been read. */
let fieldLimit = 0;
let fieldCount = 0;

type MessageObject = Record<string, unknown>;

export interface LayoutField {
  readonly name: string;
  readonly number: number;
  readonly kind: ScalarKind;
  readonly isId: boolean;
  readonly repeated: boolean;
  /** Explicit presence: undefined when absent, and encoded even if it has the default value. */
  readonly explicit: boolean;
  readonly oneof: string | undefined;
  /** The other fields of the same oneof. */
  readonly oneofSiblings: readonly string[];
  readonly wireType: number;
  readonly defaultValue: unknown;
  readonly typeName: string;
  /** Both are undefined for a message. */
  readonly read: ((reader: ProtoReader) => unknown) | undefined;
  readonly write: ((writer: ProtoWriter, value: never) => void) | undefined;
}

interface MessageLayout {
  /** In the order of the .proto file, and in that of their numbers. */
  readonly declared: readonly LayoutField[];
  readonly fields: readonly LayoutField[];
  /** Sparse array of the fields, indexed by field number. */
  readonly byNumber: readonly (LayoutField | undefined)[];
  /** Has every field set to its default, so that all messages of a type share one shape. */
  readonly empty: MessageObject;
  readonly repeated: readonly LayoutField[];
  /** Also has the JSON names. */
  readonly byName: ReadonlyMap<string, LayoutField>;
}

type Encoding = readonly [LayoutField["wireType"], LayoutField["defaultValue"], LayoutField["read"], LayoutField["write"]];

const writeInteger = (writer: ProtoWriter, value: number): void => writer.int64(value);
const ENCODINGS: Readonly<Record<ScalarKind | "id", Encoding>> = {
  int32: [WIRE_VARINT, 0, (reader) => reader.int32(), writeInteger],
  uint32: [WIRE_VARINT, 0, (reader) => reader.uint32(), writeInteger],
  int64: [WIRE_VARINT, 0, (reader) => reader.int64(), writeInteger],
  uint64: [WIRE_VARINT, 0, (reader) => reader.uint64(), writeInteger],
  enum: [WIRE_VARINT, 0, (reader) => reader.int32(), writeInteger],
  id: [WIRE_VARINT, NO_ID, (reader) => reader.id(), (writer, id: string) => writer.id(id)],
  bool: [WIRE_VARINT, false, (reader) => reader.bool(), (writer, value: unknown) => writer.varint(value === true ? 1 : 0)],
  double: [WIRE_FIXED64, 0, (reader) => reader.double(), (writer, value: number) => writer.double(value)],
  bytes: [WIRE_BYTES, new Uint8Array(0), (reader) => reader.view(), (writer, bytes: Uint8Array) => writer.bytes(bytes)],
  string: [WIRE_BYTES, "", (reader) => reader.text(), (writer, text: string) => writer.text(text)],
  message: [WIRE_BYTES, undefined, undefined, undefined],
};
/** A message type with more fields than this is assumed to set few of them. */
const SPARSE_MESSAGE_FIELDS = 20;
const layouts = new Map<string, MessageLayout>();

export function messageLayoutOf(name: string): MessageLayout {
  return layouts.get(name) ?? layouts.set(name, createLayout(name)).get(name)!;
}

function createLayout(message: string): MessageLayout {
  const rows = fieldsOf(message);
  const declared = rows.map(([name, row]): LayoutField => {
    const { label, kind, name: typeName, isId } = fieldTypeOf(row);
    const [number, , oneof] = row;
    const [wireType, defaultValue, read, write] = ENCODINGS[isId ? "id" : kind];
    const siblings = rows.filter(([other, otherRow]) => oneof !== undefined && otherRow[2] === oneof && other !== name);
    return {
      name,
      number,
      kind,
      isId,
      repeated: label === "repeated",
      explicit: label === "optional" || oneof !== undefined || kind === "message",
      oneof,
      oneofSiblings: siblings.map(([other]) => other),
      wireType,
      defaultValue,
      typeName,
      read,
      write,
    };
  });
  const fields = declared.toSorted((a, b) => a.number - b.number);
  const byNumber: (LayoutField | undefined)[] = [];
  for (const field of fields) byNumber[field.number] = field;
  const empty = Object.fromEntries(fields.map((field) => [field.name, field.explicit ? undefined : field.defaultValue]));
  const byName = new Map(fields.flatMap((field) => [field.name, toJsonName(field.name)].map((name) => [name, field] as const)));
  return { declared, fields, byNumber, byName, empty, repeated: fields.filter((field) => field.repeated) };
}

/** Decodes a message of at most `maxFields` fields (see maxRequestFields). Throws only MalformedMessage. */
export function decodeProto<Name extends MessageName>(
  name: Name,
  bytes: Uint8Array,
  maxFields: number = Infinity,
): ProtoMessage<Name> {
  fieldLimit = maxFields;
  fieldCount = 0;
  return decode(messageLayoutOf(name), new ProtoReader(bytes), undefined, 0) as ProtoMessage<Name>;
}

/** Encodes a message. Values are not validated, because they never come from untrusted input. */
export function encodeProto<Name extends MessageName>(name: Name, message: MessageInit<Name>): Uint8Array {
  const writer = new ProtoWriter();
  encode(messageLayoutOf(name), message as MessageObject, writer);
  return writer.finish();
}

function decode(layout: MessageLayout, reader: ProtoReader, target: MessageObject | undefined, depth: number): MessageObject {
  if (depth > MESSAGE_NESTING_MAX) throw new MalformedMessage("messages nested too deeply");
  const message = target ?? createEmptyMessage(layout);
  let mayHaveOneof = target !== undefined;
  while (reader.offset < reader.end) {
    countField();
    const tag = reader.tag();
    const field = layout.byNumber[tag >>> 3];
    if (field === undefined) {
      reader.skip(tag);
      continue;
    }
    const wireType = tag & 7;
    if (wireType !== field.wireType) {
      if (!field.repeated || wireType !== WIRE_BYTES)
        throw new MalformedMessage(`wrong wire type ${wireType} for field ${field.name}`);
      decodePacked(field, reader.nested(), message[field.name] as unknown[]);
      continue;
    }
    if (mayHaveOneof) for (const sibling of field.oneofSiblings) message[sibling] = undefined;
    mayHaveOneof ||= field.oneof !== undefined;
    let value: unknown;
    if (field.read === undefined) {
      // Multiple occurrences of a singular message field are merged.
      const existing = field.repeated ? undefined : (message[field.name] as MessageObject | undefined);
      value = decode(messageLayoutOf(field.typeName), reader.nested(), existing, depth + 1);
    } else value = field.read(reader);
    if (field.repeated) (message[field.name] as unknown[]).push(value);
    else message[field.name] = value;
  }
  return message;
}

function decodePacked(field: LayoutField, packed: ProtoReader, values: unknown[]): void {
  while (packed.offset < packed.end) {
    countField();
    values.push(field.read!(packed));
  }
}

function countField(): void {
  if (++fieldCount > fieldLimit) throw new TooManyFields(fieldLimit);
}

function createEmptyMessage({ empty, repeated }: MessageLayout): MessageObject {
  const message = { ...empty };
  for (const { name } of repeated) message[name] = [];
  return message;
}

function encode(layout: MessageLayout, message: MessageObject, writer: ProtoWriter): void {
  const fields = layout.fields.length > SPARSE_MESSAGE_FIELDS ? presentFields(layout, message) : layout.fields;
  for (let i = fields.length - 1; i >= 0; i--) {
    const field = fields[i]!;
    const value = message[field.name];
    if (value === undefined) continue;
    if (field.repeated) encodeRepeated(field, value as readonly unknown[], writer);
    else if (field.explicit || !isDefaultValue(field, value)) encodeField(field, value, writer);
  }
}

/** Returns the fields that a message has, in order. For a large oneof, that is much faster than looking for each. */
function presentFields({ byName }: MessageLayout, message: MessageObject): readonly LayoutField[] {
  const present: LayoutField[] = [];
  for (const name in message) {
    const field = byName.get(name);
    if (field?.name !== name) continue;
    let at = present.length;
    for (; at > 0 && present[at - 1]!.number > field.number; at--) present[at] = present[at - 1]!;
    present[at] = field;
  }
  return present;
}

export function isDefaultValue(field: LayoutField, value: unknown): boolean {
  return value === field.defaultValue || (field.kind === "bytes" && (value as Uint8Array).length === 0);
}

function encodeRepeated(field: LayoutField, values: readonly unknown[], writer: ProtoWriter): void {
  if (values.length === 0) return;
  if (field.wireType === WIRE_BYTES) {
    for (let i = values.length - 1; i >= 0; i--) encodeField(field, values[i], writer);
    return;
  }
  const startLength = writer.length;
  for (let i = values.length - 1; i >= 0; i--) field.write!(writer, values[i] as never);
  writer.varint(writer.length - startLength);
  writer.varint(field.number * 8 + WIRE_BYTES);
}

function encodeField(field: LayoutField, value: unknown, writer: ProtoWriter): void {
  const startLength = writer.length;
  if (field.write === undefined) encode(messageLayoutOf(field.typeName), value as MessageObject, writer);
  else field.write(writer, value as never);
  if (field.wireType === WIRE_BYTES) writer.varint(writer.length - startLength);
  writer.varint(field.number * 8 + field.wireType);
}

/** The requests that have long lists. */
const FIELDS_MAX_BY_MESSAGE: Readonly<Partial<Record<MessageName, number>>> = {
  // Comparisons and operations have six fields each.
  "etcdserverpb.TxnRequest": 6 * TXN_OPS_CEILING,
  // Leave some slack, so that a request with slightly too many keys reaches the handler, which has a clearer error message.
  "d_engine.client.ClientReadRequest": READ_KEYS_MAX + 512,
};

/**
 * Limits the number of fields in a request while it is parsed. A field takes two bytes on the wire, less
 * if it is compressed, but hundreds once it is decoded, so a limit on bytes bounds neither CPU nor memory.
 */
export function maxRequestFields(name: MessageName): number {
  return FIELDS_MAX_BY_MESSAGE[name] ?? REQUEST_FIELDS_MAX;
}
