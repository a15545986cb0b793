/**
 * Monitoring routes: the etcd-compatible /health, /livez, /readyz and /version. Liveness depends
 * only on this node, and readiness on a quorum.
 */
import { TEXT_HEADERS, JSON_TYPE, type HttpCall } from "./http-call.ts";
import type { Backend } from "../grpc/backend.ts";
import { ETCD_VERSION } from "../grpc/versions.ts";
import { EngineError } from "../../errors.ts";

const PROBE_KEY = Uint8Array.from(Buffer.from("health"));

/** Returns why a check fails, or undefined if it passes. */
type Check = (backend: Backend) => Promise<string | undefined> | string | undefined;

const CHECKS: Readonly<Record<string, Check>> = {
  data_corruption: (backend) => (backend.node.corrupt ? "data or files are corrupt" : undefined),
  serializable_read: (backend) => (backend.node.live ? undefined : backend.node.reasons.join(", ")),
  linearizable_read: (backend) => linearizableRead(backend),
  // Learners serve every call here, unlike in etcd. Only a learner that is replacing a lost voter fails this check, because it
  // reports "starting" until it is promoted.
  non_learner: (backend) => backend.node.reasons.find((reason) => reason.startsWith("starting")),
};

const LIVENESS_CHECKS = ["serializable_read"];
const READINESS_CHECKS = ["data_corruption", "serializable_read", "linearizable_read", "non_learner"];

/** Serves /version. */
export function serveVersion(call: HttpCall): void {
  call.respond(200, JSON_TYPE, JSON.stringify({ etcdserver: ETCD_VERSION, etcdcluster: ETCD_VERSION, storage: ETCD_VERSION }));
}

/** Serves /health. */
export async function serveHealth(backend: Backend, call: HttpCall): Promise<void> {
  const { query } = call;
  const excluded = query.getAll("exclude");
  const reason = await getUnhealthyReason(backend, query.get("serializable") === "true", excluded);
  call.respond(reason === "" ? 200 : 503, JSON_TYPE, JSON.stringify({ health: reason === "" ? "true" : "false", reason }));
}

async function getUnhealthyReason(backend: Backend, isLocal: boolean, excluded: readonly string[]): Promise<string> {
  const node = backend.node;
  if (node.spaceAlarms.length > 0 && !excluded.includes("NOSPACE")) return "ALARM NOSPACE";
  if (node.corrupt && !excluded.includes("CORRUPT")) return "ALARM CORRUPT";
  if (!node.live) return `RANGE ERROR:${node.reasons.join(", ")}`;
  if (isLocal) return "";
  if (node.leader === undefined) return "RAFT NO LEADER";
  const failure = await linearizableRead(backend);
  return failure === undefined ? "" : `RANGE ERROR:${failure}`;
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
export async function serveChecks(backend: Backend, call: HttpCall): Promise<void> {
  const [, root, name] = call.path.split("/");
  const available = root === "livez" ? LIVENESS_CHECKS : READINESS_CHECKS;
  if (name !== undefined && name !== "" && !available.includes(name)) return call.respond(404, TEXT_HEADERS, "Not Found\n");
  const excluded = call.query.getAll("exclude");
  const selected = (name === undefined || name === "" ? available : [name]).filter((check) => !excluded.includes(check));
  const results = await Promise.all(selected.map(async (check) => [check, await CHECKS[check]!(backend)] as const));
  const isHealthy = results.every(([, failure]) => failure === undefined);
  const lines = results
    .map(([check, failure]) => (failure === undefined ? `[+]${check} ok\n` : `[-]${check} failed: ${failure}\n`))
    .join("");
  const summary = isHealthy ? "ok\n" : `${root} check failed\n`;
  const isVerbose = !isHealthy || call.query.has("verbose");
  call.respond(isHealthy ? 200 : 503, TEXT_HEADERS, isVerbose ? `${lines}${summary}` : summary);
}
