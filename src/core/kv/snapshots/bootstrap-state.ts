/**
 * Converts a backup's state into the initial state of a new cluster.
 *
 * Every lease is reset to its full TTL, because the backup may lack its last renewals. The backup of a sealed cluster has all
 * renewals, so its leases keep their remaining time, less `sealedMs`. The new cluster's first entry expires those that are due.
 * The state has no sessions, because their clients numbered their writes for another log. It has no evictable records either.
 *
 * No token of the old cluster is valid, because the backup may lack a later logout or password change.
 *
 * With `bumpRevision`, the revision is increased by that amount, and the history
 * before it is removed. This helps a client that saw more of the old cluster than the backup
 * holds: the revisions that it has seen are reported as compacted, so it never sees different events under
 * the same numbers.
 *
 * Unless the cluster was sealed, the sequence is advanced, so that the fencing tokens of jobs do not repeat. Its workers are
 * removed and their jobs requeued, because the backup may lack acks that those workers will not repeat. The time
 * since the backup is not known here, so the new cluster's first time mark adds it (MvccStore.markTime()).
 */
import { AuthStore, RESTORE_REVISION_STEP } from "../auth/auth-store.ts";
import { parseAsciiJson } from "../../ascii-json.ts";
import { SEQUENCE_BUMP_PER_REVISION } from "../../limits.ts";
import { leaseDeadline, outageExtensionMs } from "../state/lease-table.ts";
import type { SnapshotView } from "../state/snapshot-view.ts";

/** A restore advances the sequence by at least this much, which is months of writes at the highest throughput. Replicated. */
const SEQUENCE_BUMP_MIN = 1e12;
/** A restore never advances the sequence beyond this, which leaves a safe integer for 10^14 more writes. Replicated. */
export const SEQUENCE_BUMPED_MAX = 8.8e15;

/** The first string from AuthStore.copy() holds the auth revision. */
function withoutTokens([head, ...rest]: readonly string[]): readonly string[] {
  if (head === undefined) return [];
  const authStore = new AuthStore();
  authStore.restore(parseAsciiJson(head));
  authStore.invalidateTokens(RESTORE_REVISION_STEP);
  return [...authStore.copy(), ...rest];
}

/** How a new cluster relates to the one whose state it starts with. */
export interface StateOrigin {
  /** Present if this is the final state of a sealed cluster: a lower bound of the time since. */
  readonly sealedMs?: number | undefined;
  /** Whether the new revision is above the revisions and sequences of all earlier clusters, by a claim or by the clock. */
  readonly isReserved?: boolean | undefined;
}

/**
 * Returns whether a reserved revision is in the range of those that derive from the time (start-revision.ts). It is too
 * high for a proportional sequence, so the sequence starts at the revision itself.
 */
export function isStartRevision(revision: number): boolean {
  return revision * SEQUENCE_BUMP_PER_REVISION > SEQUENCE_BUMPED_MAX && revision <= SEQUENCE_BUMPED_MAX;
}

/**
 * A reserved revision determines the sequence by itself. If the restored sequence counted too, a restore of an older
 * point could start among the tokens of an earlier restore of a newer one.
 */
function bumpSequence(sequence: number, revision: number, bumpRevision: number, isReserved: boolean): number {
  if (isReserved && isStartRevision(revision + bumpRevision) && revision + bumpRevision > sequence)
    return revision + bumpRevision;
  const proportional = (revision + bumpRevision) * SEQUENCE_BUMP_PER_REVISION;
  // A huge revision must not use up the sequence, which later restores have to advance too.
  if (proportional > SEQUENCE_BUMPED_MAX) return Math.max(sequence, Math.min(sequence + SEQUENCE_BUMP_MIN, SEQUENCE_BUMPED_MAX));
  if (isReserved && proportional > sequence) return proportional;
  const bumped = Math.max(proportional, sequence + Math.max(SEQUENCE_BUMP_MIN, bumpRevision * SEQUENCE_BUMP_PER_REVISION));
  return Math.max(sequence, Math.min(bumped, SEQUENCE_BUMPED_MAX));
}

/**
 * Creates the bootstrap state. It is deterministic, so members that bootstrap from the same backup
 * start with the same state.
 */
export function createBootstrapState(
  source: Omit<SnapshotView, "sessions">,
  bumpRevision: number,
  { sealedMs, isReserved = false }: StateOrigin = {},
): SnapshotView {
  const { leases, clockMs, unversioned } = source;
  const keepsSequence = bumpRevision === 0 && (sealedMs !== undefined || unversioned.sequence === 0);
  const dueMs =
    sealedMs === undefined
      ? leases.ttlMs.map((ttlMs) => leaseDeadline(clockMs, ttlMs))
      : leases.dueMs.map((deadline, at) => {
          const countedMs = sealedMs - outageExtensionMs(leases.kind[at]!, leases.ttlMs[at]!, sealedMs);
          return Math.max(0, deadline - countedMs);
        });
  const state = {
    ...source,
    leases: { ...leases, dueMs },
    sessions: { sessions: [], results: [] },
    evictable: undefined,
    authStore: withoutTokens(source.authStore),
    unversioned: {
      ...unversioned,
      sequence: keepsSequence
        ? unversioned.sequence
        : bumpSequence(unversioned.sequence, source.revision, bumpRevision, isReserved),
      firstWriteAtMs: 0,
      windowOffsetMs: unversioned.windowOffsetMs + (unversioned.table === undefined ? 0 : Math.floor(sealedMs ?? 0)),
      hasStaleWorkers: unversioned.hasStaleWorkers || (sealedMs === undefined && unversioned.table !== undefined),
      hasStaleClocks: (sealedMs === undefined && unversioned.table !== undefined) || undefined,
    },
  };
  if (bumpRevision === 0) return state;
  const revision = source.revision + bumpRevision;
  return { ...state, revision, compactRevision: revision };
}

/** Returns the bootstrap state that a higher start revision would have led to. */
export function raiseBootstrapState(state: SnapshotView, revision: number): SnapshotView {
  return { ...state, revision, compactRevision: revision, unversioned: { ...state.unversioned, sequence: revision } };
}
