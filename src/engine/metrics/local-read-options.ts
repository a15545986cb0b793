/** How a scrape reads the store: from the local state if that is allowed, so that it works without a quorum. */
import type { ListRequest } from "../../client/listings/lister.ts";
import type { RecipeHost } from "../../client/scope/scope.ts";
import { METRICS_INSPECT_TIMEOUT_MS } from "../limits.ts";

export function localReadOptions({ cheapestConsistency: consistency }: RecipeHost): ListRequest["read"] {
  return { consistency, maxStalenessMs: consistency && Number.POSITIVE_INFINITY, timeoutMs: METRICS_INSPECT_TIMEOUT_MS };
}
