/**
 * The client API: etcd's services and d-engine's own, on top of any backend. It opens no sockets;
 * the gRPC server is in rpc and the HTTP server in server.
 */
export { createApi } from "./grpc-api.ts";
export { Guard } from "./auth/guard.ts";
export type { Rule } from "./auth/rule.ts";
export type { Caller } from "../core/kv/auth/caller.ts";
export { REQUIRES_ADMIN, REQUIRES_NOTHING, REQUIRES_USER, type RequiredPermission } from "../core/kv/auth/authorizer.ts";
export { createBackend, type Backend } from "./grpc/backend.ts";
export { ConcurrencyLimiter } from "./grpc/concurrency-limiter.ts";
export type { ServedMethod } from "./grpc/handlers.ts";
export { prefixRange, unpackRange } from "./grpc/range-pages.ts";
