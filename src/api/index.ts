/**
 * The client API: etcd's services and d-engine's own, on top of any backend. It opens no sockets;
 * the gRPC server is in rpc and the HTTP server in server.
 */
export { createApi } from "./api.ts";
export { Guard } from "./auth/guard.ts";
export type { Rule } from "./auth/rule.ts";
export type { Caller } from "../core/kv/accounts/caller.ts";
export { NEEDS_ADMIN, NEEDS_NOTHING, NEEDS_USER, type Need } from "../core/kv/accounts/judge.ts";
export { engineBackend, type Backend } from "./backend.ts";
export { FewAtATime } from "./few-at-a-time.ts";
export type { ServedMethod } from "./handlers.ts";
export { prefixRange, unpack } from "./range-pages.ts";
