/** The dashboard's call about stores of web sessions. It returns nothing about a single session. */
import { parseListOptions, Lister } from "../../../client/listings/lister.ts";
import { scopeOf } from "../../../client/scope/scope.ts";
import type { DashboardFeature } from "../../../dashboard/calls/handler.ts";
import { DASHBOARD_PAGE_ROWS } from "../../../dashboard/limits.ts";
import { readWebSessionStores, type WebSessionStores } from "../client/web-session-store.ts";

export type WebSessionReads = { sessionStores: [{}, WebSessionStores] };

export const WEB_SESSION_DASHBOARD: DashboardFeature<WebSessionReads> = {
  reads: {
    sessionStores(_params, { client, signal }) {
      const request = parseListOptions("webSessions", { limit: DASHBOARD_PAGE_ROWS, signal });
      return readWebSessionStores(new Lister(scopeOf(client), ""), request);
    },
  },
  writes: {},
};
