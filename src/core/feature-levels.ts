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
 * sends checks the configuration's. Neither may check the level that this build supports. A new
 * command needs no check, because it declares its level. A client call that needs a level confirms
 * it first with `withFeatureLevel()`.
 * test/simulation/mutants/next-version.ts is a worked example.
 */
export interface FeatureLevel {
  /** The first version of this package that supports the level. */
  readonly since: string;
}

/** The lowest level that this build reads, and at which it takes part in a cluster. */
export const FEATURE_LEVEL_MIN = 1;

/** The first item is FEATURE_LEVEL_MIN. Released levels never change. */
const FEATURE_LEVELS: readonly FeatureLevel[] = [
  // The baseline: everything that docs/formats.md does not mark with a level.
  { since: "1.0.0-rc.5" },
  // No member runs 1.0.0-rc.5 or older, so clients and members may store what docs/formats.md marks with level 2.
  { since: "1.0.0-rc.6" },
];

/** The highest level that this build supports. */
export const FEATURE_LEVEL: number = FEATURE_LEVEL_MIN + FEATURE_LEVELS.length - 1;

export function isSupportedLevel(level: number): boolean {
  return level >= FEATURE_LEVEL_MIN && level <= FEATURE_LEVEL;
}

/** Returns the definition of a level that this build supports. */
export function featureLevelOf(level: number): FeatureLevel {
  return FEATURE_LEVELS[level - FEATURE_LEVEL_MIN]!;
}
