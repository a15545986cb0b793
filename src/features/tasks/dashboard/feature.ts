/** The dashboard's calls about schedules. */
import type { Client } from "../../../client/client.ts";
import type { DashboardFeature } from "../../../dashboard/calls/handler.ts";
import { DASHBOARD_PAGE_ROWS } from "../../../dashboard/limits.ts";

export type TaskReads = { schedules: [{ prefix: string }, Awaited<ReturnType<Client["inspect"]["listSchedules"]>>] };
export type TaskWrites = { runSchedule: [{ name: string }, void]; pauseSchedule: [{ name: string; isPaused: boolean }, void] };

export const TASK_DASHBOARD: DashboardFeature<TaskReads, TaskWrites> = {
  reads: {
    schedules: (params, { client, signal }) =>
      client.inspect.listSchedules({ prefix: params.text("prefix"), limit: DASHBOARD_PAGE_ROWS, signal }),
  },
  writes: {
    runSchedule: (params, { client, signal }) => client.admin.runSchedule(params.text("name"), { signal }),
    pauseSchedule: (params, { client, signal }) =>
      client.admin[params.flag("isPaused") ? "pauseSchedule" : "resumeSchedule"](params.text("name"), { signal }),
  },
};
