/** How much history a leader retains. */

export interface RetentionPolicy {
  /**
   * History younger than this is retained, subject to the other limits. Infinity disables
   * compaction by age.
   */
  readonly historyMs: number;
  /** Number of recent revisions retained regardless of age. */
  readonly minHistoryRevisions: number;
  readonly maxHistoryRevisions: number;
  /** Logical bytes (docs/formats.md). */
  readonly maxHistoryBytes: number;
  /** Set if `maxHistoryBytes` is only a default, which is half of the quota. */
  readonly historyFollowsQuota?: boolean | undefined;
}

/** Returns whether history is removed only by manual compaction. */
export function isManualOnly({ historyMs, maxHistoryRevisions, maxHistoryBytes }: RetentionPolicy): boolean {
  const isUnlimited = maxHistoryRevisions === Number.MAX_SAFE_INTEGER && maxHistoryBytes === Number.MAX_SAFE_INTEGER;
  return historyMs === Number.POSITIVE_INFINITY && isUnlimited;
}
