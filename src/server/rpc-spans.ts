/** Spans for calls that carry a `traceparent`. As in etcd, other calls are not traced. */
import type { TraceSpan, Tracing } from "../host/telemetry/tracing.ts";
import { DeferredResponse, RpcError, GrpcStatus, type CallContext } from "../rpc/index.ts";
import type { ServedMethod } from "./grpc/handlers.ts";

const STATUS_NAMES: ReadonlyMap<number, string> = new Map(Object.entries(GrpcStatus).map(([name, code]) => [code, name]));

/** `method` is the full name, such as "etcdserverpb.KV/Put". */
export function startRpcSpan(tracing: Tracing, method: string, traceparent: string): TraceSpan {
  const attributes = { "rpc.system.name": "grpc", "rpc.method": method };
  return tracing.startRemote(method, { kind: "server", attributes }, traceparent);
}

/** Wraps a unary method. A stream may last for days, and would make a useless span. */
export function traceMethod(served: ServedMethod, tracing: Tracing | undefined): ServedMethod {
  if (tracing === undefined || served.kind !== "unary") return served;
  const handler = (request: unknown, call: CallContext): unknown => {
    const traceparent = call.header("traceparent");
    if (traceparent === undefined) return served.handler(request, call);
    return respondInSpan(startRpcSpan(tracing, served.method.path.slice(1), traceparent), () => served.handler(request, call));
  };
  return { ...served, handler };
}

async function respondInSpan(span: TraceSpan, handle: () => unknown): Promise<unknown> {
  try {
    const result = handle();
    const response: unknown = await (result instanceof DeferredResponse ? result.promise() : result);
    span.end(undefined, { "rpc.status_code": "OK" });
    return response;
  } catch (error) {
    span.end({ error }, { "rpc.status_code": STATUS_NAMES.get(RpcError.is(error) ? error.code : GrpcStatus.UNKNOWN) });
    throw error;
  }
}
