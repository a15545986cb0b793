/** Types for `maintenance.diagnostics()`. */
import type { CallOptions } from "./kv.ts";

export type {
  Diagnostics,
  MemberDiagnostics,
  MemberEvent,
  MemberReport,
  MemberSample,
  SlowRequest,
  ThreadDelay,
} from "../protocol/diagnostics-messages.ts";

export interface DiagnosticsOptions extends CallOptions {
  /** Returns only the samples, events and slow requests whose `atMs` is greater. Milliseconds since the Unix epoch. */
  readonly sinceMs?: number | undefined;
}
