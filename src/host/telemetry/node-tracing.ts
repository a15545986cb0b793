/**
 * Creates OpenTelemetry spans if the application has registered an SDK. See docs/monitoring.md#tracing.
 *
 * It looks in the API's global registry before it loads the package, so an application that does not trace pays nothing.
 */
import type * as OpenTelemetry from "@opentelemetry/api";
import { EngineError, messageOf } from "../../errors.ts";
import loadOpenTelemetry from "./load-opentelemetry.cts";
import { emitProcessWarning } from "../process/node-process.ts";
import type { SpanOptions, TraceSpan, Tracing } from "./tracing.ts";

type Api = typeof OpenTelemetry;

/** Where every copy of the API keeps what an SDK has registered. Without that, there is no need to load the package. */
const API_GLOBAL = Symbol.for("opentelemetry.js.api.1");
const TRACEPARENT = /^00-([\da-f]{32})-([\da-f]{16})-([\da-f]{2})$/;
const SAMPLED = 1;
const SPAN_KINDS = {
  internal: "INTERNAL",
  client: "CLIENT",
  server: "SERVER",
  producer: "PRODUCER",
  consumer: "CONSUMER",
} as const;

let hasWarned = false;

/** Returns undefined unless a tracer provider is registered on this thread. Clients ask once, so unused tracing costs nothing. */
export function findTracing(): Tracing | undefined {
  if ((Reflect.get(globalThis, API_GLOBAL) as { readonly trace?: unknown } | undefined)?.trace === undefined) return undefined;
  const api = (loadOpenTelemetry as () => Api | undefined)();
  if (api !== undefined) return createTracing(api);
  if (!hasWarned) {
    /**
     * @message an OpenTelemetry SDK is registered, but d-engine creates no spans
     * d-engine cannot load `@opentelemetry/api`. Install that package in your application.
     */
    const warning = new Error(
      "an OpenTelemetry SDK is registered, but d-engine creates no spans: install @opentelemetry/api next to it",
    );
    emitProcessWarning(warning);
  }
  hasWarned = true;
  return undefined;
}

function createTracing({ context, trace, isSpanContextValid, ROOT_CONTEXT, SpanKind, SpanStatusCode }: Api): Tracing {
  const tracer = trace.getTracer("d-engine");
  const start = (name: string, { kind, attributes }: SpanOptions, parent: OpenTelemetry.Context): TraceSpan => {
    const span = tracer.startSpan(name, { kind: SpanKind[SPAN_KINDS[kind]], attributes }, parent);
    return {
      traceparent: formatTraceparent(span.spanContext()),
      run: (work) => context.with(trace.setSpan(parent, span), work),
      end: (failure, finalAttributes = {}) => {
        span.setAttributes(finalAttributes);
        if (failure !== undefined) {
          const { type, message } = describeFailure(failure.error);
          span.setAttribute("error.type", type).setStatus({ code: SpanStatusCode.ERROR, message });
        }
        span.end();
      },
    };
  };
  return {
    activeTraceparent() {
      const spanContext = trace.getActiveSpan()?.spanContext();
      return spanContext !== undefined && isSpanContextValid(spanContext) ? formatTraceparent(spanContext) : undefined;
    },

    startChild(name, options) {
      const parent = trace.getActiveSpan();
      if (parent === undefined) return undefined;
      // Background loops inherit the context of whichever call started them, whose span has long ended.
      const { isRemote, traceFlags } = parent.spanContext();
      const isLive = parent.isRecording() || (isRemote === true && (traceFlags & SAMPLED) !== 0);
      return isLive ? start(name, options, context.active()) : undefined;
    },

    startRemote(name, options, traceparent) {
      const [, traceId, spanId = "", flags = ""] = (typeof traceparent === "string" && TRACEPARENT.exec(traceparent)) || [];
      if (traceId === undefined) return start(name, options, ROOT_CONTEXT);
      const parent = { traceId, spanId, traceFlags: Number.parseInt(flags, 16), isRemote: true };
      return start(name, options, trace.setSpanContext(ROOT_CONTEXT, parent));
    },
  };
}

function formatTraceparent({ traceId, spanId, traceFlags }: OpenTelemetry.SpanContext): string {
  return `00-${traceId}-${spanId}-0${traceFlags & SAMPLED}`;
}

/** A handler may throw anything. */
function describeFailure(error: unknown): { readonly type: string; readonly message: string } {
  try {
    const type = EngineError.is(error) ? error.code : error instanceof Error ? error.name : "_OTHER";
    return { type, message: messageOf(error) };
  } catch {
    return { type: "_OTHER", message: "" };
  }
}
