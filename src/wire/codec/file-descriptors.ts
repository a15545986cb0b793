/** Builds .proto file descriptors from the schema tables, for server reflection. */
import { encodeProto } from "./message-codec.ts";
import { ENUMS, fieldsOf, fieldTypeOf, MESSAGES, toJsonName, type MessageInit, type ScalarKind } from "../schema/messages.ts";
import { methodRows } from "../schema/services.ts";
import { PROTO_FILES, SERVICES } from "../schema/tables.generated.ts";

export type ProtoFile = (typeof PROTO_FILES)[number];

const LABEL_OPTIONAL = 1;
const LABEL_REPEATED = 3;
const TYPES: Readonly<Record<ScalarKind, number>> = {
  double: 1,
  int64: 3,
  uint64: 4,
  int32: 5,
  bool: 8,
  string: 9,
  message: 11,
  bytes: 12,
  uint32: 13,
  enum: 14,
};

/** Returns the descriptor of a file, encoded as a google.protobuf.FileDescriptorProto. */
export function fileDescriptor(file: ProtoFile): Uint8Array {
  return encodeProto("google.protobuf.FileDescriptorProto", {
    name: file.name,
    package: file.package,
    dependency: file.imports,
    message_type: describeMessages(file.package),
    enum_type: describeEnums(file.package),
    service: childrenOf(SERVICES, file.package).map((service) => ({
      name: shortName(service),
      method: methodRows()
        .filter(([serviceName]) => serviceName === service)
        .map(([, name, [kind, request, response]]) => ({
          name,
          input_type: `.${request}`,
          output_type: `.${response}`,
          client_streaming: kind === "bidi",
          server_streaming: kind !== "unary",
        })),
    })),
    syntax: "proto3",
  });
}

function describeMessages(parent: string): MessageInit<"google.protobuf.DescriptorProto">[] {
  return childrenOf(MESSAGES, parent).map((message) => {
    const oneofs = [...new Set(fieldsOf(message).flatMap(([, row]) => row[2] ?? []))];
    const field = fieldsOf(message).map(([name, row]) => {
      const { label, kind, name: typeName } = fieldTypeOf(row);
      // An optional field gets a synthetic oneof, for tools that predate proto3 optional.
      const oneof = label === "optional" ? `_${name}` : row[2];
      if (label === "optional") oneofs.push(`_${name}`);
      return {
        name,
        number: row[0],
        label: label === "repeated" ? LABEL_REPEATED : LABEL_OPTIONAL,
        type: TYPES[kind],
        type_name: typeName === "" ? "" : `.${typeName}`,
        oneof_index: oneof === undefined ? undefined : oneofs.indexOf(oneof),
        json_name: toJsonName(name),
        proto3_optional: label === "optional",
      };
    });
    const nested = { nested_type: describeMessages(message), enum_type: describeEnums(message) };
    return { name: shortName(message), field, ...nested, oneof_decl: oneofs.map((name) => ({ name })) };
  });
}

function describeEnums(parent: string): MessageInit<"google.protobuf.EnumDescriptorProto">[] {
  return childrenOf(ENUMS, parent).map((name) => ({
    name: shortName(name),
    value: Object.entries(ENUMS[name]!).map(([value, number]) => ({ name: value, number })),
  }));
}

function childrenOf(table: object, parent: string): string[] {
  return Object.keys(table).filter((name) => name === `${parent}.${shortName(name)}`);
}

function shortName(name: string): string {
  return name.slice(name.lastIndexOf(".") + 1);
}
