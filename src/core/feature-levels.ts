/**
 * Feature levels. During a rolling upgrade, members of two versions run side by side and must all
 * apply the log identically. The cluster therefore has a feature level, stored in its configuration
 * in the log, which is raised only once every member supports the next one. Until then no member
 * writes or sends anything newer, and any member can be downgraded.
 *
 * A new feature needs two changes:
 *
 *   1. An item at the end of FEATURE_LEVELS that describes what the level adds.
 *   2. A level check wherever the feature takes effect: `if (featureLevel >= 2)`.
 *
 * Code that applies an entry checks the entry's level (Entry.featureLevel), and code that writes or
 * sends checks the configuration's. Neither may check the level that this build supports. New
 * command operations need no check, because `maxOperation` covers them. A client call that needs a
 * level confirms it first with `withFeatureLevel()`. mutants/next-version.ts is a worked example.
 */
export interface FeatureLevel {
  /** The first version of this package that supports the level. */
  readonly since: string;
  /** The highest command operation code. Higher ones are rejected (kv/commands/command.ts). */
  readonly maxOperation: number;
}

/** The first item is level 1. Released levels never change. */
const FEATURE_LEVELS: readonly FeatureLevel[] = [
  // Level 1 is the baseline: everything that the first release writes and sends.
  { since: "0.2.0", maxOperation: 16 },
  // Level 2 adds timestamps, draining leases, and move, abort, count and storeBytes in transactions (docs/formats.md).
  { since: "0.3.0", maxOperation: 17 },
];

/** The highest level that this build supports. */
export const FEATURE_LEVEL: number = FEATURE_LEVELS.length;

/** The level at which leaders append time marks, which give revisions their timestamps. */
export const TIMESTAMPS_FEATURE_LEVEL = 2;

/** The level at which backups have etcd's format, and at which a state may come from an import of that format. */
export const ETCD_SNAPSHOT_FEATURE_LEVEL = 2;

/** The level at which a configuration may be sealed, and mark members as leaving. */
export const SEAL_FEATURE_LEVEL = 2;

/** The level at which a lease can be drained. */
export const LEASE_DRAIN_FEATURE_LEVEL = 2;

/** The level at which users cannot occupy the IDs of implicit leases even while auth is disabled. */
export const LEASE_SECRET_FEATURE_LEVEL = 2;

/** The level at which sessions cache results of more than 4 KiB. */
export const LARGE_RESULTS_FEATURE_LEVEL = 2;

/** The level at which keys deleted before the revision of a range stop counting toward TXN_KEYS_MAX. */
export const SKIPPED_TOMBSTONES_FEATURE_LEVEL = 2;

/** Members that support this level respond to requests for diagnostics, whatever the cluster's level is. */
export const DIAGNOSTICS_FEATURE_LEVEL = 2;

/** Returns the definition of a level that this build supports. */
export function featureLevelOf(level: number): FeatureLevel {
  return FEATURE_LEVELS[level - 1]!;
}
