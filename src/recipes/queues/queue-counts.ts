/** Counts a queue's jobs, at a cost that is independent of their number. */
import type { Primitives } from "../../client/client.ts";
import type { CallOptions, KeyRange } from "../../client/kv.ts";
import type { QueueCounts } from "../../client/queue.ts";
import type { QueueKeys } from "./queue-keys.ts";

/** Returns the keys to count for each field of QueueCounts. */
export function countedRanges(keys: QueueKeys): Readonly<Record<keyof QueueCounts, KeyRange>> {
  return {
    waiting: { prefix: keys.ready },
    delayed: keys.delayedRange,
    active: { prefix: keys.active },
    completed: { prefix: keys.completed },
    failed: { prefix: keys.failed },
    workers: { prefix: keys.workers },
    isPaused: { prefix: keys.paused },
  };
}

export async function readCounts(client: Primitives, keys: QueueKeys, options: CallOptions | undefined): Promise<QueueCounts> {
  const ranges = Object.entries(countedRanges(keys));
  const { results } = await client.txn({ success: ranges.map(([, range]) => ({ range, limit: 1, keysOnly: true })) }, options);
  const counts = Object.fromEntries(ranges.map(([name], at) => [name, results[at]!.count])) as Record<keyof QueueCounts, number>;
  return { ...counts, isPaused: counts.isPaused > 0 };
}
