/** Serves the dashboard to requests whose origin has been checked and whose user is known. */
import { FairQueue } from "../client/auth/fair-queue.ts";
import { auditDenial } from "../engine/audit/audited-calls.ts";
import type { Engine } from "../engine/engine.ts";
import { internalsOf } from "../engine/engine-internals.ts";
import { LOCK_STATE_SEGMENT, RESERVED_SEGMENT } from "../core/feature-keys.ts";
import { EngineError, invalidArgument } from "../errors.ts";
import { RETRY_AFTER_QUEUE_MS } from "../host/limits.ts";
import { CLUSTER_CALLS } from "./calls/cluster.ts";
import { CallParams, type HandlerContext, type Viewer, type AnyDashboardFeature } from "./calls/handler.ts";
import { HISTORY_CALLS } from "./calls/history.ts";
import { KEY_CALLS } from "./calls/keys.ts";
import { DASHBOARD_CALL_TIMEOUT_MS } from "./limits.ts";
import { CALL_CONTENT_TYPE, type ClusterReads, type KeyReads, type HistoryReads, type KeyWrites } from "./protocol.ts";
import { SECURITY_HEADERS, serveStaticFile, type DashboardExchange } from "./static-files.ts";
import { assert } from "../core/assert.ts";
import { DASHBOARD_FEATURES, type FeatureReads, type FeatureWrites } from "../features/dashboard.ts";

/** Calls in flight on one thread. Each holds its request and response, which can have a few megabytes. */
const DASHBOARD_CALLS_MAX = 64;
/** Of those, the calls that read many values at once, which can take tens of megabytes each. The others wait for their turn. */
export const DASHBOARD_BULK_CALLS_MAX = 3;
/** Calls in flight for one user, so that nobody can lock the others out. A browser opens six connections. */
export const DASHBOARD_USER_CALLS_MAX = 24;

export interface DashboardReads extends ClusterReads, KeyReads, HistoryReads, FeatureReads {}
export interface DashboardWrites extends KeyWrites, FeatureWrites {}
export interface DashboardCalls extends DashboardReads, DashboardWrites {}

type Handler = (params: CallParams<string>, context: HandlerContext) => Promise<unknown>;

const CALLS = new Map<string, { readonly handle: Handler; readonly isWrite: boolean; readonly isBulk: boolean }>();
for (const { reads, writes, bulkCalls = [] } of [
  CLUSTER_CALLS,
  KEY_CALLS,
  HISTORY_CALLS,
  ...DASHBOARD_FEATURES,
] as AnyDashboardFeature[]) {
  for (const [name, handle] of [...Object.entries(reads), ...Object.entries(writes)]) {
    assert(!CALLS.has(name), "the dashboard's calls have distinct names");
    CALLS.set(name, { handle, isWrite: name in writes, isBulk: bulkCalls.includes(name) });
  }
}

const RESULT_HEADERS = { ...SECURITY_HEADERS, "content-type": "application/json", "cache-control": "no-store" };

export class DashboardService {
  readonly serveFile: (exchange: DashboardExchange) => void = serveStaticFile;
  readonly #engine: Engine;
  readonly #inFlight = new Set<{ readonly user: string }>();
  readonly #bulkQueue = new FairQueue({
    limit: "dashboardCalls",
    maxRunning: DASHBOARD_BULK_CALLS_MAX,
    maxWaiting: DASHBOARD_CALLS_MAX,
  });

  constructor(engine: Engine) {
    this.#engine = engine;
  }

  /** Counts a call as in flight until the returned function is called. Throws OVERLOADED. */
  admit({ caller: { user } }: Viewer): () => void {
    const isFull = this.#inFlight.size >= DASHBOARD_CALLS_MAX;
    if (isFull || [...this.#inFlight].filter((call) => call.user === user).length >= DASHBOARD_USER_CALLS_MAX) {
      const max = isFull ? DASHBOARD_CALLS_MAX : DASHBOARD_USER_CALLS_MAX;
      const details = { limit: "dashboardCalls", max, retryAfterMs: RETRY_AFTER_QUEUE_MS };
      throw new EngineError("OVERLOADED", `too many dashboard requests are in flight (limit ${max}); try again shortly`, details);
    }
    const call = { user };
    this.#inFlight.add(call);
    return () => void this.#inFlight.delete(call);
  }

  /** Responds with the result of an admitted call, or rejects with the error to respond with. */
  async serveCall(exchange: DashboardExchange, body: Uint8Array, viewer: Viewer): Promise<void> {
    if (exchange.header("content-type") !== CALL_CONTENT_TYPE)
      throw invalidArgument("Content-Type", `must be ${CALL_CONTENT_TYPE}`);
    const call = CALLS.get(exchange.query.get("call") ?? "");
    if (call === undefined) throw invalidArgument("call", "unknown to this version of d-engine; reload the page");
    const engine = this.#engine;
    const { authCache, context } = internalsOf(engine)!;
    if (viewer.isReadOnly && call.isWrite) {
      const denial = new EngineError("PERMISSION_DENIED", "the dashboard is read-only", { access: "write" });
      auditDenial(authCache.audit, { caller: viewer.caller, operation: "Dashboard", required: [] }, denial);
      throw denial;
    }
    const params = new CallParams(body);
    const controller = new AbortController();
    const { signal } = controller;
    exchange.onDisconnect(() => controller.abort());
    const deadline = context.clock.setTimer(DASHBOARD_CALL_TIMEOUT_MS, () => controller.abort());
    try {
      const run = async (): Promise<unknown> => call.handle(params, { ...viewer, engine, signal });
      const result = await (call.isBulk ? this.#bulkQueue.run({ source: viewer.caller.user, signal }, run) : run());
      // An aborted stream ends early without an error, so the result of a read may be incomplete.
      if (!call.isWrite) signal.throwIfAborted();
      exchange.respond(200, RESULT_HEADERS, JSON.stringify(result ?? {}));
    } catch (error) {
      if (!signal.aborted) throw withoutInternalKey(error, params);
      const details = { timeoutMs: DASHBOARD_CALL_TIMEOUT_MS, waitedFor: "queue" } as const;
      const outcome = { mayHaveApplied: call.isWrite };
      throw new EngineError("TIMEOUT", "the request took too long; choose a narrower prefix", details, outcome);
    } finally {
      deadline.cancel();
    }
  }
}

/** A denial names the keys in which a queue, cache or other feature is stored. The user knows it only by its name. */
function withoutInternalKey(error: unknown, params: CallParams<"name" | "namespace">): unknown {
  if (!EngineError.is(error, "PERMISSION_DENIED")) return error;
  const isInternal = [RESERVED_SEGMENT, LOCK_STATE_SEGMENT].some((segment) => error.message.includes(segment));
  const name = isInternal ? params.optional("text", "name") : undefined;
  if (name === undefined) return error;
  const namespace = params.optional("text", "namespace");
  const target = `"${name}"${namespace ? ` in the namespace "${namespace}"` : ""}`;
  const message = `permission denied: user has no ${error.details.access} access to ${target}`;
  return new EngineError("PERMISSION_DENIED", message, error.details, { cause: error });
}
