/** An entry in the routing table (routes.ts). */
import type { Rule } from "../auth/rule.ts";
import type { HttpCall } from "./http-call.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import type { CallContext } from "../../rpc/grpc/handler.ts";

/** An admitted request. `context` is canceled if the client disconnects or loses permission. */
export interface AdmittedRequest {
  readonly call: HttpCall;
  readonly context: CallContext;
  readonly caller: Caller;
}

export interface Route {
  /** The name in the audit log. */
  readonly operation: string;
  readonly path: RegExp;
  /** GET also matches HEAD. */
  readonly method: "GET" | "PUT" | "POST" | "DELETE";
  /** Selects among routes with the same path and method. The first match wins. */
  readonly when?: (call: HttpCall) => boolean;
  readonly rule: Rule<HttpCall>;
  /** Whether a request whose body is too large is served without it, instead of being rejected. */
  readonly mayDropBody?: boolean;
  /** Whether the metrics listeners also serve this route. */
  readonly isMonitoring?: true;
  handle(admitted: AdmittedRequest): Promise<void> | void;
}
