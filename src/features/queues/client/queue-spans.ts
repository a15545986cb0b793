/** The spans of a queue, named as in OpenTelemetry's conventions for messaging. */
import type { SpanOptions, TraceSpan } from "../../../host/telemetry/tracing.ts";
import type { QueueJob } from "../api.ts";
import type { QueueContext } from "./queue-context.ts";

export function startSendSpan(queue: QueueContext): TraceSpan | undefined {
  const { tracing } = queue.scope.host;
  return tracing?.startChild(`send ${queue.name}`, { kind: "producer", attributes: attributesOf(queue, "send") });
}

/** The span of an attempt is a child of the one that added the job. */
export function startProcessSpan(
  queue: QueueContext,
  { id, name, attempt }: QueueJob,
  traceparent: unknown,
): TraceSpan | undefined {
  const { tracing } = queue.scope.host;
  if (tracing === undefined) return undefined;
  const attributes = {
    ...attributesOf(queue, "process"),
    "messaging.message.id": id,
    "d_engine.job.attempt": attempt,
    ...(name !== undefined && { "d_engine.job.name": name }),
  };
  return tracing.startRemote(`process ${queue.name}`, { kind: "consumer", attributes }, traceparent);
}

function attributesOf({ name }: QueueContext, operation: "send" | "process"): SpanOptions["attributes"] {
  return {
    "messaging.system": "d-engine",
    "messaging.destination.name": name,
    "messaging.operation.name": operation,
    "messaging.operation.type": operation,
  };
}
