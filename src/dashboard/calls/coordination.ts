/** The calls that show and control locks, leases, schedules and queues. */
import type { Client } from "../../client/client.ts";
import type { JobState, Queue } from "../../client/queue.ts";
import { DASHBOARD_EXCERPT_BYTES, DASHBOARD_PAGE_JOBS, DASHBOARD_PAGE_ROWS } from "../limits.ts";
import { staleViewError, toByteString, type CallParams, type DashboardHandlers } from "./handler.ts";

const limit = DASHBOARD_PAGE_ROWS;

export const COORDINATION_READS: DashboardHandlers<"locks" | "leases" | "schedules" | "queues" | "jobs"> = {
  locks: (params, { client, signal }) => client.inspect.locks({ prefix: params.text("prefix"), limit, signal }),

  async leases(_params, { client, signal }) {
    const { leases, cursor } = await client.inspect.leases({ limit, signal });
    return { leases: leases.map((lease) => ({ ...lease, keys: lease.keys.map(toByteString) })), cursor };
  },

  schedules: (params, { client, signal }) => client.inspect.schedules({ prefix: params.text("prefix"), limit, signal }),

  queues: (_params, { client, signal }) => client.inspect.queues({ limit, signal }),

  async jobs(params, { client, signal }) {
    const options = { cursor: params.optional("text", "cursor"), limit: DASHBOARD_PAGE_JOBS, signal };
    const { jobs, cursor } = await queueOf(params, client).list({ ...options, state: params.text("state") as JobState });
    return { jobs: jobs.map((job) => ({ ...job, data: toExcerpt(job.data), result: toExcerpt(job.result) })), cursor };
  },
};

export const COORDINATION_WRITES: DashboardHandlers<
  "forceRelease" | "runSchedule" | "pauseSchedule" | "pauseQueue" | "retryJob"
> = {
  async forceRelease(params, { client, signal }) {
    if (!(await client.admin.forceRelease(params.text("name"), { token: params.number("token"), signal })))
      throw staleViewError("that holder has already released the lock");
  },

  runSchedule: (params, { client, signal }) => client.admin.runSchedule(params.text("name"), { signal }),

  pauseSchedule: (params, { client, signal }) =>
    client.admin[params.flag("isPaused") ? "pauseSchedule" : "resumeSchedule"](params.text("name"), { signal }),

  pauseQueue: (params, { client, signal }) => queueOf(params, client)[params.flag("isPaused") ? "pause" : "resume"]({ signal }),

  async retryJob(params, { client, signal }) {
    if (!(await queueOf(params, client).retry(params.text("id"), { signal })))
      throw staleViewError("the job has already been retried or removed");
  },
};

function queueOf(params: CallParams<"name" | "namespace">, client: Client): Queue {
  const namespace = params.text("namespace");
  return (namespace === "" ? client : client.namespace(namespace)).queue(params.text("name"));
}

function toExcerpt(value: unknown): string {
  const text = JSON.stringify(value) ?? "";
  return text.length > DASHBOARD_EXCERPT_BYTES ? `${text.slice(0, DASHBOARD_EXCERPT_BYTES)}...` : text;
}
