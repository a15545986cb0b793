/** gRPC server reflection, which lists the services and serves their file descriptors. */
import { fileDescriptor, type ProtoFile } from "../../wire/codec/file-descriptors.ts";
import type { ServiceHandlers } from "../grpc/handlers.ts";
import { ENUMS, MESSAGES, type ProtoMessage, type MessageInit } from "../../wire/schema/messages.ts";
import { SERVICES, PROTO_FILES } from "../../wire/schema/tables.generated.ts";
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

const errorResponse = (code: number, text: string): Response => ({ error_response: { error_code: code, error_message: text } });
const findFile = (name: string): ProtoFile | undefined => PROTO_FILES.find((file) => file.name === name);

function handleRequest({ list_services, file_by_filename: fileName, file_containing_symbol: symbol }: Request): Response {
  if (list_services !== undefined)
    return { list_services_response: { service: Object.keys(SERVICES).map((name) => ({ name })) } };
  if ((fileName ?? symbol) === undefined) return errorResponse(GrpcStatus.UNIMPLEMENTED, "extensions are not supported");
  const file = fileName === undefined ? findFileContaining(symbol!) : findFile(fileName);
  if (file === undefined) return errorResponse(GrpcStatus.NOT_FOUND, `not found: ${fileName ?? symbol}`);
  return { file_descriptor_response: { file_descriptor_proto: [...new Set(withImports(file))].map(fileDescriptor) } };
}

/** Returns the file that defines a message, enum, service or method. */
function findFileContaining(symbol: string): ProtoFile | undefined {
  const isService = methodRows().some(([service, name]) => symbol === service || symbol === `${service}.${name}`);
  const isKnown = isService || symbol in MESSAGES || symbol in ENUMS;
  return isKnown ? PROTO_FILES.find((file) => symbol.startsWith(`${file.package}.`)) : undefined;
}

function withImports(file: ProtoFile): ProtoFile[] {
  return [file, ...file.imports.flatMap((name) => withImports(findFile(name)!))];
}
