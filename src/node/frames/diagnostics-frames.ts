/** Frames with which a member collects its peers' reports. */
import { jsonFrame, type JsonFrame } from "./json-frame.ts";
import type { EncodedMemberDiagnostics, EncodedMemberReport } from "../../protocol/diagnostics-messages.ts";
import { parsedFields } from "../../core/ascii-json.ts";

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

const isNumber = (value: unknown): value is number => typeof value === "number";
const isRole = (value: unknown): value is DiagnosticsResponseFrame["role"] => typeof value === "string";

/** Checks only the outline of the report, which the node passes on without interpreting it. */
function isReport(value: unknown): value is OwnReport {
  const report = parsedFields(value);
  return (
    isNumber(report["reportedAtMs"]) &&
    isNumber(report["appliedIndex"]) &&
    REPORT_LISTS.every((list) => Array.isArray(report[list]))
  );
}

export const diagnosticsRequestFrame: JsonFrame<DiagnosticsRequestFrame> = jsonFrame(
  FRAME_DIAGNOSTICS_REQUEST,
  { bootId: isNumber, request: isNumber, sinceMs: isNumber },
  DIAGNOSTICS_REPORT_BYTES_MAX,
);

export const diagnosticsResponseFrame: JsonFrame<DiagnosticsResponseFrame> = jsonFrame(
  FRAME_DIAGNOSTICS_RESPONSE,
  { bootId: isNumber, request: isNumber, role: isRole, report: isReport },
  DIAGNOSTICS_REPORT_BYTES_MAX,
);
