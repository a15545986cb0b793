/** The base from which the log of a new cluster starts. */
import { FEATURE_LEVEL } from "../../../core/feature-levels.ts";
import type { MemberRecord } from "../../../core/raft/configuration.ts";
import type { SnapshotMeta } from "../../../core/raft/message.ts";
import type { RestoredBackup } from "../../context/node-context.ts";

/**
 * Returns the base of a new log: the configuration and the backup, if any. A cluster starts at its
 * backup's feature level, or else at the highest that all members support.
 */
export function createInitialBase(
  members: readonly MemberRecord[],
  restored?: RestoredBackup,
  featureLevel: number = restored?.featureLevel ?? FEATURE_LEVEL,
): SnapshotMeta {
  const sorted = [...members].sort((a, b) => (a.id < b.id ? -1 : 1));
  return {
    lastIncludedIndex: restored?.index ?? 1,
    lastIncludedTerm: 1,
    clockMs: restored?.clockMs ?? 0,
    configuration: {
      incoming: sorted.map(({ id }) => id),
      outgoing: [],
      learners: [],
      learnersNext: [],
      members: sorted,
      featureLevel,
    },
  };
}

/** Makes a new cluster need the cluster lease (core/raft/cluster-lease.ts) from its first entry. */
export function withClusterLease(base: SnapshotMeta, isNeeded: boolean): SnapshotMeta {
  return isNeeded ? { ...base, configuration: { ...base.configuration, needsClusterLease: true } } : base;
}

function fingerprint(meta: SnapshotMeta): string {
  const { lastIncludedIndex, clockMs, configuration } = meta;
  const disks = configuration.members.map(({ id, incarnation }) => `${id}:${incarnation}`);
  return [lastIncludedIndex, clockMs, configuration.featureLevel, ...disks].join(" ");
}

/** Returns whether two bootstraps list the same disks and start from the same backup. */
export function isSameInitialBase(a: SnapshotMeta, b: SnapshotMeta): boolean {
  return fingerprint(a) === fingerprint(b);
}
