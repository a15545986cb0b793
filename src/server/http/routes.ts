/**
 * Routes plain HTTP requests. A route does not compile without an authorization rule, which is enforced by the same guard as
 * for gRPC methods. JSON gateway paths map to those methods instead.
 */
import { Guard } from "../auth/guard.ts";
import type { Backend } from "../grpc/backend.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import type { Authenticator } from "../auth/authenticator.ts";
import type { CallContext } from "../../rpc/index.ts";
import { GuardedCall } from "./guarded-call.ts";
import { respondJson, JSON_API_PATH, toRejection, type HttpCall } from "./http-call.ts";
import { KV_PATH } from "./kv-routes.ts";
import type { Route } from "./route.ts";

/** The routes of one server thread, each behind its guard. */
export class Routes {
  readonly table: readonly (Route & { readonly guard: Guard })[];
  /** Requests whose handlers ran to completion. */
  readonly #completed = new WeakSet<HttpCall>();

  constructor(backend: Backend, authenticator: Authenticator, routes: readonly Route[]) {
    this.table = routes.map((route) => {
      const { operation, rule } = route;
      const handler = async (call: HttpCall, context: CallContext, caller: Caller): Promise<void> => {
        await route.handle({ call, context, caller });
        this.#completed.add(call);
      };
      return { ...route, guard: new Guard(backend, authenticator, { operation, kind: "unary", rule, handler }) };
    });
  }

  /** Returns whether a route at the path checks credentials. */
  isProtected(path: string): boolean {
    return this.table.some((route) => route.rule.mode !== "open" && route.path.test(path));
  }

  /** Handles a request. Rejects with the error to respond with. */
  async handle(call: HttpCall, { isMonitoring = false }: { readonly isMonitoring?: boolean } = {}): Promise<void> {
    const candidates = this.table.filter((route) => route.path.test(call.path) && (!isMonitoring || route.isMonitoring === true));
    if (candidates.length === 0) {
      const reason = JSON_API_PATH.test(call.path) ? "unknown path; GET /v1/openapi.json lists all requests" : "Not Found";
      return call.respond(404, ...toRejection(call.path, 404, reason));
    }
    const requestMethod = call.method === "HEAD" ? "GET" : call.method;
    const route = candidates.find(({ method, when }) => method === requestMethod && when?.(call) !== false);
    if (route === undefined) return rejectMethod(call, candidates);
    try {
      await route.guard.serve(call, new GuardedCall(call));
    } catch (error) {
      // A stream has already reported to its client why it ended.
      if (!this.#completed.has(call)) throw error;
    }
  }
}

function rejectMethod(call: HttpCall, routes: readonly Route[]): void {
  const allow = routes.map(({ method }) => method).join(", ");
  const reason = JSON_API_PATH.test(call.path) ? `method must be ${allow}` : "Method Not Allowed";
  const [headers, body] = toRejection(call.path, 405, reason);
  if (routes[0]!.path !== KV_PATH) return call.respond(405, { ...headers, allow }, body);
  respondJson(call, 405, { error: "method must be GET, PUT or DELETE" }, { allow: "GET, HEAD, PUT, DELETE" });
}
