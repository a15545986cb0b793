/** Types for `maintenance.getDiagnostics()`. */
import type { CallOptions } from "./kv.ts";

export type { Diagnostics, MemberDiagnostics, MemberReport, SlowRequest } from "../protocol/diagnostics.ts";

export interface DiagnosticsOptions extends CallOptions {
  /** Returns only the samples, events and slow requests that were recorded at or after this time. */
  readonly startAt?: Date | undefined;
}
