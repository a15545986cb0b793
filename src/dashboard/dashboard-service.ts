/** Serves the dashboard to requests whose origin has been checked and whose user is known. See decision 104. */
import { FairQueue } from "../client/auth/fair-queue.ts";
import { diagnose } from "../doctor/diagnose.ts";
import { auditDenial } from "../engine/audit/audited-calls.ts";
import type { Engine } from "../engine/engine.ts";
import { internalsOf } from "../engine/engine-internals.ts";
import { EngineError, invalidArgument } from "../errors.ts";
import { RETRY_AFTER_QUEUE_MS } from "../host/limits.ts";
import { COORDINATION_READS, COORDINATION_WRITES } from "./calls/coordination.ts";
import { CallParams, type DashboardHandlers, type HandlerContext } from "./calls/handler.ts";
import { HISTORY_READS, HISTORY_WRITES } from "../features/undo/dashboard/history-requests.ts";
import { KEY_READS, KEY_WRITES } from "./calls/keys.ts";
import { QUEUE_READS, QUEUE_WRITES } from "../features/queues/dashboard/queue-requests.ts";
import { DASHBOARD_CALL_TIMEOUT_MS } from "./limits.ts";
import { CALL_CONTENT_TYPE, type DashboardCalls, type DashboardReads, type DashboardWrites } from "./protocol.ts";
import { SECURITY_HEADERS, serveStaticFile, type DashboardExchange } from "./static-files.ts";
import { describeSession, type Viewer } from "./viewer.ts";
import { dateOf } from "../host/clock.ts";

/** Calls in flight on one thread. Each holds its request and response, which can have a few megabytes. */
const DASHBOARD_CALLS_MAX = 64;
/** Of those, the calls that read many values at once, which can take tens of megabytes each. The others wait for their turn. */
export const DASHBOARD_BULK_CALLS_MAX = 3;
/** Calls in flight for one user, so that nobody can lock the others out. A browser opens six connections. */
export const DASHBOARD_USER_CALLS_MAX = 24;
const READS: DashboardHandlers<keyof DashboardReads> = {
  session: (_params, { engine, viewer }) => describeSession(engine, viewer),
  members: (_params, { client, signal }) => client.members({ signal }),
  async diagnostics(params, { client, signal }) {
    const diagnostics = await client.maintenance.diagnostics({ startAt: dateOf(params.number("sinceMs") + 1), signal });
    return { ...diagnostics, findings: diagnose(diagnostics) };
  },
  ...KEY_READS,
  ...HISTORY_READS,
  ...COORDINATION_READS,
  ...QUEUE_READS,
};
const WRITES: DashboardHandlers<keyof DashboardWrites> = {
  ...KEY_WRITES,
  ...HISTORY_WRITES,
  ...COORDINATION_WRITES,
  ...QUEUE_WRITES,
};

type Handler = (params: CallParams<string>, context: HandlerContext) => Promise<unknown>;
const HANDLERS: ReadonlyMap<string, Handler> = new Map(Object.entries({ ...READS, ...WRITES }));

const BULK_CALLS: ReadonlySet<string> = new Set<keyof DashboardCalls>([
  "history",
  "changes",
  "jobs",
  "failures",
  "previewJobs",
  "changeJobs",
  "summarize",
  "export",
  "previewImport",
  "import",
  "previewRevert",
  "revert",
]);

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
    const name = exchange.query.get("call") ?? "";
    const handler = HANDLERS.get(name);
    if (handler === undefined) throw invalidArgument("call", "unknown to this version of d-engine; reload the page");
    if (viewer.isReadOnly && name in WRITES) {
      const denial = new EngineError("PERMISSION_DENIED", "the dashboard is read-only", { access: "write" });
      const { audit } = internalsOf(this.#engine)!.authCache;
      auditDenial(audit, { caller: viewer.caller, operation: "Dashboard", required: [] }, denial);
      throw denial;
    }
    const params = new CallParams(body);
    const controller = new AbortController();
    const { signal } = controller;
    exchange.onDisconnect(() => controller.abort());
    const deadline = internalsOf(this.#engine)!.context.clock.setTimer(DASHBOARD_CALL_TIMEOUT_MS, () => controller.abort());
    try {
      const run = async (): Promise<unknown> => handler(params, { engine: this.#engine, viewer, client: viewer.client, signal });
      const result = await (BULK_CALLS.has(name) ? this.#bulkQueue.run({ source: viewer.caller.user, signal }, run) : run());
      // An aborted stream ends early without an error, so the result of a read may be incomplete.
      if (name in READS) signal.throwIfAborted();
      exchange.respond(200, RESULT_HEADERS, JSON.stringify(result ?? {}));
    } catch (error) {
      if (!signal.aborted) throw error;
      const details = { timeoutMs: DASHBOARD_CALL_TIMEOUT_MS, waitedFor: "queue" } as const;
      throw new EngineError("TIMEOUT", "the request took too long; choose a narrower prefix", details, {
        mayHaveApplied: name in WRITES,
      });
    } finally {
      deadline.cancel();
    }
  }
}
