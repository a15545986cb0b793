/**
 * The routing table for plain HTTP. A route does not compile without an authorization rule, which
 * is enforced by the same guard as for gRPC methods. JSON gateway paths map to those methods, whose
 * rules are in server/method-permissions.ts.
 */
import { ConcurrencyLimiter } from "../grpc/concurrency-limiter.ts";
import { Guard } from "../auth/guard.ts";
import { REQUIRES_ADMIN, REQUIRES_NOTHING, REQUIRES_USER } from "../../core/kv/auth/authorizer.ts";
import type { Backend } from "../grpc/backend.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import type { Rule } from "../auth/rule.ts";
import type { ServedMethod } from "../grpc/handlers.ts";
import type { Authenticator } from "../auth/authenticator.ts";
import type { CallContext } from "../../rpc/index.ts";
import type { Metrics } from "../metrics.ts";
import type { DashboardPolicy, MetricsAccess } from "../serve-options.ts";
import { logIn, logOut } from "./browser-login.ts";
import { CHANNEL_OPERATIONS, createChannelRoutes } from "../../features/channels/server/channel-routes.ts";
import { DashboardRoutes } from "./dashboard-routes.ts";
import { GuardedCall } from "./guarded-call.ts";
import { TEXT_HEADERS, JSON_TYPE, type HttpCall } from "./http-call.ts";
import { deleteKeys, getKey, isList, isWatch, listKeys, requiredKeyPermissions, putKey, watchKeys } from "./kv-routes.ts";
import { serveChecks, serveHealth, serveVersion } from "./probes.ts";
import type { Route } from "./route.ts";
import { createQueueRoutes } from "../../features/queues/server/queue-routes.ts";
import { Total } from "../call-counters.ts";

/**
 * Maximum number of /kv list pages being read and written concurrently. It is small because a page
 * can be six times larger as JSON.
 */
const HTTP_LIST_CONCURRENT_PAGES_MAX = 4;

/** Dependencies of the routes. */
export interface RouteDependencies {
  readonly backend: Backend;
  readonly authenticator: Authenticator;
  readonly methods: readonly ServedMethod[];
  readonly metrics: Metrics;
  readonly metricsAccess: MetricsAccess;
  readonly dashboard: DashboardPolicy;
}

const KV_PATH = /^\/kv(?:\/|$)/;
const OPEN: Rule<HttpCall> = { mode: "open", requiredPermissions: () => REQUIRES_NOTHING };
const METRICS_RULES: Readonly<Record<MetricsAccess, Rule<HttpCall>>> = {
  open: OPEN,
  user: { mode: "write", requiredPermissions: () => REQUIRES_USER },
  root: { mode: "write", requiredPermissions: () => REQUIRES_ADMIN },
};

/** Builds the routing table. */
function createRouteTable(dependencies: RouteDependencies): readonly Route[] {
  const { backend, authenticator, methods, metrics, metricsAccess, dashboard } = dependencies;
  // Limits the pages in memory, because a page can be six times larger as JSON.
  const pageLimiter = new ConcurrencyLimiter(HTTP_LIST_CONCURRENT_PAGES_MAX);
  const authenticate = methods.find(({ method }) => method.path === "/etcdserverpb.Auth/Authenticate")!;
  const continuousRead: Rule<HttpCall> = { mode: "continuous", requiredPermissions: requiredKeyPermissions("read") };
  // Both rules use mode "write", in which the guard does not check the response, because the caller's own client authorizes these
  // calls again where they take effect.
  const read: Rule<HttpCall> = { mode: "write", requiredPermissions: requiredKeyPermissions("read") };
  const write: Rule<HttpCall> = { mode: "write", requiredPermissions: requiredKeyPermissions("write") };
  const probe = { method: "GET", rule: OPEN, isMonitoring: true } as const;
  const dashboardRoutes = new DashboardRoutes(backend, dashboard);
  return [
    { operation: "Dashboard", path: /^\/$/, method: "GET", rule: OPEN, handle: ({ call }) => dashboardRoutes.serveFile(call) },
    {
      operation: "Dashboard",
      path: /^\/$/,
      method: "POST",
      rule: { mode: "write", requiredPermissions: () => REQUIRES_USER },
      handle: (request) => {
        metrics.counters.add(Total.dashboardCalls, 1);
        return dashboardRoutes.serveCall(request);
      },
    },
    {
      operation: "Watch",
      path: KV_PATH,
      method: "GET",
      when: isWatch,
      rule: continuousRead,
      handle: (request) => watchKeys(backend, request),
    },
    {
      operation: "Range",
      path: KV_PATH,
      method: "GET",
      when: isList,
      rule: continuousRead,
      handle: (request) => listKeys(backend, request, pageLimiter),
    },
    { operation: "Range", path: KV_PATH, method: "GET", rule: read, handle: (request) => getKey(backend, request) },
    { operation: "Put", path: KV_PATH, method: "PUT", rule: write, handle: (request) => putKey(backend, request) },
    { operation: "DeleteRange", path: KV_PATH, method: "DELETE", rule: write, handle: (request) => deleteKeys(backend, request) },
    ...createQueueRoutes(methods, CHANNEL_OPERATIONS),
    ...createChannelRoutes(backend),
    {
      operation: "Authenticate",
      path: /^\/login$/,
      method: "POST",
      rule: OPEN,
      handle: (request) => logIn(request.call, request.context, authenticate),
    },
    {
      operation: "LogOut",
      path: /^\/logout$/,
      method: "POST",
      rule: OPEN,
      handle: (request) => logOut(request.call, request.context, authenticator),
    },
    {
      operation: "Metrics",
      path: /^\/metrics$/,
      method: "GET",
      rule: METRICS_RULES[metricsAccess],
      isMonitoring: true,
      handle: async ({ call }) => call.respond(200, { "content-type": metrics.contentType }, await metrics.render()),
    },
    { ...probe, operation: "Health", path: /^\/health$/, handle: ({ call }) => serveHealth(backend, call) },
    {
      ...probe,
      operation: "Health",
      path: /^\/(?:livez|readyz)(?:\/[^/]*)?$/,
      handle: ({ call }) => serveChecks(backend, call),
    },
    { operation: "Version", path: /^\/version$/, method: "GET", rule: OPEN, handle: ({ call }) => serveVersion(call) },
  ];
}

/** The routes of one server thread, each behind its guard. */
export class Routes {
  readonly table: readonly (Route & { readonly guard: Guard })[];
  /** Requests whose handlers ran to completion. */
  readonly #completed = new WeakSet<HttpCall>();

  constructor(dependencies: RouteDependencies) {
    this.table = createRouteTable(dependencies).map((route) => {
      const handler = async (call: HttpCall, context: CallContext, caller: Caller): Promise<void> => {
        await route.handle({ call, context, caller });
        this.#completed.add(call);
      };
      return {
        ...route,
        guard: new Guard(dependencies, { operation: route.operation, kind: "unary", rule: route.rule, handler }),
      };
    });
  }

  /** Returns whether a route at the path checks credentials. */
  isProtected(path: string): boolean {
    return this.table.some((route) => route.rule.mode !== "open" && route.path.test(path));
  }

  /** Handles a request. Rejects with the error to respond with. */
  async handle(call: HttpCall, { isMonitoring = false }: { readonly isMonitoring?: boolean } = {}): Promise<void> {
    const candidates = this.table.filter((route) => route.path.test(call.path) && (!isMonitoring || route.isMonitoring === true));
    if (candidates.length === 0) return call.respond(404, TEXT_HEADERS, "Not Found\n");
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
  if (routes[0]!.path !== KV_PATH) return call.respond(405, { ...TEXT_HEADERS, allow }, "Method Not Allowed\n");
  const body = JSON.stringify({ error: "method must be GET, PUT or DELETE" });
  call.respond(405, { ...JSON_TYPE, allow: "GET, HEAD, PUT, DELETE" }, `${body}\n`);
}
