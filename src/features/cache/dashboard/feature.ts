/** The dashboard's calls about caches. They return no value. */
import { Lister, parseListOptions } from "../../../client/listings/lister.ts";
import { scopeOf } from "../../../client/scope/scope.ts";
import type { DashboardFeature, HandlerContext } from "../../../dashboard/calls/handler.ts";
import { DASHBOARD_PAGE_ROWS } from "../../../dashboard/limits.ts";
import { readCaches, type CacheListing } from "../client/named-cache.ts";
import type { Cache } from "../api.ts";
import type { CallParams } from "../../../dashboard/calls/handler.ts";
import type { WithCursor } from "../../../dashboard/protocol.ts";

type CacheName = Record<"name" | "namespace", string>;

export interface CacheReads {
  caches: [{}, CacheListing];
  /** An entry that never expires has no `remainingMs`. */
  cacheEntries: [
    CacheName & WithCursor & { prefix: string },
    { entries: { key: string; remainingMs: number | undefined }[] } & WithCursor,
  ];
}

export interface CacheWrites {
  clearCache: [CacheName, { deleted: number }];
  deleteCacheEntry: [CacheName & { key: string }, void];
}

export const CACHE_DASHBOARD: DashboardFeature<CacheReads, CacheWrites> = {
  reads: {
    caches: (_params, { client, signal }) =>
      readCaches(new Lister(scopeOf(client), ""), parseListOptions("caches", { limit: DASHBOARD_PAGE_ROWS, signal })),

    async cacheEntries(params, context) {
      const page = { cursor: params.optional("text", "cursor"), limit: DASHBOARD_PAGE_ROWS, signal: context.signal };
      const { entries, cursor } = await cacheOf(params, context).list({ ...page, prefix: params.text("prefix") });
      return {
        entries: entries.map(({ key, remainingMs }) => ({
          key,
          remainingMs: Number.isFinite(remainingMs) ? remainingMs : undefined,
        })),
        cursor,
      };
    },
  },
  writes: {
    clearCache: async (params, context) => ({ deleted: await cacheOf(params, context).clear({ signal: context.signal }) }),

    async deleteCacheEntry(params, context) {
      await cacheOf(params, context).delete(params.text("key"), { signal: context.signal });
    },
  },
};

function cacheOf(params: CallParams<keyof CacheName>, { client }: HandlerContext): Cache {
  const namespace = params.text("namespace");
  return (namespace === "" ? client : client.namespace(namespace)).cache(params.text("name"));
}
