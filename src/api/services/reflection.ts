/** gRPC server reflection, which lists the services and serves their file descriptors. */
import { fileDescriptor, fileOf, protoFileNamed, type ProtoFile } from "../codec/file-descriptors.ts";
import type { ServiceAnswer, ServiceHandlers } from "../handlers.ts";
import { ENUMS, MESSAGES, type ProtoMessage, type MessageInit } from "../schema/messages.ts";
import { SERVICES } from "../schema/tables.ts";

type Request = ProtoMessage<"grpc.reflection.v1.ServerReflectionRequest">;
type Response = MessageInit<"grpc.reflection.v1.ServerReflectionResponse">;

const NOT_FOUND = 5;
const UNIMPLEMENTED = 12;

export function reflectionService(): ServiceHandlers<"grpc.reflection.v1.ServerReflection"> {
  return {
    ServerReflectionInfo: async (call) => {
      call.sendHead();
      for await (const request of call) {
        const answer: ServiceAnswer<"grpc.reflection.v1.ServerReflectionResponse"> = {
          valid_host: request.host,
          original_request: request,
          ...answerOf(request),
        };
        if (!call.send(answer)) await call.writable();
      }
    },
  };
}

function answerOf(request: Request): Response {
  if (request.list_services !== undefined) {
    return { list_services_response: { service: Object.keys(SERVICES).map((name) => ({ name })) } };
  }
  if (request.file_by_filename !== undefined)
    return filesFrom(protoFileNamed(request.file_by_filename), request.file_by_filename);
  if (request.file_containing_symbol !== undefined)
    return filesFrom(fileWith(request.file_containing_symbol), request.file_containing_symbol);
  return { error_response: { error_code: UNIMPLEMENTED, error_message: "extensions are not supported" } };
}

/** Returns the file that defines a message, enum, service or method. */
function fileWith(symbol: string): ProtoFile | undefined {
  const isService = Object.keys(SERVICES).some(
    (service) =>
      symbol === service ||
      Object.keys(SERVICES[service as keyof typeof SERVICES]).some((name) => symbol === `${service}.${name}`),
  );
  return isService || symbol in MESSAGES || symbol in ENUMS ? fileOf(symbol) : undefined;
}

/** Returns the file and its transitive imports. */
function filesFrom(file: ProtoFile | undefined, wanted: string): Response {
  if (file === undefined) return { error_response: { error_code: NOT_FOUND, error_message: `not found: ${wanted}` } };
  const files: ProtoFile[] = [];
  const add = (one: ProtoFile): void => {
    if (files.includes(one)) return;
    files.push(one);
    for (const name of one.imports) add(protoFileNamed(name)!);
  };
  add(file);
  return { file_descriptor_response: { file_descriptor_proto: files.map(fileDescriptor) } };
}
