/**
 * The message types that are also public. They have their own file, so that the package's declarations need not
 * include the others.
 */

/** How current a read must be. See docs/concepts.md#read-consistency. */
export type Consistency = "linearizable" | "lease" | "eventual";

/** One member's view of the cluster's feature level. */
export interface FeatureLevelState {
  /** The cluster's current level. */
  readonly cluster: number;
  /** The highest level that any member is known to support. */
  readonly newest: number;
  /** Names of the members that do not support the newest level, or have not reported it yet. */
  readonly heldBackBy: readonly string[];
}
