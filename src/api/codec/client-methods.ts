/** The methods of the table of services, in the form in which the gRPC client calls them. */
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

/** Returns a method with the types of its messages. */
export function clientMethod<Service extends keyof Services, Name extends keyof Services[Service] & string>(
  service: Service,
  name: Name,
): MethodOfRow<Services[Service][Name]> {
  return untypedMethod(service, name) as MethodOfRow<Services[Service][Name]>;
}

/** Throws if the table has no such method. */
export function untypedMethod(service: string, name: string): Method<unknown, unknown> {
  const row = (SERVICES as Readonly<Record<string, Readonly<Record<string, readonly string[]>>>>)[service]?.[name];
  if (row === undefined) throw new Error(`no method ${service}/${name}`);
  const [kind, request, response] = row as readonly [MethodKind, MessageName, MessageName];
  return {
    path: `/${service}/${name}`,
    kind,
    encodeRequest: (message) => encodeProto(request, message as MessageInit<typeof request>),
    decodeRequest: (bytes) => decodeProto(request, bytes),
    encodeResponse: (message) => encodeProto(response, message as MessageInit<typeof response>),
    // The decoded message has views into the bytes. Without a copy, each would keep the socket's
    // whole buffer in memory.
    decodeResponse: (bytes) => decodeProto(response, new Uint8Array(bytes)),
  };
}
