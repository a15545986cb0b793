/** The calls that describe the user, the cluster and its leases. */
import { DASHBOARD_PAGE_ROWS } from "../limits.ts";
import { toByteString, findViewerSpans, type DashboardFeature } from "./handler.ts";
import { AFTER_ALL_KEYS, type Span } from "../../core/key-spans.ts";
import type { ClusterReads } from "../protocol.ts";
import { diagnose } from "../../doctor/diagnose.ts";
import { internalsOf } from "../../engine/engine-internals.ts";
import { dateOf } from "../../host/time/clock.ts";
import { VERSION } from "../../version.ts";

/** Permitted key ranges that are sent to the page. Beyond that it offers every action, and the server denies some. */
const DASHBOARD_SESSION_SPANS_MAX = 200;

export const CLUSTER_CALLS: DashboardFeature<ClusterReads> = {
  reads: {
    /** Returns what the page needs to hide the actions that would be denied. */
    async session(_params, context) {
      const { engine, caller, isReadOnly } = context;
      const internals = internalsOf(engine)!;
      const listSpans = async (access: "read" | "write"): Promise<readonly Span[]> => {
        const spans = await findViewerSpans(context, access);
        return spans.length > DASHBOARD_SESSION_SPANS_MAX ? [["", AFTER_ALL_KEYS]] : spans;
      };
      return {
        readable: await listSpans("read"),
        writable: isReadOnly ? [] : await listSpans("write"),
        member: engine.name,
        version: VERSION,
        nowMs: internals.context.clock.wallNow(),
        user: caller.user,
        canLogOut: (caller.revision ?? caller.issuerToken) !== undefined,
        isAdmin: internals.authCache.isAdmin(caller),
        isReadOnly,
      };
    },

    members: (_params, { client, signal }) => client.listMembers({ signal }),

    async diagnostics(params, { client, signal }) {
      const diagnostics = await client.maintenance.getDiagnostics({ startAt: dateOf(params.number("sinceMs") + 1), signal });
      return { ...diagnostics, findings: diagnose(diagnostics) };
    },

    async leases(_params, { client, signal }) {
      const { leases, cursor } = await client.inspect.listLeases({ limit: DASHBOARD_PAGE_ROWS, signal });
      return { leases: leases.map((lease) => ({ ...lease, keys: lease.keys.map(toByteString) })), cursor };
    },
  },
  writes: {},
};
