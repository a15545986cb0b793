/** The dashboard of the standalone server. Its code is loaded by the first request. */
import type { DashboardService } from "../../dashboard/dashboard-service.ts";
import { EngineError } from "../../errors.ts";
import type { Backend } from "../grpc/backend.ts";
import type { DashboardPolicy } from "../serve-options.ts";
import type { HttpCall } from "./http-call.ts";
import { isSameOrigin } from "./origin-guard.ts";
import { OPEN_RULE, anyUser } from "../auth/rule.ts";
import { Total, type CallCounters } from "../call-counters.ts";
import type { Route } from "./route.ts";

const DISABLED_REASONS = {
  off: "The dashboard is disabled.",
  withAuth:
    "The dashboard is disabled, because other machines can reach this server and auth is not enabled.\n" +
    'Enable auth, or serve it to everyone with --dashboard on (in serve(), http: { dashboard: "on" }).',
};

/** Returns whether a browser is following a link to the page, which holds no data and may be linked from any site. */
export function isDashboardNavigation(call: HttpCall): boolean {
  return call.path === "/" && call.method === "GET" && call.header("sec-fetch-mode") === "navigate";
}

/** Throws PERMISSION_DENIED for a call from another origin, even one in `allowedOrigins`. */
export function checkDashboardOrigin(call: Pick<HttpCall, "host" | "isSecure" | "header">): void {
  if (isSameOrigin(call)) return;
  const message =
    "cross-origin request rejected; a reverse proxy must forward the Host header with its port (nginx: Host $http_host)";
  throw new EngineError("PERMISSION_DENIED", message, { access: "read" });
}

export function createDashboardRoutes(backend: Backend, policy: DashboardPolicy, counters: CallCounters): Route[] {
  const { availability, isReadOnly } = policy;
  let loading: Promise<DashboardService> | undefined;
  /** Responds with the reason if the dashboard is disabled. Auth can be enabled and disabled at any time. */
  const loadIfEnabled = async (call: HttpCall): Promise<DashboardService | undefined> => {
    if (availability === "withAuth") await backend.authCache.open();
    if (availability === "off" || (availability === "withAuth" && !backend.authCache.authStore.isEnabled)) {
      call.respond(404, { "content-type": "text/plain; charset=utf-8" }, `${DISABLED_REASONS[availability]}\n`);
      return undefined;
    }
    loading ??= import("../../dashboard/dashboard-service.ts").then((module) => new module.DashboardService(backend.client));
    return await loading;
  };
  const serveFile: Route["handle"] = async ({ call }) => (await loadIfEnabled(call))?.serveFile(call);
  const serveCall: Route["handle"] = async ({ call, context, caller }) => {
    counters.add(Total.dashboardCalls, 1);
    checkDashboardOrigin(call);
    const service = await loadIfEnabled(call);
    if (service === undefined || context.isCancelled) return;
    const viewer = { caller, client: backend.clientFor(caller), isReadOnly };
    const release = service.admit(viewer);
    await service.serveCall(call, call.body, viewer).finally(release);
  };
  return [
    { operation: "Dashboard", path: /^\/$/, method: "GET", rule: OPEN_RULE, handle: serveFile },
    { operation: "Dashboard", path: /^\/$/, method: "POST", rule: anyUser("write"), handle: serveCall },
  ];
}
