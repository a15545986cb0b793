/** Serves the lookups and the listing of session stores. */
import { isWebSessionLookup, type WebSessionLookup } from "../state/web-session-machine.ts";
import type { NodeFeature, FeatureLookups } from "../../../node/feature-hooks.ts";
import { listPrefixes } from "../../../node/listings/prefix-listing.ts";

export const WEB_SESSION_NODE: NodeFeature = {
  listings: {
    webSessions: (context, query) =>
      listPrefixes(context, query, (prefix) => {
        const usage = context.machine.features.webSessions.usageOf(prefix);
        return usage.sessions === 0 ? undefined : usage;
      }),
  },
  createLookups: (context): FeatureLookups<WebSessionLookup> => ({
    accepts: isWebSessionLookup,
    read: ({ key }, query) => context.machine.features.webSessions.lookUp(key, query, context.clockMs()),
  }),
};
