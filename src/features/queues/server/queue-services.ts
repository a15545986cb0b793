/** The gRPC services of queues and rate limiters. Every call goes through its caller's own client, as with connect(). */
import { prefixEnd } from "../../../core/bytes.ts";
import type { RequiredPermission } from "../../../core/kv/auth/authorizer.ts";
import type { Caller } from "../../../core/kv/auth/caller.ts";
import { EngineError, invalidArgument, overLimitError } from "../../../errors.ts";
import { Cancellation } from "../../../host/cancellation.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../../host/limits.ts";
import type { Client } from "../../../client/client.ts";
import type { AddOptions } from "../api.ts";
import type { RateLimiterOptions } from "../../rate-limits/api.ts";
import { JobQueue } from "../client/job-queue.ts";
import { EncodedValue, NO_BYTES, toJobInfo } from "../client/job-records.ts";
import { toJobId } from "../client/job-store.ts";
import { Producer } from "../client/producer.ts";
import { QUEUES_PREFIX, type QueueContext } from "../client/queue-options.ts";
import { closedError } from "../../../client/scope/recipe-errors.ts";
import { RpcError, type CallContext } from "../../../rpc/index.ts";
import type { Rule } from "../../../server/auth/rule.ts";
import { toWireError } from "../../../server/grpc/etcd-errors.ts";
import type { ServiceHandlers } from "../../../server/grpc/handlers.ts";
import type { ServiceContext } from "../../../server/grpc/service-context.ts";
import { readRequest, toMessage, type Fields } from "./api-schema.ts";
import { OPERATIONS, type OperationName } from "./api-table.ts";
import { ClaimPolls, heartbeat, parseHandle, settle, toFailure, toJsonField, type ClaimOptions } from "./claims.ts";

/** The memory charged for a poll: its call, its client and its names. */
const CLAIM_POLL_BYTES = 16_384;

type Recipes = Pick<Client, "queue" | "rateLimiter">;
/** The fields of all requests. A handler reads only those that its schema requires or allows. */
type Request = Readonly<Record<"queue" | "id" | "claim" | "data" | "progress" | "name" | "key", string>> &
  Partial<Readonly<Record<"result" | "message" | "stack", string>>> &
  ClaimOptions &
  RateLimiterOptions & { readonly delayMs: number; readonly retry: boolean; readonly cost?: number };
type Handler = (client: Recipes, request: Request, call: CallContext) => Promise<object>;

/** etcd's texts for these errors would hide which field, limit or job is meant. */
const EXPLAINED_CODES: ReadonlySet<string> = new Set(["INVALID_ARGUMENT", "OVERLOADED", "REJECTED", "NOT_FOUND"]);

/** Returns the rule of a method that needs these permissions on its queue, as queuePermissions() and lookups do. */
export function queueRule(...kinds: readonly ("read" | "write")[]): Rule<Fields> {
  return {
    mode: "write",
    requiredPermissions: (request): readonly RequiredPermission[] => {
      try {
        const { namespace = "", queue } = readRequest(OPERATIONS.Claim.parameters, request, "proto") as Record<string, string>;
        const start = Buffer.from(`${namespace}${QUEUES_PREFIX}${queue}/`);
        return kinds.map((kind) => ({ kind, where: kinds.includes("write") ? { start, end: prefixEnd(start) } : start }));
      } catch (error) {
        throw toRpcError(error);
      }
    },
  };
}

/** The JSON API reports the cause. */
function toRpcError(error: unknown): unknown {
  if (!EngineError.is(error)) return error;
  const { code, message } = toWireError(error) as RpcError;
  return new RpcError(code, EXPLAINED_CODES.has(error.code) ? error.message : message, { cause: error });
}

function openQueue(client: Recipes, name: string): QueueContext {
  try {
    return JobQueue.contextOf(client.queue(name) as JobQueue);
  } catch (error) {
    throw EngineError.is(error, "INVALID_ARGUMENT") ? invalidArgument("queue", error.details.reason) : error;
  }
}

function createHandlers(context: ServiceContext): Readonly<Record<OperationName, Handler>> {
  const polls = new ClaimPolls();
  return {
    Add: (client, { queue, data, ...options }) =>
      new Producer(openQueue(client, queue)).add(new EncodedValue(Buffer.from(data)), options as AddOptions),
    GetJob: async (client, { queue: name, id }) => {
      const queue = openQueue(client, name);
      const found = await queue.calls.getJob(toJobId(id));
      if (found === undefined) throw new EngineError("NOT_FOUND", `job ${id} not found`, { resource: "job", id });
      const [data, progress, result] = [found.payload, found.record.progress, found.record.result].map(toJsonField);
      return { ...toJobInfo({ ...found, payload: NO_BYTES }), data, progress, result };
    },
    Cancel: async (client, { queue: name, id }) => {
      const queue = openQueue(client, name);
      return { canceled: await queue.calls.run({ kind: "cancel", id: toJobId(id) }) };
    },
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
      settle(openQueue(client, queue), parseHandle(claim), { outcome: "complete", value: Buffer.from(result) }),
    Fail: (client, { queue, claim, retry, name, message = "the worker gave no reason", stack }) => {
      const run = parseHandle(claim);
      return settle(openQueue(client, queue), run, toFailure(run, { name, message, stack }, retry));
    },
    Snooze: (client, { queue, claim, delayMs }) =>
      settle(openQueue(client, queue), parseHandle(claim), { outcome: "release", delayMs }),
    Consume: (client, { name, key, cost, ...options }) => client.rateLimiter(name, options).consume(key, { cost }),
  };
}

type Services = ServiceHandlers<"d_engine.queues.Queues"> & ServiceHandlers<"d_engine.queues.RateLimiters">;

export function queueServices(context: ServiceContext): Services {
  const methods = Object.entries(createHandlers(context)).map(([name, handler]) => {
    const operation = OPERATIONS[name as OperationName];
    const method = async (message: Fields, call: CallContext, caller: Caller): Promise<unknown> => {
      try {
        const { namespace, ...request } = readRequest(operation.request, message, "proto");
        const root = context.backend.clientFor(caller);
        const client = namespace === undefined ? root : root.namespace(namespace as string);
        return toMessage(operation.response, await handler(client, request as unknown as Request, call));
      } catch (error) {
        throw toRpcError(error);
      }
    };
    return [name, method];
  });
  return Object.fromEntries(methods) as Services;
}
