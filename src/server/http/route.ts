/** An entry in the routing table (routes.ts). */
import type { Rule } from "../auth/rule.ts";
import type { AdmittedRequest } from "./guarded-call.ts";
import type { HttpCall } from "./http-call.ts";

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
  handle(admitted: AdmittedRequest): Promise<void> | void;
}
