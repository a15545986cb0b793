/** A rule specifies the permissions that a method requires and when they are checked. */
import { REQUIRES_NOTHING, REQUIRES_USER, type RequiredPermission } from "../../core/kv/auth/authorizer.ts";

/**
 * When a call is authorized. All but the first two are checked before the handler runs.
 *
 *   open          never; the token is not even examined
 *   inBand        per request on the stream, by the handler; a denial does not end the stream
 *   write         again when its command is applied
 *   read          again when its response is ready
 *   linearizable  against the leader's auth store, because there is no later check
 *   continuous    again whenever users or roles change, for the lifetime of the call
 */
export type AuthorizationMode = "open" | "inBand" | "write" | "read" | "linearizable" | "continuous";

export interface Rule<Request> {
  readonly mode: AuthorizationMode;
  /**
   * Returns the permissions that a request requires. Throws etcd's error for a malformed request,
   * which etcd reports before checking the token. A request stream is authorized as a whole, so no
   * request is passed for it.
   */
  readonly requiredPermissions: (request: Request, maxTxnOps: number) => readonly RequiredPermission[];
  /**
   * Returns whether the guard counts the request against operation rate limits. Deletions and
   * renewals are exempt, as are calls whose handler uses the caller's own client, which does its
   * own counting.
   */
  readonly isOperation?: (request: Request, maxTxnOps: number) => boolean;
  /** The guard counts this continuous call against watch limits, because its handler watches as the application. */
  readonly isWatch?: boolean;
  /** As in etcd, locks and elections report a denial with status UNKNOWN. */
  readonly isConcurrencyCall?: boolean;
  /** The call may wait for other clients indefinitely, so over HTTP it ends if its client half-closes the connection. */
  readonly mayBlock?: boolean;
  /**
   * Grace period before a continuous call with an invalidated token is aborted. The handler must
   * authorize each request itself.
   */
  readonly graceMs?: number;
}

export const OPEN_RULE: Rule<unknown> = { mode: "open", requiredPermissions: () => REQUIRES_NOTHING };
export const anyUser = (mode: AuthorizationMode): Rule<unknown> => ({ mode, requiredPermissions: () => REQUIRES_USER });
