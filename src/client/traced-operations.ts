/**
 * Gives each call of a client a span, if it is made within a sampled trace. Keys and values are not recorded.
 *
 * Outside a trace, background loops would create one trace for each request.
 */
import { inSpan, type Tracing } from "../host/telemetry/tracing.ts";

const TRACED = ["get", "getMany", "range", "count", "put", "delete", "compareAndSwap", "increment", "txn", "lease"] as const;

type TracedName = (typeof TRACED)[number];

/** Calls `call`, and has the requests that it makes carry `traceparent` to the server. */
export type Propagate = <T>(traceparent: string, call: () => T) => T;

/** Returns `operations` itself without `tracing`. */
export function traceOperations<Operations extends Readonly<Record<TracedName, (...args: never) => Promise<unknown>>>>(
  operations: Operations,
  tracing: Tracing | undefined,
  propagate?: Propagate,
): Operations {
  if (tracing === undefined) return operations;
  const methods = TRACED.map((name) => [name, traceCall<never>(name, operations[name] as never, tracing, propagate)] as const);
  return { ...operations, ...Object.fromEntries(methods) };
}

/** Returns `method` itself without `tracing`. */
export function traceCall<Arguments extends readonly unknown[], Result = unknown>(
  name: TracedName,
  method: (...args: Arguments) => Promise<Result>,
  tracing: Tracing | undefined,
  propagate?: Propagate,
): typeof method {
  if (tracing === undefined) return method;
  const options = { kind: "client", attributes: { "db.system.name": "d-engine", "db.operation.name": name } } as const;
  return (...args) => {
    const span = tracing.startChild(`d-engine ${name}`, options);
    if (span === undefined) return method(...args);
    return inSpan(span, () => (propagate === undefined ? method(...args) : propagate(span.traceparent, () => method(...args))));
  };
}
