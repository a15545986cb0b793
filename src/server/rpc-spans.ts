/** Spans for calls that carry a `traceparent`. As in etcd, other calls are not traced. */
import type { TraceSpan, Tracing } from "../host/tracing.ts";
import { DeferredResponse, RpcError, GrpcStatus, type CallContext } from "../rpc/index.ts";
import type { ServedMethod } from "./grpc/handlers.ts";

const STATUS_NAMES: ReadonlyMap<number, string> = new Map(Object.entries(GrpcStatus).map(([name, code]) => [code, name]));

/** `method` is the full name, such as "etcdserverpb.KV/Put". */
export function startRpcSpan(tracing: Tracing, method: string, traceparent: string): TraceSpan {
  return tracing.startRemote(
    method,
    { kind: "server", attributes: { "rpc.system.name": "grpc", "rpc.method": method } },
    traceparent,
  );
}

/** Wraps a unary method. A stream may last for days, and would make a useless span. */
export function traceMethod(served: ServedMethod, tracing: Tracing | undefined): ServedMethod {
  if (tracing === undefined || served.kind !== "unary") return served;
  const { handler, method } = served;
  return {
    ...served,
    handler: (request, call) => {
      const traceparent = (call as CallContext).header("traceparent");
      if (traceparent === undefined) return handler(request, call);
      const span = startRpcSpan(tracing, method.path.slice(1), traceparent);
      const respond = async (): Promise<unknown> => {
        const result: unknown = handler(request, call);
        return result instanceof DeferredResponse ? await result.promise() : result;
      };
      return respond().then(
        (response) => {
          span.end(undefined, { "rpc.status_code": "OK" });
          return response;
        },
        (error: unknown) => {
          const status = STATUS_NAMES.get(RpcError.is(error) ? error.code : GrpcStatus.UNKNOWN);
          span.end({ error }, { "rpc.status_code": status });
          throw error;
        },
      );
    },
  };
}
