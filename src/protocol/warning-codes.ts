/** The codes of the status warnings that the doctor acts on. */
import type { MemberReport, WarningCode } from "./diagnostics.ts";

export interface StatusWarning {
  readonly code: WarningCode;
  readonly message: string;
}

/** How each warning starts. 1.0.0-rc.5 neither sends nor reads codes, so these stand in for them in a mixed cluster. */
export const WARNING_PREFIXES = {
  backupFailing: "backup is failing",
  bucketFailing: "the discovery bucket is failing",
  failover: "the database has failed over while no replica ran",
  misplacedTable: "discovery's table is not in its own schema",
  noRedundancy: "no failure is tolerated",
  recovery: "replaced the vanished cluster",
  slowStore: "the discovery store is slow",
  unsafeRegions: "two clusters can form",
  unsafeSetting: "a routine stop can lose the cluster",
} as const;

const PREFIXED_CODES = Object.keys(WARNING_PREFIXES) as (keyof typeof WARNING_PREFIXES)[];

/** `rest` continues the sentence that the code's prefix starts. */
export function createWarning(code: keyof typeof WARNING_PREFIXES, rest: string): StatusWarning {
  return { code, message: WARNING_PREFIXES[code] + rest };
}

export function warningsOf({ warnings, warningCodes }: MemberReport): readonly StatusWarning[] {
  return warnings.map((message, at) => ({
    code: warningCodes?.[at] ?? PREFIXED_CODES.find((code) => message.startsWith(WARNING_PREFIXES[code])) ?? "other",
    message,
  }));
}
