/** The permissions that a watch or a stream depends on. It is one object without closures, because a thread has thousands. */
import type { RequiredPermission } from "../../core/kv/auth/authorizer.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import type { EngineError } from "../../errors.ts";
import type { PermissionHold, PermissionHolder } from "../../client/watches/watch-authorization.ts";
import { auditDenial } from "../audit/audited-calls.ts";
import type { AuthCache, TrackedCall } from "./auth-cache.ts";
import { NO_LIMITS, type CountedWatch } from "./user-rate-limiter.ts";

/** What the holds of one caller share. */
export interface CallerHolds {
  readonly caller: Caller;
  readonly authCache: AuthCache;
  readonly open: Set<HeldPermissions>;
}

export class HeldPermissions implements PermissionHold, TrackedCall, CountedWatch {
  readonly required: readonly RequiredPermission[];
  limits: CountedWatch["limits"] = NO_LIMITS;
  readonly #holds: CallerHolds;
  readonly #holder: PermissionHolder;

  /** Throws OVERLOADED if a watch exceeds a limit. */
  constructor(holds: CallerHolds, required: readonly RequiredPermission[], holder: PermissionHolder, kind: "watch" | "stream") {
    this.required = required;
    this.#holds = holds;
    this.#holder = holder;
    if (kind === "watch") holds.authCache.rateLimiter.addWatch(this);
    holds.authCache.track(this);
    holds.open.add(this);
  }

  get caller(): Caller {
    return this.#holds.caller;
  }

  release(): void {
    const { authCache, open } = this.#holds;
    authCache.rateLimiter.removeWatch(this);
    authCache.untrack(this);
    open.delete(this);
  }

  onDenied(error: EngineError): void {
    const { caller, required } = this;
    this.release();
    auditDenial(this.#holds.authCache.audit, { caller, operation: "Watch", required }, error);
    this.#holder.onDenied(error);
  }
}
