/**
 * Feature levels. During a rolling upgrade, members of two versions run side by side and must all
 * apply the log identically. The cluster therefore has a feature level, stored in its configuration
 * in the log, which is raised only once every member supports the next one. Until then no member
 * writes or sends anything newer, and any member can be downgraded.
 *
 * A new feature needs two changes:
 *
 *   1. An item at the end of FEATURE_LEVELS that describes what the level adds.
 *   2. A level check wherever the feature takes effect: `if (featureLevel >= 3)`.
 *
 * Code that applies an entry checks the entry's level (Entry.featureLevel), and code that writes or
 * sends checks the configuration's. Neither may check the level that this build supports. A new
 * command needs no check, because it declares its level. A client call that needs a level confirms
 * it first with `withFeatureLevel()`.
 * test/simulation/mutants/next-version.ts is a worked example.
 */
export interface FeatureLevel {
  /** The first version of this package that supports the level. */
  readonly since: string;
}

/** The first item is level 1. Released levels never change. */
const FEATURE_LEVELS: readonly FeatureLevel[] = [
  // Level 1 is the baseline: everything that the first release writes and sends.
  { since: "1.0.0-rc.1" },
  // docs/formats.md marks what level 2 adds.
  { since: "1.0.0-rc.2" },
];

/** The highest level that this build supports. */
export const FEATURE_LEVEL: number = FEATURE_LEVELS.length;

/** Returns the definition of a level that this build supports. */
export function featureLevelOf(level: number): FeatureLevel {
  return FEATURE_LEVELS[level - 1]!;
}
