/** Turns the service table into method descriptors for the gRPC client. */
import type { Method, MethodKind } from "../../rpc/index.ts";
import type { MessageInit, MessageName, ProtoMessage } from "../schema/messages.ts";
import { SERVICES } from "../schema/tables.ts";
import { decodeProto, encodeProto } from "./message-codec.ts";

type Services = typeof SERVICES;
type MethodOfRow<Row> = Row extends readonly [
  infer Kind extends MethodKind,
  infer Request extends MessageName,
  infer Response extends MessageName,
]
  ? Method<MessageInit<Request>, ProtoMessage<Response>, Kind>
  : never;

export function clientMethod<Service extends keyof Services, Name extends keyof Services[Service] & string>(
  service: Service,
  name: Name,
): MethodOfRow<Services[Service][Name]> {
  return untypedMethod(service, name) as MethodOfRow<Services[Service][Name]>;
}

/** Throws if the table has no such method. */
export function untypedMethod(service: string, name: string): Method<unknown, unknown> {
  const row = (SERVICES as Readonly<Record<string, Readonly<Record<string, readonly string[]>>>>)[service]?.[name];
  if (row === undefined) throw new Error(`unknown method ${service}/${name}`);
  const [kind, request, response] = row as readonly [MethodKind, MessageName, MessageName];
  return {
    path: `/${service}/${name}`,
    kind,
    encodeRequest: (message) => encodeProto(request, message as MessageInit<typeof request>),
    decodeRequest: (bytes) => decodeProto(request, bytes),
    encodeResponse: (message) => encodeProto(response, message as MessageInit<typeof response>),
    // Copy, because the decoded message aliases its input and would pin the socket's entire buffer.
    decodeResponse: (bytes) => decodeProto(response, new Uint8Array(bytes)),
  };
}
