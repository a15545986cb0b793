/** Implements inspect.listRateLimiters(). */
import type { RateLimiterInfo } from "../api.ts";
import type { InspectionPage } from "../../../client/inspection.ts";
import type { Lister, ListRequest } from "../../../client/listings/lister.ts";
import { RATE_LIMITS_PREFIX } from "./base-limiter.ts";

export async function readRateLimiters(
  lister: Lister,
  request: ListRequest,
): Promise<InspectionPage & { limiters: RateLimiterInfo[] }> {
  const { items, cursor } = await lister.listPrefixes<{ keys: number }>("limiters", RATE_LIMITS_PREFIX, request);
  return { limiters: items, cursor, isIncomplete: false };
}
