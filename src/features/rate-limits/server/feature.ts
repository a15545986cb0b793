/** Rate limiters for other languages, over gRPC and as JSON. The fields match wire/proto/d_engine_queues.proto. */
import type { RateLimiterOptions } from "../api.ts";
import { RATE_LIMIT_WINDOW_MS_MAX } from "../limits.ts";
import { anyUser } from "../../../server/auth/rule.ts";
import { toServiceHandlers, toJsonRoutes, type OperationHandler } from "../../../server/operations/operation-api.ts";
import { SCHEMAS, operation } from "../../../server/operations/operation.ts";
import type { ServerFeature } from "../../../server/server-feature.ts";

const SERVICE = "d_engine.queues.RateLimiters";
const { object, integer, choice, described, FLAG, TEXT, COUNT } = SCHEMAS;

const OPERATIONS = {
  Consume: operation(
    "Consume from a key's allowance. A denial also has status 200.",
    "POST /v1/rate-limiters/{name}/consume",
    object(
      { key: TEXT, max: COUNT, windowMs: integer(1, RATE_LIMIT_WINDOW_MS_MAX) },
      {
        cost: integer(1),
        algorithm: choice("fixedWindow", "tokenBucket"),
        maxBurst: described(integer(1), "The capacity of a token bucket."),
        maxKeys: integer(1),
        ifFull: choice("deny", "allow"),
      },
    ),
    object({ allowed: FLAG, remaining: COUNT, retryAfterMs: COUNT, resetAfterMs: COUNT }),
  ),
};

type Request = RateLimiterOptions & { readonly name: string; readonly key: string; readonly cost?: number };

const Consume: OperationHandler<Request> = (client, { name, key, cost, ...options }) =>
  client.rateLimiter(name, options).consume(key, { cost });

export const RATE_LIMIT_SERVER: ServerFeature = {
  services: ({ backend }) => [
    { name: SERVICE, rules: { Consume: anyUser("write") }, handlers: toServiceHandlers(backend, OPERATIONS, { Consume }) },
  ],
  routes: (_context, methods) => toJsonRoutes(SERVICE, OPERATIONS, methods),
  operations: OPERATIONS,
};
