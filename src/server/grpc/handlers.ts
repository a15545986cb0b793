/**
 * Handler types derived from the service table, and construction of the methods that the rpc layer
 * and the JSON gateway call.
 */
import type {
  CallContext,
  DuplexStream,
  DeferredResponse,
  LongMessage,
  Method,
  MethodKind,
  ResponseStream,
} from "../../rpc/index.ts";
import { etcdError, malformedRequest } from "./etcd-errors.ts";
import { decodePutRequest, decodeRangeRequest } from "../../wire/codec/fast-decoders.ts";
import { decodeProto, encodeProto } from "../../wire/codec/message-codec.ts";
import { maxRequestFields, TooManyFields } from "../../wire/codec/request-limits.ts";
import type { ProtoMessage, MessageInit, MessageName } from "../../wire/schema/messages.ts";
import { gatewayPathsOf, type MethodRow, type ServiceName } from "../../wire/schema/services.ts";
import { SERVICES } from "../../wire/schema/tables.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";

/** A response, either as a message or already encoded. */
export type ServiceResponse<Name extends MessageName> = MessageInit<Name> | Uint8Array;

type HandlerOf<Row> = Row extends readonly [infer Kind, infer Request extends MessageName, infer Response extends MessageName]
  ? Kind extends "unary"
    ? (
        request: ProtoMessage<Request>,
        call: CallContext,
        caller: Caller,
      ) =>
        | ServiceResponse<Response>
        | Promise<ServiceResponse<Response> | LongMessage>
        | DeferredResponse<ServiceResponse<Response>>
    : Kind extends "serverStream"
      ? (request: ProtoMessage<Request>, call: ResponseStream<ServiceResponse<Response>>, caller: Caller) => void | Promise<void>
      : (call: DuplexStream<ProtoMessage<Request>, ServiceResponse<Response>>, caller: Caller) => void | Promise<void>
  : never;

/** The handlers of a service, one for each method. */
export type ServiceHandlers<Service extends ServiceName> = {
  readonly [Name in keyof (typeof SERVICES)[Service]]: HandlerOf<(typeof SERVICES)[Service][Name]>;
};

export interface ServedMethod {
  // Within each method, the request and response types agree.
  // oxlint-disable-next-line typescript/no-explicit-any -- a shared table cannot express this
  readonly method: Method<any, any>;
  readonly kind: MethodKind;
  readonly request: MessageName;
  readonly response: MessageName;
  /** False if the method never checks credentials. */
  readonly isProtected: boolean;
  /** JSON gateway paths. */
  readonly paths: readonly string[];
  // oxlint-disable-next-line typescript/no-explicit-any -- as above
  readonly handler: (requestOrStream: any, call: any) => unknown;
}

/**
 * Returns the methods of a service. `createGuardedHandler` supplies the wrapped handler for each. `path`
 * overrides the table's service name.
 */
export function createServedMethods(
  service: ServiceName,
  createGuardedHandler: (name: string, kind: MethodKind) => Pick<ServedMethod, "handler" | "isProtected">,
  path: string = service,
): ServedMethod[] {
  const rows = SERVICES[service] as Readonly<Record<string, MethodRow>>;
  return Object.entries(rows).map(([name, [kind, request, response]]): ServedMethod => {
    const requestName = request as MessageName;
    const responseName = response as MessageName;
    const maxFields = maxRequestFields(requestName);
    const decode = DECODERS[requestName] ?? ((bytes: Uint8Array): unknown => decodeProto(requestName, bytes, maxFields));
    return {
      kind,
      request: requestName,
      response: responseName,
      paths: gatewayPathsOf(service, name),
      ...createGuardedHandler(name, kind),
      method: {
        path: `/${path}/${name}`,
        kind,
        encodeRequest: (message) => encodeProto(requestName, message as MessageInit<MessageName>),
        decodeRequest: (bytes) => {
          try {
            return decode(bytes);
          } catch (error) {
            const isOversizedTxn = error instanceof TooManyFields && requestName === "etcdserverpb.TxnRequest";
            throw isOversizedTxn ? etcdError("tooManyOps") : malformedRequest(error);
          }
        },
        encodeResponse: (message) => (message instanceof Uint8Array ? message : encodeProto(responseName, message)),
        decodeResponse: (bytes) => decodeProto(responseName, bytes) as MessageInit<MessageName>,
      },
    };
  });
}

/** Hand-written decoders for the hot path. */
const DECODERS: Readonly<Partial<Record<MessageName, (bytes: Uint8Array) => unknown>>> = {
  "etcdserverpb.RangeRequest": decodeRangeRequest,
  "etcdserverpb.PutRequest": decodePutRequest,
};
