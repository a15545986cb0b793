/** The tracer that clients, features and the server use. node-tracing.ts implements it with OpenTelemetry. */

type Attributes = Readonly<Record<string, string | number | boolean | undefined>>;

export interface SpanOptions {
  readonly kind: "internal" | "client" | "server" | "producer" | "consumer";
  readonly attributes: Attributes;
}

export interface TraceSpan {
  /** Identifies the span to another process, as in the W3C header. */
  readonly traceparent: string;
  /** Calls `work` with this span as the active one. */
  run<T>(work: () => T): T;
  end(failure?: { readonly error: unknown }, attributes?: Attributes): void;
}

export interface Tracing {
  /** Identifies the active span, if there is one. */
  activeTraceparent(): string | undefined;
  /** Starts a child of the active span. Returns undefined outside a sampled trace. */
  startChild(name: string, options: SpanOptions): TraceSpan | undefined;
  /** Starts a child of a span in another process, or a new trace unless `traceparent` is valid. */
  startRemote(name: string, options: SpanOptions, traceparent: unknown): TraceSpan;
}

/** Calls `work` in the span, if there is one, and ends the span when its result has settled. */
export function inSpan<T>(span: TraceSpan | undefined, work: () => Promise<T>): Promise<T> {
  if (span === undefined) return work();
  try {
    return span.run(work).then(
      (value) => {
        span.end();
        return value;
      },
      (error: unknown) => {
        span.end({ error });
        throw error;
      },
    );
  } catch (error) {
    span.end({ error });
    throw error;
  }
}
