/** How much history a leader retains. */
import { DATA_BYTES_MAX } from "../../core/limits.ts";
import type { NodeOptions } from "./node-options.ts";

export interface RetentionPolicy {
  /**
   * History younger than this is retained, subject to the other limits. Infinity disables
   * compaction by age.
   */
  readonly ageMs: number;
  /** Number of recent revisions retained regardless of age. */
  readonly minRevisions: number;
  readonly maxRevisions: number;
  /** Logical bytes (docs/formats.md). */
  readonly maxBytes: number;
  /** The storage quota, which determines how many jobs and rate-limit counters are retained. */
  readonly quotaBytes?: number | undefined;
}

export function toRetentionPolicy(options: NodeOptions): RetentionPolicy {
  return {
    ageMs: options.historyMs,
    minRevisions: options.minHistoryRevisions,
    maxRevisions: options.maxHistoryRevisions,
    maxBytes: options.maxHistoryBytes,
    quotaBytes: Math.min(options.maxDataBytes, DATA_BYTES_MAX),
  };
}

/** Returns whether history is removed only by manual compaction. */
export function isManualOnly({ ageMs, maxRevisions, maxBytes }: RetentionPolicy): boolean {
  return ageMs === Number.POSITIVE_INFINITY && maxRevisions === Number.MAX_SAFE_INTEGER && maxBytes === Number.MAX_SAFE_INTEGER;
}
