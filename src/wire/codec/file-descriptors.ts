/** Builds .proto file descriptors from the schema tables, for server reflection. */
import { encodeProto } from "./message-codec.ts";
import { ENUMS, fieldsOf, fieldTypeOf, MESSAGES, type MessageInit, type ScalarKind } from "../schema/messages.ts";
import { methodRows } from "../schema/services.ts";
import { PROTO_FILES, SERVICES } from "../schema/tables.ts";

export type ProtoFile = (typeof PROTO_FILES)[number];

type DescriptorInit = MessageInit<"google.protobuf.DescriptorProto">;
type FieldInit = MessageInit<"google.protobuf.FieldDescriptorProto">;
type OneofInit = MessageInit<"google.protobuf.OneofDescriptorProto">;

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
  const services = Object.keys(SERVICES).filter((service) => parentName(service) === file.package);
  return encodeProto("google.protobuf.FileDescriptorProto", {
    name: file.name,
    package: file.package,
    dependency: file.imports,
    message_type: describeMessages(file.package),
    enum_type: describeEnums(file.package),
    service: services.map((service) => ({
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

/** Returns the file with this name, or undefined. */
export function findProtoFileByName(name: string): ProtoFile | undefined {
  return PROTO_FILES.find((file) => file.name === name);
}

/** Returns the file that defines a message, enum, service or method, or undefined. */
export function findProtoFileBySymbol(symbol: string): ProtoFile | undefined {
  return PROTO_FILES.find((file) => symbol.startsWith(`${file.package}.`));
}

/** Returns a field's proto3 JSON name. */
export function toJsonName(field: string): string {
  return field.replaceAll(/_+(.?)/g, (_, letter: string) => letter.toUpperCase());
}

function describeMessages(parent: string): DescriptorInit[] {
  return Object.keys(MESSAGES)
    .filter((name) => parentName(name) === parent)
    .map((name) => {
      const oneofs: string[] = [];
      for (const [, row] of fieldsOf(name)) if (row[2] !== undefined && !oneofs.includes(row[2])) oneofs.push(row[2]);
      const oneofDecls: OneofInit[] = oneofs.map((oneof) => ({ name: oneof }));
      const field = fieldsOf(name).map(([fieldName, row]): FieldInit => {
        const { label, kind, name: typeName } = fieldTypeOf(row);
        const oneofIndex = row[2] === undefined ? undefined : oneofs.indexOf(row[2]);
        // An optional field gets a synthetic oneof, for tools that predate proto3 optional.
        if (label === "optional") oneofDecls.push({ name: `_${fieldName}` });
        return {
          name: fieldName,
          number: row[0],
          label: label === "repeated" ? LABEL_REPEATED : LABEL_OPTIONAL,
          type: TYPES[kind],
          type_name: typeName === "" ? "" : `.${typeName}`,
          oneof_index: label === "optional" ? oneofDecls.length - 1 : oneofIndex,
          json_name: toJsonName(fieldName),
          proto3_optional: label === "optional",
        };
      });
      return {
        name: shortName(name),
        field,
        nested_type: describeMessages(name),
        enum_type: describeEnums(name),
        oneof_decl: oneofDecls,
      };
    });
}

function describeEnums(parent: string): MessageInit<"google.protobuf.EnumDescriptorProto">[] {
  return Object.keys(ENUMS)
    .filter((name) => parentName(name) === parent)
    .map((name) => ({
      name: shortName(name),
      value: Object.entries(ENUMS[name]!).map(([value, number]) => ({ name: value, number })),
    }));
}

function parentName(name: string): string {
  return name.slice(0, name.lastIndexOf("."));
}

function shortName(name: string): string {
  return name.slice(name.lastIndexOf(".") + 1);
}
