/** Turns the service table into method descriptors for the gRPC client. */
import type { Method } from "../../rpc/index.ts";
import type { MessageInit, MessageName, ProtoMessage } from "../schema/messages.ts";
import { SERVICES } from "../schema/tables.generated.ts";
import { decodeProto, encodeProto } from "./message-codec.ts";
import { type MethodRow } from "../schema/services.ts";

type Services = typeof SERVICES;
/** The request and the response of a method, from its row in the service table. */
export type RowRequest<Row> = Row extends readonly [unknown, infer Name extends MessageName, unknown] ? MessageInit<Name> : never;
export type RowResponse<Row> = Row extends readonly [...unknown[], infer Name extends MessageName] ? ProtoMessage<Name> : never;
type MethodOfRow<Row> = Method<RowRequest<Row>, RowResponse<Row>, Extract<Row, MethodRow>[0]>;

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
  const [kind, request, response] = row as MethodRow;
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
