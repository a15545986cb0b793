/**
 * The routing table for plain HTTP. A route does not compile without an authorization rule, which
 * is enforced by the same guard as for gRPC methods. JSON gateway paths map to those methods, whose
 * rules are in api/auth/rules.ts.
 */
import { FewAtATime, Guard, NEEDS_ADMIN, NEEDS_NOTHING, NEEDS_USER } from "../../api/index.ts";
import type { Backend, Caller, Rule, ServedMethod } from "../../api/index.ts";
import type { Logins } from "../../api/logins/logins.ts";
import type { CallContext } from "../../rpc/index.ts";
import type { Metrics } from "../metrics.ts";
import type { MetricsAccess } from "../serve-options.ts";
import { logIn, logOut } from "./browser-login.ts";
import { GuardedCall, type Admitted } from "./guarded-call.ts";
import { JSON_TYPE, type HttpCall } from "./http-call.ts";
import { deleteKeys, getKey, isList, isWatch, listKeys, needsOfKeys, putKey, watchKeys } from "./keys.ts";
import { answerChecks, answerHealth, answerVersion } from "./probes.ts";

const TEXT = { "content-type": "text/plain; charset=utf-8", "x-content-type-options": "nosniff" };
/** Maximum number of list pages being read and written concurrently. */
const LISTED_MAX = 4;

/** Dependencies of the routes. */
export interface RouteParts {
  readonly backend: Backend;
  readonly logins: Logins;
  readonly methods: readonly ServedMethod[];
  readonly metrics: Metrics;
  readonly metricsAccess: MetricsAccess;
}

/** An entry in the routing table. */
export interface Route {
  /** The name in the audit log. */
  readonly operation: string;
  readonly path: RegExp;
  /** GET also matches HEAD. */
  readonly method: "GET" | "PUT" | "POST" | "DELETE";
  /** Selects among routes with the same path and method. The first match wins. */
  readonly when?: (call: HttpCall) => boolean;
  readonly rule: Rule<HttpCall>;
  /** Whether the metrics listeners also serve this route. */
  readonly isMonitoring?: true;
  answer(admitted: Admitted): Promise<void> | void;
}

const KEYS = /^\/kv(?:\/|$)/;
const OPEN: Rule<HttpCall> = { judging: "open", needs: () => NEEDS_NOTHING };
const METRICS_RULES: Readonly<Record<MetricsAccess, Rule<HttpCall>>> = {
  open: OPEN,
  user: { judging: "write", needs: () => NEEDS_USER },
  root: { judging: "write", needs: () => NEEDS_ADMIN },
};

/** Builds the routing table. */
function tableOf({ backend, logins, methods, metrics, metricsAccess }: RouteParts): readonly Route[] {
  // Limits the pages in memory, because a page can be six times larger as JSON.
  const listed = new FewAtATime(LISTED_MAX);
  const authenticate = methods.find(({ method }) => method.path === "/etcdserverpb.Auth/Authenticate")!;
  const held: Rule<HttpCall> = { judging: "held", needs: needsOfKeys("read") };
  // The caller's own client authorizes these calls again where they take effect.
  const read: Rule<HttpCall> = { judging: "write", needs: needsOfKeys("read") };
  const write: Rule<HttpCall> = { judging: "write", needs: needsOfKeys("write") };
  const probe = { method: "GET", rule: OPEN, isMonitoring: true } as const;
  return [
    { operation: "Watch", path: KEYS, method: "GET", when: isWatch, rule: held, answer: (it) => watchKeys(backend, it) },
    { operation: "Range", path: KEYS, method: "GET", when: isList, rule: held, answer: (it) => listKeys(backend, it, listed) },
    { operation: "Range", path: KEYS, method: "GET", rule: read, answer: (it) => getKey(backend.clientOf(it.caller), it.call) },
    { operation: "Put", path: KEYS, method: "PUT", rule: write, answer: (it) => putKey(backend.clientOf(it.caller), it.call) },
    {
      operation: "DeleteRange",
      path: KEYS,
      method: "DELETE",
      rule: write,
      answer: ({ call, caller }) => deleteKeys(backend.clientOf(caller), call),
    },
    {
      operation: "Authenticate",
      path: /^\/login$/,
      method: "POST",
      rule: OPEN,
      answer: (it) => logIn(it.call, it.context, authenticate),
    },
    { operation: "LogOut", path: /^\/logout$/, method: "POST", rule: OPEN, answer: (it) => logOut(it.call, it.context, logins) },
    {
      operation: "Metrics",
      path: /^\/metrics$/,
      method: "GET",
      rule: METRICS_RULES[metricsAccess],
      isMonitoring: true,
      answer: async ({ call }) => call.respond(200, { "content-type": metrics.contentType }, await metrics.render()),
    },
    { ...probe, operation: "Health", path: /^\/health$/, answer: ({ call }) => answerHealth(backend, call) },
    {
      ...probe,
      operation: "Health",
      path: /^\/(?:livez|readyz)(?:\/[^/]*)?$/,
      answer: ({ call }) => answerChecks(backend, call),
    },
    { operation: "Version", path: /^\/version$/, method: "GET", rule: OPEN, answer: ({ call }) => answerVersion(call) },
  ];
}

/** The routes of one server thread, each behind its guard. */
export class Routes {
  readonly table: readonly (Route & { readonly guard: Guard })[];
  /** Requests whose handlers ran to completion. */
  readonly #answered = new WeakSet<HttpCall>();

  constructor(parts: RouteParts) {
    this.table = tableOf(parts).map((route) => {
      const handler = async (call: HttpCall, context: CallContext, caller: Caller): Promise<void> => {
        await route.answer({ call, context, caller });
        this.#answered.add(call);
      };
      return { ...route, guard: new Guard(parts, { operation: route.operation, kind: "unary", rule: route.rule, handler }) };
    });
  }

  /** Returns whether a route at the path checks credentials. */
  isProtected(path: string): boolean {
    return this.table.some((route) => route.rule.judging !== "open" && route.path.test(path));
  }

  /** Handles a request. Rejects with the error to respond with. */
  async answer(call: HttpCall, { isMonitoring = false }: { readonly isMonitoring?: boolean } = {}): Promise<void> {
    const atPath = this.table.filter((route) => route.path.test(call.path) && (!isMonitoring || route.isMonitoring === true));
    if (atPath.length === 0) return call.respond(404, TEXT, "Not Found\n");
    const asked = call.method === "HEAD" ? "GET" : call.method;
    const route = atPath.find(({ method, when }) => method === asked && when?.(call) !== false);
    if (route === undefined) return refuseMethod(call, atPath[0]!);
    try {
      await route.guard.serve(call, new GuardedCall(call));
    } catch (error) {
      // A stream has already reported to its client why it ended.
      if (!this.#answered.has(call)) throw error;
    }
  }
}

function refuseMethod(call: HttpCall, { path, method }: Route): void {
  if (path !== KEYS) return call.respond(405, { ...TEXT, allow: method }, "Method Not Allowed\n");
  const body = JSON.stringify({ error: "method must be GET, PUT or DELETE" });
  call.respond(405, { ...JSON_TYPE, allow: "GET, HEAD, PUT, DELETE" }, `${body}\n`);
}
