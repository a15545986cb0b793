/**
 * The feature levels. During an upgrade, members of two versions work together, and all of them
 * must apply the log alike. So the cluster has a feature level, which is a part of its
 * configuration in the log. It rises only when all members know the next one. Until then nobody
 * writes or sends anything newer, and each member can go back to its earlier version.
 *
 * A new feature needs two changes:
 *
 *   1. A line at the end of FEATURE_LEVELS, with what the level adds.
 *   2. Where the feature begins to matter, a question for the level: `if (featureLevel >= 2)`.
 *
 * What is applied asks for the level of its entry (Entry.featureLevel), and what is written or sent
 * asks for that of the configuration. Neither may ask for what the program knows. New operations
 * of commands need no question, because `operationMax` covers them.
 */
export interface FeatureLevel {
  /** The first version of this package that knows the level. */
  readonly since: string;
  /** The highest operation of a command. Higher ones are refused (kv/commands/command.ts). */
  readonly operationMax: number;
}

/** The first stands for level 1. Levels that were released never change. */
const FEATURE_LEVELS: readonly FeatureLevel[] = [
  // Level 1 has the data, in a cluster of the members that have founded it.
  { since: "0.1.0", operationMax: 14 },
  // Level 2 adds increments, several times to live in one transaction, users, and MEMBERS_LEVEL.
  { since: "0.2.0", operationMax: 16 },
];

/**
 * From this level on, nodes join, and members tell each other their priorities and the hashes of
 * their data. Heartbeats tell all that is committed, and urgent writes are forwarded apart.
 */
export const MEMBERS_LEVEL = 2;

/** From this level on there are increments, and several times to live in one transaction. */
export const COUNTERS_LEVEL = 2;

/** From this level on, the sessions of remote clients leave room for those of members. */
export const CLIENTS_LEVEL = 2;

/** From this level on there are users and roles, and the callers that a batch names are judged. */
export const ACCOUNTS_LEVEL = 2;

/** From this level on, each sector of the log has a stamp (storage/log/log-format.ts). */
export const STAMPS_LEVEL = 2;

/** From this level on, the results of writes omit long values (kv/results/omitted-values.ts). */
export const OMITTED_VALUES_LEVEL = 2;

/** The highest level that this program knows. */
export const FEATURE_LEVEL: number = FEATURE_LEVELS.length;

/** Describes a level that this program knows. */
export function featureLevelOf(level: number): FeatureLevel {
  return FEATURE_LEVELS[level - 1]!;
}
