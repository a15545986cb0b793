/** The dashboard's calls about rate limiters. */
import { isIP } from "../../../host/node-builtins.ts";
import type { DashboardFeature } from "../../../dashboard/calls/handler.ts";
import { DASHBOARD_PAGE_ROWS } from "../../../dashboard/limits.ts";
import type { RateLimitWindow } from "../api.ts";
import type { WindowLimiter } from "../client/window-limiter.ts";
import type { Client } from "../../../client/client.ts";

/** Number of keys that the dashboard shows of one limiter. */
const DASHBOARD_LIMITER_KEYS = 20;

export type RateLimitReads = {
  rateLimiters: [{}, Awaited<ReturnType<Client["inspect"]["listRateLimiters"]>>];
  heaviestKeys: [Record<"name" | "namespace", string>, { keys: (RateLimitWindow & { address: string | undefined })[] }];
};

export const RATE_LIMIT_DASHBOARD: DashboardFeature<RateLimitReads> = {
  reads: {
    rateLimiters: (_params, { client, signal }) => client.inspect.listRateLimiters({ limit: DASHBOARD_PAGE_ROWS, signal }),
    async heaviestKeys(params, { client, signal }) {
      const owner = params.text("namespace") === "" ? client : client.namespace(params.text("namespace"));
      // The limit itself is not stored, and this call does not depend on it.
      const limiter = owner.rateLimiter(params.text("name"), { max: 0, windowMs: 1 }) as WindowLimiter;
      const windows = await limiter.heaviestKeys(DASHBOARD_LIMITER_KEYS, { signal });
      return {
        keys: windows.map(({ key, used, resetAfterMs }) => ({ address: isAddress(key) ? key : undefined, used, resetAfterMs })),
      };
    },
  },
  writes: {},
  bulkCalls: ["heaviestKeys"],
};

/** Returns whether a key is an IP address or a subnet. Any other may be a session's ID or an API token, so it is not shown. */
function isAddress(key: string): boolean {
  return !key.includes("%") && isIP(key.replace(/\/\d{1,3}$/, "")) !== 0;
}
