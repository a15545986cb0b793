/** Serves the lookups and the listing of caches. */
import type { FeatureLookups, NodeFeature } from "../../../node/feature-hooks.ts";
import { listPrefixes } from "../../../node/listings/prefix-listing.ts";
import { isCacheLookup, lookUpCache, type CacheLookup } from "../state/cache-lookups.ts";
import { CACHE_ENTRIES } from "../state/cache-records.ts";
import { EvictionLog } from "./eviction-log.ts";

export const CACHE_NODE: NodeFeature = {
  leasedRecords: { table: "evictable", entries: CACHE_ENTRIES },
  listings: {
    caches(context, query) {
      const { features, data } = context.machine;
      return listPrefixes(context, query, (prefix) => features.caches.usageOf(prefix), data.evictable);
    },
  },
  createLookups(context): FeatureLookups<CacheLookup> {
    const log = new EvictionLog(context);
    return {
      accepts: isCacheLookup,
      read: ({ key }, query) => lookUpCache(context.machine.data, key, query, context.clockMs()),
      onMachine: ({ features }) => (features.caches.onEvicted = (prefix) => log.onEvicted(prefix)),
    };
  },
};
