/** The dashboard's calls about caches. They return no key and no value. */
import { Lister, parseListOptions } from "../../../client/listings/lister.ts";
import { scopeOf } from "../../../client/scope/scope.ts";
import type { DashboardFeature } from "../../../dashboard/calls/handler.ts";
import { DASHBOARD_PAGE_ROWS } from "../../../dashboard/limits.ts";
import { readCaches, type CacheListing } from "../client/named-cache.ts";

export type CacheReads = { caches: [{}, CacheListing] };
export type CacheWrites = { clearCache: [Record<"name" | "namespace", string>, { deleted: number }] };

export const CACHE_DASHBOARD: DashboardFeature<CacheReads, CacheWrites> = {
  reads: {
    caches: (_params, { client, signal }) =>
      readCaches(new Lister(scopeOf(client), ""), parseListOptions("caches", { limit: DASHBOARD_PAGE_ROWS, signal })),
  },
  writes: {
    async clearCache(params, { client, signal }) {
      const owner = params.text("namespace") === "" ? client : client.namespace(params.text("namespace"));
      return { deleted: await owner.cache(params.text("name")).clear({ signal }) };
    },
  },
};
