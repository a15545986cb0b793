/** The response to a plain HTTP request that is rejected before it reaches a route. */
import type { EngineError } from "../../errors.ts";

const CODES_BY_STATUS: Readonly<Record<number, EngineError["code"]>> = {
  403: "PERMISSION_DENIED",
  404: "NOT_FOUND",
  408: "TIMEOUT",
  503: "UNAVAILABLE",
};

/** Returns JSON in the form of the routes' errors. */
export function formatHttpRejection(status: number, reason: string): string {
  return `${JSON.stringify({ error: reason, code: CODES_BY_STATUS[status] ?? "INVALID_ARGUMENT", mayHaveApplied: false })}\n`;
}
