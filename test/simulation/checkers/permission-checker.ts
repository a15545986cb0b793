/** @guarantee authorization */
/**
 * Checks what users were served against the lifetimes of their permissions. Each permission is
 * granted once and revoked once, so a change that times out and is applied late cannot cause a
 * wrong verdict.
 *
 *   - A call that starts after the revocation was acknowledged is not served. Only eventual reads
 *     and watches may be, for up to AUTH_CACHE_STALE_MS_MAX.
 *   - No write is applied after the revocation, and nothing written after it is disclosed.
 *   - A watch has ended by the time its member responds to a call that required a quorum after the
 *     revocation.
 *   - No call is denied between the grant and the revocation.
 */
import { CheckFailure, type DataModel } from "./history.ts";
import { AUTH_CACHE_STALE_MS_MAX } from "../../../src/engine/auth/auth-cache.ts";

/** All keys that users read and write have this prefix. */
export const PERMISSION_KEY_PREFIX = "right/";

/** One user's permission to read and write one key. Times are virtual, and Infinity means never. */
export interface PermissionGrant {
  readonly user: string;
  readonly key: string;
  revokeCalledAt: number;
  /** When the revocation was acknowledged. */
  revokedAt: number;
  /** All later revisions were written after the revocation. */
  lastRevision: number;
  /** All of these started after the grant was acknowledged. */
  readonly uses: PermissionUse[];
}

/** A call or watch that requires a permission. */
export interface PermissionUse {
  /** "branch" is a transaction that needs the permission only in the branch that it does not take. */
  readonly kind: "put" | "branch" | "linearizable" | "lease" | "eventual" | "watch";
  /** The boot of the node that was called. A connect() client chooses the node itself. */
  readonly node: string | undefined;
  readonly call: number;
  /** The call targets another user's key, so it must never be served. */
  readonly isForeign: boolean;
  /** The unique value of a write. */
  readonly value: string | undefined;
  /**
   * The member's machine was suspended and its wall clock was set, so neither clock revealed the
   * elapsed time.
   */
  readonly isClockLost: boolean;
  /** For a watch, whether it was registered. */
  isServed: boolean;
  isDenied: boolean;
  /** The newest revision whose data the user has seen. */
  seenRevision: number;
  /** When the call returned, or when the watch or its process ended. */
  end: number;
}

export interface PermissionGuarantees {
  readonly clockDrift: number;
  /**
   * Each watch must end within this time of losing its permission. Faults may rule out any such
   * guarantee.
   */
  readonly maxWatchEndsMs: number | undefined;
}

/** Throws CheckFailure with the first offending use. May be called while calls are in flight. */
export function checkPermissionHistory(
  grants: readonly PermissionGrant[],
  model: DataModel,
  guarantees: PermissionGuarantees,
): void {
  const confirmed = grants.flatMap(({ uses }) => uses.filter((use) => use.isServed && !mayBeStale(use)));
  for (const grant of grants) {
    for (const use of grant.uses) {
      const useUntilNow = { ...use, end: Math.min(use.end, model.now()) };
      const finding = findLeak(grant, use, model, guarantees) ?? findLateEnd(grant, useUntilNow, confirmed, guarantees);
      if (finding !== undefined)
        throw new CheckFailure(
          "permissions",
          [finding, JSON.stringify({ ...grant, uses: undefined }), JSON.stringify(use)].join("\n  "),
        );
    }
  }
}

function mayBeStale({ kind }: PermissionUse): boolean {
  return kind === "eventual" || kind === "watch";
}

function findLeak(
  grant: PermissionGrant,
  use: PermissionUse,
  model: DataModel,
  { clockDrift }: PermissionGuarantees,
): string | undefined {
  const writtenRevision = use.value === undefined ? undefined : model.putAt(use.value);
  const isServed = use.isServed || writtenRevision !== undefined;
  if (use.isForeign) return isServed ? `a call was served with a permission that was never granted (${use.kind})` : undefined;
  if (use.isDenied && use.end < grant.revokeCalledAt) return `a call was denied despite a valid permission (${use.kind})`;
  if ((writtenRevision ?? 0) > grant.lastRevision)
    return `revision ${writtenRevision} was written with a revoked permission (${use.kind})`;
  if (use.seenRevision > grant.lastRevision) return `a user saw data written after the revocation (${use.kind})`;
  const graceMs = !mayBeStale(use) ? 0 : use.isClockLost ? Infinity : AUTH_CACHE_STALE_MS_MAX / (1 - clockDrift);
  const lateMs = use.call - grant.revokedAt;
  return isServed && lateMs > graceMs
    ? `a call was served ${Math.round(lateMs)} ms after its permission was revoked (${use.kind})`
    : undefined;
}

/** `confirmed` lists the served calls that required a quorum. */
function findLateEnd(
  grant: PermissionGrant,
  watch: PermissionUse,
  confirmed: readonly PermissionUse[],
  guarantees: PermissionGuarantees,
): string | undefined {
  if (watch.kind !== "watch" || !watch.isServed) return undefined;
  const from = Math.max(grant.revokedAt, watch.call);
  if (watch.end - from > (guarantees.maxWatchEndsMs ?? Infinity))
    return `a watch outlived its permission by more than ${guarantees.maxWatchEndsMs} ms`;
  const proof = confirmed.find(
    ({ node, call, end }) => node !== undefined && node === watch.node && call > from && end < watch.end,
  );
  return proof && `a watch outlived its permission, although its member had heard from a quorum at ${proof.end}`;
}
