/** The error returned when a user reaches a quota (core/kv/auth/user-quota.ts). */
import { EngineError } from "../errors.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../host/limits.ts";

export function userQuotaError(resource: "leases" | "sessions" | "scans", max: number): EngineError<"OVERLOADED"> {
  const option = { leases: "maxLeases", sessions: "maxSessions", scans: "maxScans" }[resource];
  const advice = `release some, or ask an administrator to raise ${option} (d-engine limit set user NAME --max-${resource} N)`;
  const details = { limit: `user.${option}`, max, retryAfterMs: RETRY_AFTER_RESOURCE_MS };
  return new EngineError("OVERLOADED", `the user has reached its limit of ${max} ${resource}: ${advice}`, details);
}
