/** Queues for other languages, over gRPC and as JSON. */
import { prefixEnd } from "../../../core/bytes.ts";
import type { RequiredPermission } from "../../../core/kv/auth/authorizer.ts";
import { EngineError, invalidArgument, overLimitError } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../../host/limits.ts";
import type { AddOptions } from "../api.ts";
import { JobQueue } from "../client/job-queue.ts";
import { EncodedValue, NO_BYTES, toJobInfo } from "../client/job-codec.ts";
import { Producer } from "../client/producer.ts";
import { QUEUES_PREFIX, type QueueContext } from "../client/queue-context.ts";
import { closedError } from "../../../client/scope/feature-errors.ts";
import type { Rule } from "../../../server/auth/rule.ts";
import type { ServiceContext } from "../../../server/grpc/service-context.ts";
import { readRequest, type Fields } from "../../../server/operations/schema.ts";
import { QUEUE_OPERATIONS, type QueueOperationName } from "./queue-operations.ts";
import {
  ClaimPolls,
  heartbeat,
  parseHandle,
  acknowledge,
  toFailure,
  toJsonField,
  completeRun,
  type ClaimOptions,
} from "./claims.ts";
import {
  toOperationError,
  toServiceHandlers,
  toJsonRoutes,
  type NamespacedClient,
  type OperationHandler,
} from "../../../server/operations/operation-api.ts";
import type { ServiceRules, ServerFeature } from "../../../server/server-feature.ts";
import { toJobId } from "../client/queue-pages.ts";

/** The memory charged for a poll: its call, its client and its names. */
const CLAIM_POLL_BYTES = 16_384;
const SERVICE = "d_engine.queues.Queues";

/** The fields of all requests. A handler reads only those that its schema requires or allows. */
type Request = Readonly<Record<"queue" | "id" | "schedule" | "claim" | "data" | "progress", string>> &
  Partial<Readonly<Record<"result" | "name" | "message" | "stack", string>>> &
  ClaimOptions & { readonly delayMs: number; readonly retry: boolean };

/** Returns the rule of a method that needs these permissions on its queue, as queuePermissions() and lookups do. */
function queueRule(...kinds: readonly ("read" | "write")[]): Rule<Fields> {
  return {
    mode: "write",
    requiredPermissions: (request): readonly RequiredPermission[] => {
      try {
        const parameters = readRequest(QUEUE_OPERATIONS.Claim.parameters, request, "proto");
        const { namespace = "", queue } = parameters as Record<string, string>;
        const start = Buffer.from(`${namespace}${QUEUES_PREFIX}${queue}/`);
        return kinds.map((kind) => ({ kind, where: kinds.includes("write") ? { start, end: prefixEnd(start) } : start }));
      } catch (error) {
        throw toOperationError(error);
      }
    },
  };
}

const WORKER = queueRule("read", "write");
const RULES: ServiceRules<typeof SERVICE> = {
  Add: queueRule("write"),
  GetJob: queueRule("read"),
  Cancel: queueRule("write"),
  Retry: queueRule("write"),
  RunSchedule: queueRule("write"),
  PauseSchedule: queueRule("write"),
  ResumeSchedule: queueRule("write"),
  // A worker that dies during its poll only half-closes the connection, and must not be given a job.
  Claim: { ...WORKER, mode: "continuous", mayBlock: true },
  Heartbeat: WORKER,
  SetProgress: WORKER,
  Complete: WORKER,
  Fail: WORKER,
  Snooze: WORKER,
};

export const QUEUE_SERVER: ServerFeature = {
  services: (context) => [
    { name: SERVICE, rules: RULES, handlers: toServiceHandlers(context.backend, QUEUE_OPERATIONS, createHandlers(context)) },
  ],
  routes: (_context, methods) => toJsonRoutes(SERVICE, QUEUE_OPERATIONS, methods),
  operations: QUEUE_OPERATIONS,
};

function openQueue(client: NamespacedClient, name: string): QueueContext {
  return JobQueue.contextOf(toQueue(client, name));
}

function toQueue(client: NamespacedClient, name: string): JobQueue {
  try {
    return client.queue(name) as JobQueue;
  } catch (error) {
    throw EngineError.is(error, "INVALID_ARGUMENT") ? invalidArgument("queue", error.details.reason) : error;
  }
}

function createHandlers(context: ServiceContext): Readonly<Record<QueueOperationName, OperationHandler<Request>>> {
  const polls = new ClaimPolls();
  return {
    Add: (client, { queue, data, ...options }) =>
      new Producer(openQueue(client, queue)).add(new EncodedValue(Buffer.from(data)), options as AddOptions),
    GetJob: async (client, { queue: name, id }) => {
      const queue = openQueue(client, name);
      const found = await queue.calls.getJob(toJobId(id));
      if (found === undefined) throw new EngineError("NOT_FOUND", `job ${id} not found`, { resource: "job", id });
      const { record } = found;
      const [data, progress, result] = [record.payload, record.progress, record.result].map(toJsonField);
      return { ...toJobInfo({ ...found, record: { ...record, payload: NO_BYTES } }), data, progress, result };
    },
    Cancel: async (client, { queue, id }) => ({ canceled: await toQueue(client, queue).cancel(id) }),
    Retry: async (client, { queue: name, id, data }: Pick<Request, "queue" | "id"> & Partial<Request>) => ({
      retried: await toQueue(client, name).retry(id, { data: data && new EncodedValue(Buffer.from(data)) }),
    }),
    RunSchedule: (client, { queue, schedule }) => client.queue(queue).runSchedule(schedule),
    PauseSchedule: async (client, { queue, schedule }) => (await client.queue(queue).pauseSchedule(schedule)) ?? {},
    ResumeSchedule: async (client, { queue, schedule }) => (await client.queue(queue).resumeSchedule(schedule)) ?? {},
    Claim: async (client, { queue: name, waitMs, ttlMs, worker }, call) => {
      const queue = openQueue(client, name);
      const { waiterBudget } = context;
      if (!waiterBudget.reserveFairly(CLAIM_POLL_BYTES))
        throw overLimitError("too many long polls on this member", "waits", waiterBudget.maxBytes, RETRY_AFTER_RESOURCE_MS);
      const stop = new Cancellation();
      const unregister = context.onStop(() => stop.cancel(() => closedError("server")));
      call.onCancel((reason) => stop.cancel(() => new EngineError("ABORTED", reason.message, { reason })));
      try {
        return { job: await polls.claim(queue, { waitMs, ttlMs, worker: worker ?? call.peer.address }, stop) };
      } catch (error) {
        // The guard reports why it has aborted a call, unless the handler throws.
        if (call.isCancelled) return {};
        throw stop.reason ?? error;
      } finally {
        unregister();
        waiterBudget.release(CLAIM_POLL_BYTES);
      }
    },
    Heartbeat: async (client, { queue, claim }) => ({
      isCanceling: await heartbeat(openQueue(client, queue), parseHandle(claim)),
    }),
    SetProgress: async (client, { queue, claim, progress }) => ({
      isCanceling: await heartbeat(openQueue(client, queue), parseHandle(claim), Buffer.from(progress)),
    }),
    Complete: (client, { queue, claim, result = "" }) =>
      completeRun(openQueue(client, queue), parseHandle(claim), Buffer.from(result)),
    Fail: async (client, { queue: queueName, claim, retry, name, message = "the worker gave no reason", stack }) => {
      const queue = openQueue(client, queueName);
      const run = parseHandle(claim);
      return await acknowledge(queue, run, await toFailure(queue, run, { name, message, stack }, retry));
    },
    Snooze: (client, { queue, claim, delayMs }) =>
      acknowledge(openQueue(client, queue), parseHandle(claim), { outcome: "release", delayMs }),
  };
}
