/** Serves the lookups and the listing of rate limiters. */
import { packLimiterResult } from "../commands/limiter-result.ts";
import { isLimiterLookup, listCounters, previewedCommand, type LimiterLookup } from "../state/limiter-lookups.ts";
import { encodeJson } from "../../../host/text.ts";
import type { NodeFeature, FeatureLookups } from "../../../node/feature-hooks.ts";
import { listPrefixes } from "../../../node/listings/prefix-listing.ts";

export const LIMITER_NODE: NodeFeature = {
  listings: {
    limiters: (context, query) =>
      listPrefixes(context, query, (prefix) => {
        const { unversioned, features } = context.machine;
        const keys = unversioned.countOf(features.limiters.counters.listOf(prefix));
        return keys === 0 ? undefined : { keys };
      }),
  },
  usageOf({ features }, prefix) {
    const usage = features.limiters.usageOf(prefix);
    return usage && { noun: "rate limiter", rejects: "keys", ...usage };
  },
  createLookups: (context): FeatureLookups<LimiterLookup> => ({
    accepts: isLimiterLookup,
    read({ key, caller }, query) {
      const { limiters } = context.machine.features;
      const nowMs = limiters.data.windowMsAt(context.clockMs());
      if (query.kind === "counters") return encodeJson(listCounters(limiters, key, query.after, nowMs));
      const result = limiters.preview(key, previewedCommand(query.command)!, nowMs, caller);
      return packLimiterResult(result).written().slice();
    },
  }),
};
