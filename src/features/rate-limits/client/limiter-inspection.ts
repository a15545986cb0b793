/** Implements inspect.rateLimiters(). */
import type { Inspection, RateLimiterInfo } from "../../../client/inspection.ts";
import { RATE_LIMITS_PREFIX } from "./limiter-keys.ts";
import { cursorOf, type ListRequest, type Lister } from "../../../client/listings/lister.ts";

export async function readRateLimiters(
  lister: Lister,
  { prefix, from, limit, read }: ListRequest,
): ReturnType<Inspection["rateLimiters"]> {
  const page = await lister.list(lister.spanOf(prefix), { kind: "limiters", from, limit }, read);
  const limiters = page.items.flatMap(({ prefix: owner, keys }): RateLimiterInfo[] => {
    const path = lister.decodeName(owner) ?? "";
    const at = path.indexOf(RATE_LIMITS_PREFIX);
    const name = path.slice(at + RATE_LIMITS_PREFIX.length, -1);
    // Only a client that does not use rateLimiter() can have created a limiter with any other prefix.
    return at < 0 || name === "" ? [] : [{ name, namespace: path.slice(0, at), keys }];
  });
  return { limiters, cursor: cursorOf("limiters", page.next), isIncomplete: false };
}
