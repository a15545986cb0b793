/** The dashboard's calls about locks. */
import type { Client } from "../../../client/client.ts";
import { staleViewError, type DashboardFeature } from "../../../dashboard/calls/handler.ts";
import { DASHBOARD_PAGE_ROWS } from "../../../dashboard/limits.ts";

export type LockReads = { locks: [{ prefix: string }, Awaited<ReturnType<Client["inspect"]["listLocks"]>>] };
export type LockWrites = { forceRelease: [{ name: string; token: number }, void] };

export const LOCK_DASHBOARD: DashboardFeature<LockReads, LockWrites> = {
  reads: {
    locks: (params, { client, signal }) =>
      client.inspect.listLocks({ prefix: params.text("prefix"), limit: DASHBOARD_PAGE_ROWS, signal }),
  },
  writes: {
    async forceRelease(params, { client, signal }) {
      if (!(await client.admin.forceRelease(params.text("name"), { token: params.number("token"), signal })))
        throw staleViewError("that holder has already released the lock");
    },
  },
};
