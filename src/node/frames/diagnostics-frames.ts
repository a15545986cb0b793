/** Frames with which a member collects its peers' reports. Each is the type followed by JSON. Decoders never throw. */
import { encodeJsonFrame } from "./json-frame.ts";
import { decodeJson } from "../../host/text.ts";
import type { EncodedMemberDiagnostics, EncodedMemberReport } from "../../protocol/diagnostics-messages.ts";

/** A larger report is ignored. */
const DIAGNOSTICS_REPORT_BYTES_MAX = 2 << 20;
export const FRAME_DIAGNOSTICS_REQUEST = 51;
export const FRAME_DIAGNOSTICS_RESPONSE = 52;

/** `bootId` and `request` identify the call on the member that asks. */
export interface DiagnosticsRequestFrame {
  readonly bootId: number;
  readonly request: number;
  readonly sinceMs: number;
}

/** A report without the fields that are relative to the member that asked. */
export type OwnReport = Omit<EncodedMemberReport, "clockOffsetMs" | "clockUncertaintyMs" | "roundTripMs" | "lagEntries">;

export interface DiagnosticsResponseFrame {
  readonly bootId: number;
  readonly request: number;
  readonly role: EncodedMemberDiagnostics["role"];
  readonly report: OwnReport;
}

const REPORT_LISTS = [
  "alarms",
  "warnings",
  "peerProblems",
  "unresolvedNames",
  "certificates",
  "threads",
  "samples",
  "events",
  "slowRequests",
] as const;

export function encodeDiagnosticsRequest(request: DiagnosticsRequestFrame): readonly Uint8Array[] {
  return encodeJsonFrame(FRAME_DIAGNOSTICS_REQUEST, request);
}

export function encodeDiagnosticsResponse(response: DiagnosticsResponseFrame): readonly Uint8Array[] {
  return encodeJsonFrame(FRAME_DIAGNOSTICS_RESPONSE, response);
}

export function decodeDiagnosticsRequest(frame: Uint8Array): DiagnosticsRequestFrame | undefined {
  const { bootId, request, sinceMs } = decodeBody<DiagnosticsRequestFrame>(frame);
  if (typeof bootId !== "number" || typeof request !== "number" || typeof sinceMs !== "number") return undefined;
  return { bootId, request, sinceMs };
}

/** Checks only the outline of the report, which the node passes on without interpreting it. */
export function decodeDiagnosticsResponse(frame: Uint8Array): DiagnosticsResponseFrame | undefined {
  const { bootId, request, role, report } = decodeBody<DiagnosticsResponseFrame>(frame);
  if (typeof bootId !== "number" || typeof request !== "number" || typeof role !== "string") return undefined;
  if (typeof report?.reportedAtMs !== "number" || typeof report.appliedIndex !== "number") return undefined;
  return REPORT_LISTS.every((list) => Array.isArray(report[list])) ? { bootId, request, role, report } : undefined;
}

function decodeBody<T>(frame: Uint8Array): Partial<T> {
  return (frame.byteLength > DIAGNOSTICS_REPORT_BYTES_MAX ? undefined : decodeJson(frame.subarray(1))) ?? {};
}
