/** The error of a user who has reached a limit of core/kv/accounts/user-quota.ts. */
import { EngineError } from "../../errors.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../host/backoff.ts";

export function userQuotaError(what: "leases" | "sessions" | "scans", max: number): EngineError<"OVERLOADED"> {
  const advice = `release some, or ask an administrator to raise ${what}Max (d-engine limit set user NAME --${what} N)`;
  const details = { limit: `user.${what}Max`, max, retryAfterMs: RETRY_AFTER_RESOURCE_MS };
  return new EngineError("OVERLOADED", `the user has reached its limit of ${max} ${what}: ${advice}`, details);
}
