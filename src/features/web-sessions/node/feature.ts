/** Serves the lookups and the listing of session stores. */
import { type WebSessionMachine, isWebSessionLookup, type WebSessionLookup } from "../state/web-session-machine.ts";
import type { LookupContext, NodeFeature, FeatureLookups } from "../../../node/feature-hooks.ts";
import { listPrefixes } from "../../../node/listings/prefix-listing.ts";
import { WEB_SESSIONS } from "../state/web-session-records.ts";

export const WEB_SESSION_NODE: NodeFeature = {
  leasedRecords: { table: "records", entries: WEB_SESSIONS },
  listings: {
    webSessions: (context, query) =>
      listPrefixes(context, query, (prefix) => {
        const usage = machineOf(context).usageOf(prefix);
        return usage.sessions === 0 ? undefined : usage;
      }),
  },
  usageOf(machine, prefix) {
    const { sessions, bytes, maxBytes } = machineOf({ machine }).usageOf(prefix);
    return sessions === 0 ? undefined : { noun: "session store", rejects: "sessions", bytes, maxBytes };
  },
  createLookups: (context): FeatureLookups<WebSessionLookup> => ({
    accepts: isWebSessionLookup,
    read: ({ key }, query) => machineOf(context).lookUp(key, query, context.clockMs()),
  }),
};

function machineOf({ machine }: Pick<LookupContext, "machine">): WebSessionMachine {
  return machine.features.webSessions;
}
