/** The dashboard of the standalone server. Its code is loaded by the first request. */
import type { DashboardService } from "../../dashboard/dashboard-service.ts";
import { EngineError } from "../../errors.ts";
import type { Backend } from "../grpc/backend.ts";
import type { DashboardPolicy } from "../serve-options.ts";
import type { AdmittedRequest } from "./guarded-call.ts";
import type { HttpCall } from "./http-call.ts";
import { isSameOrigin } from "./origin-guard.ts";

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

export class DashboardRoutes {
  readonly #backend: Backend;
  readonly #policy: DashboardPolicy;
  #service: Promise<DashboardService> | undefined;

  constructor(backend: Backend, policy: DashboardPolicy) {
    this.#backend = backend;
    this.#policy = policy;
  }

  async serveFile(call: HttpCall): Promise<void> {
    (await this.#loadIfEnabled(call))?.serveFile(call);
  }

  async serveCall({ call, context, caller }: AdmittedRequest): Promise<void> {
    checkDashboardOrigin(call);
    const service = await this.#loadIfEnabled(call);
    if (service === undefined || context.isCancelled) return;
    const viewer = { caller, client: this.#backend.clientFor(caller), isReadOnly: this.#policy.isReadOnly };
    const release = service.admit(viewer);
    await service.serveCall(call, call.body, viewer).finally(release);
  }

  /** Responds with the reason if the dashboard is disabled. Auth can be enabled and disabled at any time. */
  async #loadIfEnabled(call: HttpCall): Promise<DashboardService | undefined> {
    const { availability } = this.#policy;
    const { authCache } = this.#backend.internals;
    if (availability === "withAuth") await authCache.open();
    if (availability === "off" || (availability === "withAuth" && !authCache.authStore.isEnabled)) {
      call.respond(404, { "content-type": "text/plain; charset=utf-8" }, `${DISABLED_REASONS[availability]}\n`);
      return undefined;
    }
    this.#service ??= import("../../dashboard/dashboard-service.ts").then(
      (module) => new module.DashboardService(this.#backend.client),
    );
    return await this.#service;
  }
}
