/**
 * The recent runs of each queue, for charts. Every member applies all entries, so each counts for itself. The counts are
 * not replicated, and start again with the entries that a member replays.
 */
import type { RunCounts } from "../state/queue-store.ts";

/** A member counts the runs of the most recently active queues, for the last hour of their activity. That takes up to 5 MB. */
const ACTIVITY_INTERVAL_MS = 10_000;
const ACTIVITY_INTERVALS_MAX = 360;
const ACTIVITY_QUEUES_MAX = 200;

export interface ActivityInterval extends RunCounts {
  readonly startedAt: number;
}

export class ActivityLog {
  /** By prefixText, in the order of their last intervals. */
  readonly #queues = new Map<string, ActivityInterval[]>();

  record(prefixText: string, wallMs: number, { started, waitedMs, completed, failed }: RunCounts): void {
    if (started + completed + failed === 0) return;
    const intervals = this.#queues.get(prefixText) ?? [];
    const last = intervals.at(-1);
    if (last !== undefined && Math.abs(wallMs - last.startedAt) < ACTIVITY_INTERVAL_MS) {
      last.started += started;
      last.waitedMs += waitedMs;
      last.completed += completed;
      last.failed += failed;
      return;
    }
    intervals.push({ startedAt: wallMs - (wallMs % ACTIVITY_INTERVAL_MS), started, waitedMs, completed, failed });
    if (intervals.length > ACTIVITY_INTERVALS_MAX) intervals.shift();
    this.#queues.delete(prefixText);
    this.#queues.set(prefixText, intervals);
    if (this.#queues.size > ACTIVITY_QUEUES_MAX) this.#queues.delete(this.#queues.keys().next().value!);
  }

  /** Returns the intervals in which something happened, oldest first. */
  read(prefixText: string): { readonly intervalMs: number; readonly intervals: readonly ActivityInterval[] } {
    return { intervalMs: ACTIVITY_INTERVAL_MS, intervals: this.#queues.get(prefixText) ?? [] };
  }
}
