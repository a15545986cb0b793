/**
 * The conditions under which a queue accepts a job. The byte limits apply to the whole store, so they hold for any number
 * of queues and any mix of sizes. A long backlog is rejected first, so that one queue cannot block all the others.
 */
import { EngineError } from "../../errors.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../host/limits.ts";
import type { Comparison, Op } from "../../client/transaction.ts";
import { QUEUE_LONG_BACKLOG } from "../limits.ts";
import type { QueueContext } from "./queue-options.ts";

/** Returns comparisons that, if they all hold, imply that this many jobs of this total size are within every limit. */
export function hasAmpleSpace(queue: QueueContext, jobs: number, bytes: number): Comparison[] {
  const { keys, maxBacklog } = queue;
  return [
    { range: { prefix: keys.backlog }, count: { lessThan: maxBacklog - jobs + 1 } },
    { key: keys.backlog, storeBytes: { lessThan: maxLongBacklogBytes(queue) - bytes + 1 } },
  ];
}

/** Returns comparisons that all hold if the backlog is long and may not grow by `bytes`. */
export function isCrowded(queue: QueueContext, bytes: number): Comparison[] {
  const { backlog } = queue.keys;
  return [
    { key: backlog, storeBytes: { greaterThan: maxLongBacklogBytes(queue) - bytes } },
    { range: { prefix: backlog }, count: { greaterThan: QUEUE_LONG_BACKLOG.jobs - 1 } },
  ];
}

/** Returns operations that abort their transaction with OVERLOADED unless a job of this size is within every limit. */
export function backlogGuards(queue: QueueContext, bytes: number): Op[] {
  const { keys, name, maxBacklog, maxStoreBytes } = queue;
  const rejectIf = (compare: Comparison[], limit: "maxBacklog" | "maxStoreBytes", reason: string): Op => {
    const abort = (): EngineError =>
      new EngineError(
        "OVERLOADED",
        `the backlog of queue ${name} is full (${reason}${limit} is ${queue[limit]}): add workers, retry later or raise the limit`,
        { limit, max: queue[limit], retryAfterMs: RETRY_AFTER_RESOURCE_MS },
      );
    return { txn: { compare, success: [{ abort }] } };
  };
  return [
    rejectIf([{ range: { prefix: keys.backlog }, count: { greaterThan: maxBacklog - 1 } }], "maxBacklog", ""),
    rejectIf(
      [{ key: keys.backlog, storeBytes: { greaterThan: maxStoreBytes - bytes } }],
      "maxStoreBytes",
      "all data in the store counts, and ",
    ),
    rejectIf(
      isCrowded(queue, bytes),
      "maxStoreBytes",
      `a long backlog may fill the store to ${maxLongBacklogBytes(queue)} bytes, because `,
    ),
  ];
}

/**
 * Returns whether the error reports a full backlog. Unlike other OVERLOADED errors, it may never clear if the caller waits for it
 * while holding a job.
 */
export function isBacklogFull(error: unknown): boolean {
  return EngineError.is(error, "OVERLOADED") && ["maxBacklog", "maxStoreBytes"].includes(error.details.limit);
}

function maxLongBacklogBytes({ maxStoreBytes }: QueueContext): number {
  return Math.ceil(maxStoreBytes * QUEUE_LONG_BACKLOG.storeFraction);
}
