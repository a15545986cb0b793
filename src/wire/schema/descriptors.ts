/**
 * Protobuf's own descriptor messages, which reflection sends as bytes. They are hand-written
 * because the upstream descriptor.proto uses a different syntax from our files and contains much
 * that is not needed here.
 */
export const DESCRIPTOR_MESSAGES = {
  "google.protobuf.FileDescriptorProto": {
    name: [1, "string"],
    package: [2, "string"],
    dependency: [3, "repeated string"],
    message_type: [4, "repeated message google.protobuf.DescriptorProto"],
    enum_type: [5, "repeated message google.protobuf.EnumDescriptorProto"],
    service: [6, "repeated message google.protobuf.ServiceDescriptorProto"],
    syntax: [12, "string"],
  },
  "google.protobuf.DescriptorProto": {
    name: [1, "string"],
    field: [2, "repeated message google.protobuf.FieldDescriptorProto"],
    nested_type: [3, "repeated message google.protobuf.DescriptorProto"],
    enum_type: [4, "repeated message google.protobuf.EnumDescriptorProto"],
    oneof_decl: [8, "repeated message google.protobuf.OneofDescriptorProto"],
  },
  "google.protobuf.FieldDescriptorProto": {
    name: [1, "string"],
    number: [3, "int32"],
    label: [4, "int32"],
    type: [5, "int32"],
    type_name: [6, "string"],
    oneof_index: [9, "optional int32"],
    json_name: [10, "string"],
    proto3_optional: [17, "bool"],
  },
  "google.protobuf.OneofDescriptorProto": { name: [1, "string"] },
  "google.protobuf.EnumDescriptorProto": {
    name: [1, "string"],
    value: [2, "repeated message google.protobuf.EnumValueDescriptorProto"],
  },
  "google.protobuf.EnumValueDescriptorProto": { name: [1, "string"], number: [2, "optional int32"] },
  "google.protobuf.ServiceDescriptorProto": {
    name: [1, "string"],
    method: [2, "repeated message google.protobuf.MethodDescriptorProto"],
  },
  "google.protobuf.MethodDescriptorProto": {
    name: [1, "string"],
    input_type: [2, "string"],
    output_type: [3, "string"],
    client_streaming: [5, "bool"],
    server_streaming: [6, "bool"],
  },
} as const;
