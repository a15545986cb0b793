/** gRPC server reflection, which lists the services and serves their file descriptors. */
import { fileDescriptor, findProtoFileBySymbol, findProtoFileByName, type ProtoFile } from "../../wire/codec/file-descriptors.ts";
import type { ServiceHandlers } from "../grpc/handlers.ts";
import { ENUMS, MESSAGES, type ProtoMessage, type MessageInit } from "../../wire/schema/messages.ts";
import { SERVICES } from "../../wire/schema/tables.ts";
import { GrpcStatus } from "../../rpc/index.ts";
import { methodRows } from "../../wire/schema/services.ts";

type Request = ProtoMessage<"grpc.reflection.v1.ServerReflectionRequest">;
type Response = MessageInit<"grpc.reflection.v1.ServerReflectionResponse">;

export function reflectionService(): ServiceHandlers<"grpc.reflection.v1.ServerReflection"> {
  return {
    ServerReflectionInfo: async (call) => {
      call.sendHeaders();
      for await (const request of call) {
        const response: Response = { valid_host: request.host, original_request: request, ...handleRequest(request) };
        if (!call.send(response)) await call.writable();
      }
    },
  };
}

function handleRequest(request: Request): Response {
  if (request.list_services !== undefined) {
    return { list_services_response: { service: Object.keys(SERVICES).map((name) => ({ name })) } };
  }
  if (request.file_by_filename !== undefined)
    return fileDescriptorResponse(findProtoFileByName(request.file_by_filename), request.file_by_filename);
  if (request.file_containing_symbol !== undefined)
    return fileDescriptorResponse(findFileContaining(request.file_containing_symbol), request.file_containing_symbol);
  return { error_response: { error_code: GrpcStatus.UNIMPLEMENTED, error_message: "extensions are not supported" } };
}

/** Returns the file that defines a message, enum, service or method. */
function findFileContaining(symbol: string): ProtoFile | undefined {
  const isService = methodRows().some(([service, name]) => symbol === service || symbol === `${service}.${name}`);
  return isService || symbol in MESSAGES || symbol in ENUMS ? findProtoFileBySymbol(symbol) : undefined;
}

/** Returns the file and its transitive imports. */
function fileDescriptorResponse(file: ProtoFile | undefined, requested: string): Response {
  if (file === undefined)
    return { error_response: { error_code: GrpcStatus.NOT_FOUND, error_message: `not found: ${requested}` } };
  const files: ProtoFile[] = [];
  const add = (protoFile: ProtoFile): void => {
    if (files.includes(protoFile)) return;
    files.push(protoFile);
    for (const name of protoFile.imports) add(findProtoFileByName(name)!);
  };
  add(file);
  return { file_descriptor_response: { file_descriptor_proto: files.map(fileDescriptor) } };
}
