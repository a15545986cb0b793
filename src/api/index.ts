/**
 * The client API: etcd's services and d-engine's own, on top of any backend. It opens no sockets;
 * the gRPC server is in rpc and the HTTP server in server.
 */
export { createApi } from "./api.ts";
export { Guard } from "./auth/guard.ts";
export type { Rule } from "./auth/rule.ts";
export type { Caller } from "../core/kv/accounts/caller.ts";
export { REQUIRES_ADMIN, REQUIRES_NOTHING, REQUIRES_USER, type RequiredPermission } from "../core/kv/accounts/judge.ts";
export { createBackend, type Backend } from "./backend.ts";
export { ConcurrencyLimiter } from "./few-at-a-time.ts";
export type { ServedMethod } from "./handlers.ts";
export { prefixRange, unpackRange } from "./range-pages.ts";
