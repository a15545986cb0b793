/**
 * Monitoring routes: /metrics, and the etcd-compatible /health, /livez, /readyz and /version. Liveness depends
 * only on this node, and readiness on a quorum.
 */
import { TEXT_HEADERS, JSON_TYPE, type HttpCall } from "./http-call.ts";
import type { Backend } from "../grpc/backend.ts";
import { ETCD_VERSION } from "../grpc/versions.ts";
import { EngineError } from "../../errors.ts";
import { REQUIRES_ADMIN } from "../../core/kv/auth/authorizer.ts";
import { METRICS_CONTENT_TYPE } from "../../engine/metrics/prometheus-format.ts";
import { OPEN_RULE, anyUser, type Rule } from "../auth/rule.ts";
import type { Route } from "./route.ts";
import type { Metrics } from "../metrics.ts";
import type { MetricsAccess } from "../serve-options.ts";

const PROBE_KEY = Uint8Array.from(Buffer.from("health"));

/** Each returns why it fails, or undefined if it passes. */
const CHECKS: Readonly<Record<string, (backend: Backend) => Promise<string | undefined> | string | undefined>> = {
  data_corruption: ({ isCorrupt }) => (isCorrupt ? "data or files are corrupt" : undefined),
  serializable_read: whyNotLive,
  linearizable_read: linearizableRead,
  // Learners serve every call here, unlike in etcd. Only a learner that is replacing a lost voter fails this check, because it
  // is starting until it is promoted.
  non_learner: ({ client: { state } }) => (state.kind === "starting" ? `starting: ${state.phase}` : undefined),
};
const LIVENESS_CHECKS = ["serializable_read"];

const METRICS_RULES: Readonly<Record<MetricsAccess, Rule<HttpCall>>> = {
  open: OPEN_RULE,
  user: anyUser("write"),
  root: { mode: "write", requiredPermissions: () => REQUIRES_ADMIN },
};

export function createMonitoringRoutes(backend: Backend, metrics: Metrics, metricsAccess: MetricsAccess): Route[] {
  const probe = { method: "GET", rule: OPEN_RULE, isMonitoring: true } as const;
  const version = JSON.stringify({ etcdserver: ETCD_VERSION, etcdcluster: ETCD_VERSION, storage: ETCD_VERSION });
  const serveMetrics: Route["handle"] = async ({ call }) =>
    call.respond(200, { "content-type": METRICS_CONTENT_TYPE }, await metrics.render());
  return [
    { ...probe, operation: "Metrics", path: /^\/metrics$/, rule: METRICS_RULES[metricsAccess], handle: serveMetrics },
    { ...probe, operation: "Health", path: /^\/health$/, handle: ({ call }) => serveHealth(backend, call) },
    { ...probe, operation: "Health", path: /^\/(?:livez|readyz)(?:\/[^/]*)?$/, handle: ({ call }) => serveChecks(backend, call) },
    {
      operation: "Version",
      path: /^\/version$/,
      method: "GET",
      rule: OPEN_RULE,
      handle: ({ call }) => call.respond(200, JSON_TYPE, version),
    },
  ];
}

async function serveHealth(backend: Backend, call: HttpCall): Promise<void> {
  const reason = await whyUnhealthy(backend, call.query.get("serializable") === "true", call.query.getAll("exclude"));
  call.respond(reason === "" ? 200 : 503, JSON_TYPE, JSON.stringify({ health: String(reason === ""), reason }));
}

async function whyUnhealthy(backend: Backend, isLocal: boolean, excluded: readonly string[]): Promise<string> {
  const { node, client } = backend;
  if ((client.state.kind === "full" || node.spaceAlarms.length > 0) && !excluded.includes("NOSPACE")) return "ALARM NOSPACE";
  if (backend.isCorrupt && !excluded.includes("CORRUPT")) return "ALARM CORRUPT";
  let failure = whyNotLive(backend);
  if (failure === undefined && !isLocal) {
    if (node.leader === undefined) return "RAFT NO LEADER";
    failure = await linearizableRead(backend);
  }
  return failure === undefined ? "" : `RANGE ERROR:${failure}`;
}

function whyNotLive({ client }: Backend): string | undefined {
  const { live, reasons } = client.health();
  return live ? undefined : reasons.join(", ");
}

/** Performs one read that a quorum must confirm. Returns the reason if it fails. */
async function linearizableRead(backend: Backend): Promise<string | undefined> {
  try {
    if (backend.peek(PROBE_KEY, "linearizable", backend.revision()) === "retry") await backend.get(PROBE_KEY, "linearizable");
    return undefined;
  } catch (error) {
    return EngineError.is(error) ? error.message : "read failed";
  }
}

/** Serves /livez, /readyz and the individual checks below them. */
async function serveChecks(backend: Backend, call: HttpCall): Promise<void> {
  const [, root, name = ""] = call.path.split("/");
  const available = root === "livez" ? LIVENESS_CHECKS : Object.keys(CHECKS);
  if (name !== "" && !available.includes(name)) return call.respond(404, TEXT_HEADERS, "Not Found\n");
  const excluded = call.query.getAll("exclude");
  const selected = (name === "" ? available : [name]).filter((check) => !excluded.includes(check));
  const results = await Promise.all(selected.map(async (check) => [check, await CHECKS[check]!(backend)] as const));
  const isHealthy = results.every(([, failure]) => failure === undefined);
  const lines = results.map(([check, failure]) =>
    failure === undefined ? `[+]${check} ok\n` : `[-]${check} failed: ${failure}\n`,
  );
  const summary = isHealthy ? "ok\n" : `${root} check failed\n`;
  const isVerbose = !isHealthy || call.query.has("verbose");
  call.respond(isHealthy ? 200 : 503, TEXT_HEADERS, isVerbose ? `${lines.join("")}${summary}` : summary);
}
