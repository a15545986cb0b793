/**
 * Converts a backup's state into the initial state of a new cluster.
 *
 * Every lease is reset to its full TTL, because the backup may lack its last renewals. That of a sealed cluster has them
 * all, so its leases keep their remaining time, less `sealedMs`. The new cluster's first entry expires those that are due.
 * The state has no sessions, because their clients numbered their writes for another log.
 *
 * No token of the old cluster is valid, because the backup may lack a later logout or password change.
 *
 * With `bumpRevision`, the revision is increased by that amount, and the history
 * before it is removed. This helps a client that saw more of the old cluster than the backup
 * holds: the revisions that it has seen are reported as compacted, so it never sees different events under
 * the same numbers.
 */
import { AuthStore, RESTORE_REVISION_STEP } from "../auth/auth-store.ts";
import { parseAsciiJson } from "../../ascii-json.ts";
import { leaseDeadline } from "../state/lease-table.ts";
import type { SnapshotView } from "../state/snapshot-view.ts";

/** The first string from AuthStore.copy() holds the auth revision. */
function withoutTokens([head, ...rest]: readonly string[]): readonly string[] {
  if (head === undefined) return [];
  const authStore = new AuthStore();
  authStore.restore(parseAsciiJson(head));
  authStore.invalidateTokens(RESTORE_REVISION_STEP);
  return [...authStore.copy(), ...rest];
}

/**
 * Creates the bootstrap state. It is deterministic, so members that bootstrap from the same backup
 * start with the same state.
 */
export function createBootstrapState(
  source: Omit<SnapshotView, "sessions">,
  bumpRevision: number,
  sealedMs?: number,
): SnapshotView {
  const { leases, clockMs } = source;
  const dueMs =
    sealedMs === undefined
      ? leases.ttlMs.map((ttlMs) => leaseDeadline(clockMs, ttlMs))
      : leases.dueMs.map((deadline) => Math.max(0, deadline - sealedMs));
  const state = {
    ...source,
    leases: { ...leases, dueMs },
    sessions: { sessions: [], results: [] },
    authStore: withoutTokens(source.authStore),
  };
  if (bumpRevision === 0) return state;
  const revision = source.revision + bumpRevision;
  return { ...state, revision, compactRevision: revision };
}
