/**
 * Checks what users were served against the lives of their rights. Each right is granted once and
 * revoked once, so a change that timed out and is applied late cannot make a verdict wrong.
 *
 *   - A call that begins after the revocation was acknowledged is not served. Only eventual reads and
 *     watches may be, for STALE_MS_MAX.
 *   - No write is applied behind the revocation, and nothing that was written behind it is told.
 *   - A watch has ended when its member answers a call that needed a majority after the revocation.
 *   - Between the grant and the revocation, no call is denied.
 */
import { STALE_MS_MAX } from "../../client/auth/gate.ts";
import { CheckFailure, type DataModel } from "./history.ts";

/** All keys that users read and write have this prefix. */
export const RIGHTS_PREFIX = "right/";

/** The right of one user to read and write one key. Times are virtual, and Infinity means never. */
export interface Right {
  readonly user: string;
  readonly key: string;
  revokeCalledAt: number;
  /** When the revocation was acknowledged. */
  revokedAt: number;
  /** All later revisions were written behind the revocation. */
  lastRevision: number;
  /** All of them began after the grant was acknowledged. */
  readonly uses: RightUse[];
}

/** A call or a watch that needs a right. */
export interface RightUse {
  /** "branch" is a transaction that needs the right only in the branch that it does not take. */
  readonly kind: "put" | "branch" | "linearizable" | "lease" | "eventual" | "watch";
  /** The opening of the node that was asked. A client of connect() chooses that itself. */
  readonly node: string | undefined;
  readonly call: number;
  /** The call asks for the key of another user, so it must never be served. */
  readonly isForeign: boolean;
  /** The unique value of a write. */
  readonly value: string | undefined;
  /** The member's machine has slept and its wall clock was set, so no clock has shown it the time. */
  readonly isClockLost: boolean;
  /** For a watch: it was registered. */
  isServed: boolean;
  isDenied: boolean;
  /** The newest revision whose data the user has seen. */
  seenRevision: number;
  /** When the call was answered, or the watch or its process ended. */
  end: number;
}

export interface RightsPromises {
  readonly clockDrift: number;
  /** Each watch must end so soon after its right. Faults may rule out any such promise. */
  readonly watchEndsMsMax: number | undefined;
}

/** Throws CheckFailure with the first use that is wrong. It may be called while calls are under way. */
export function checkRights(rights: readonly Right[], model: DataModel, promises: RightsPromises): void {
  const confirmed = rights.flatMap(({ uses }) => uses.filter((use) => use.isServed && !mayBeStale(use)));
  for (const right of rights) {
    for (const use of right.uses) {
      const soFar = { ...use, end: Math.min(use.end, model.now()) };
      const finding = findLeak(right, use, model, promises) ?? findLateEnd(right, soFar, confirmed, promises);
      if (finding !== undefined)
        throw new CheckFailure(
          "rights",
          [finding, JSON.stringify({ ...right, uses: undefined }), JSON.stringify(use)].join("\n  "),
        );
    }
  }
}

function mayBeStale({ kind }: RightUse): boolean {
  return kind === "eventual" || kind === "watch";
}

function findLeak(right: Right, use: RightUse, model: DataModel, { clockDrift }: RightsPromises): string | undefined {
  const written = use.value === undefined ? undefined : model.putAt(use.value);
  const isServed = use.isServed || written !== undefined;
  if (use.isForeign) return isServed ? `a right that was never granted is served (${use.kind})` : undefined;
  if (use.isDenied && use.end < right.revokeCalledAt) return `a right that holds is denied (${use.kind})`;
  if ((written ?? 0) > right.lastRevision) return `revision ${written} is written with a revoked right (${use.kind})`;
  if (use.seenRevision > right.lastRevision) return `a user sees what was written behind the revocation (${use.kind})`;
  const graceMs = !mayBeStale(use) ? 0 : use.isClockLost ? Infinity : STALE_MS_MAX / (1 - clockDrift);
  const lateMs = use.call - right.revokedAt;
  return isServed && lateMs > graceMs
    ? `a right is served ${Math.round(lateMs)} ms after its revocation (${use.kind})`
    : undefined;
}

/** `confirmed` are the served calls that have needed a majority. */
function findLateEnd(
  right: Right,
  watch: RightUse,
  confirmed: readonly RightUse[],
  promises: RightsPromises,
): string | undefined {
  if (watch.kind !== "watch" || !watch.isServed) return undefined;
  const from = Math.max(right.revokedAt, watch.call);
  if (watch.end - from > (promises.watchEndsMsMax ?? Infinity))
    return `a watch outlives its right by more than ${promises.watchEndsMsMax} ms`;
  const proof = confirmed.find(
    ({ node, call, end }) => node !== undefined && node === watch.node && call > from && end < watch.end,
  );
  return proof && `a watch outlives its right, though its member had heard from a majority at ${proof.end}`;
}
