/** The calls that show and control locks, leases and schedules. */
import { DASHBOARD_PAGE_ROWS } from "../limits.ts";
import { staleViewError, toByteString, type DashboardHandlers } from "./handler.ts";

const limit = DASHBOARD_PAGE_ROWS;

export const COORDINATION_READS: DashboardHandlers<"locks" | "leases" | "schedules"> = {
  locks: (params, { client, signal }) => client.inspect.locks({ prefix: params.text("prefix"), limit, signal }),

  async leases(_params, { client, signal }) {
    const { leases, cursor } = await client.inspect.leases({ limit, signal });
    return { leases: leases.map((lease) => ({ ...lease, keys: lease.keys.map(toByteString) })), cursor };
  },

  schedules: (params, { client, signal }) => client.inspect.schedules({ prefix: params.text("prefix"), limit, signal }),
};

export const COORDINATION_WRITES: DashboardHandlers<"forceRelease" | "runSchedule" | "pauseSchedule"> = {
  async forceRelease(params, { client, signal }) {
    if (!(await client.admin.forceRelease(params.text("name"), { token: params.number("token"), signal })))
      throw staleViewError("that holder has already released the lock");
  },

  runSchedule: (params, { client, signal }) => client.admin.runSchedule(params.text("name"), { signal }),

  pauseSchedule: (params, { client, signal }) =>
    client.admin[params.flag("isPaused") ? "pauseSchedule" : "resumeSchedule"](params.text("name"), { signal }),
};
