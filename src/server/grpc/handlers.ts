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
import { freeBuffer } from "../../host/memory/free-buffer.ts";
import { etcdError } from "./etcd-errors.ts";
import { decodePutRequest, decodeRangeRequest } from "../../wire/codec/fast-decoders.ts";
import { decodeProto, encodeProto, maxRequestFields } from "../../wire/codec/message-codec.ts";
import type { ProtoMessage, MessageInit, MessageName } from "../../wire/schema/messages.ts";
import type { MethodRow, ServiceName } from "../../wire/schema/services.ts";
import type { SERVICES } from "../../wire/schema/tables.generated.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import { RpcError, GrpcStatus } from "../../rpc/grpc/status.ts";
import { TooManyFields, MalformedMessage } from "../../wire/codec/proto-reader.ts";

/** A response, either as a message or already encoded. The bytes of a unary response must not be shared, as they may be freed. */
export type ServiceResponse<Name extends MessageName> = MessageInit<Name> | Uint8Array;
export type ServiceStream<Name extends MessageName> = ResponseStream<ServiceResponse<Name>>;
export type ServiceDuplex<In extends MessageName, Out extends MessageName> = DuplexStream<ProtoMessage<In>, ServiceResponse<Out>>;

type UnaryResult<Response> = Response | Promise<Response | LongMessage> | DeferredResponse<Response>;

type HandlerOf<Row> = Row extends readonly [infer Kind, infer Request extends MessageName, infer Response extends MessageName]
  ? Kind extends "unary"
    ? (request: ProtoMessage<Request>, call: CallContext, caller: Caller) => UnaryResult<ServiceResponse<Response>>
    : Kind extends "serverStream"
      ? (request: ProtoMessage<Request>, call: ServiceStream<Response>, caller: Caller) => void | Promise<void>
      : (call: ServiceDuplex<Request, Response>, caller: Caller) => void | Promise<void>
  : never;

/** The handlers of a service, one for each method. An EngineError that they throw reaches the client as etcd's error. */
export type ServiceHandlers<Service extends ServiceName> = {
  readonly [Name in keyof (typeof SERVICES)[Service]]: HandlerOf<(typeof SERVICES)[Service][Name]>;
};

export interface ServedMethod {
  /** Within each method, the request and response types agree, which a shared table cannot express. */
  readonly method: Method<any, any>;
  readonly kind: MethodKind;
  readonly request: MessageName;
  readonly response: MessageName;
  /** False if the method never checks credentials. */
  readonly isProtected: boolean;
  /** See Rule. */
  readonly mayBlock: boolean;
  /** JSON gateway paths. */
  readonly paths: readonly string[];
  readonly handler: (requestOrStream: any, call: any) => unknown;
}

/** Returns a method's descriptor for the server, which limits requests and accepts encoded responses. */
export function serverMethod(path: string, [kind, request, response]: MethodRow): ServedMethod["method"] {
  const maxFields = maxRequestFields(request);
  const decode = DECODERS[request] ?? ((bytes: Uint8Array): unknown => decodeProto(request, bytes, maxFields));
  return {
    path,
    kind,
    encodeRequest: (message) => encodeProto(request, message as MessageInit<MessageName>),
    decodeRequest: (bytes) => {
      try {
        return decode(bytes);
      } catch (error) {
        if (error instanceof TooManyFields && request === "etcdserverpb.TxnRequest") throw etcdError("tooManyOps");
        if (!(error instanceof MalformedMessage)) throw error;
        throw new RpcError(GrpcStatus.INTERNAL, `grpc: error unmarshalling request: proto: ${error.message}`);
      }
    },
    encodeResponse: (message) => (message instanceof Uint8Array ? message : encodeProto(response, message)),
    decodeResponse: (bytes) => decodeProto(response, bytes) as MessageInit<MessageName>,
    onDropped: (message) => {
      if (message instanceof Uint8Array) freeBuffer(message);
    },
  };
}

/** Hand-written decoders for the hot path. */
const DECODERS: Readonly<Partial<Record<MessageName, (bytes: Uint8Array) => unknown>>> = {
  "etcdserverpb.RangeRequest": decodeRangeRequest,
  "etcdserverpb.PutRequest": decodePutRequest,
};
