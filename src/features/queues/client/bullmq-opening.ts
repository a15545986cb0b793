/** What every command of BullMQ's backend carries that can create a queue. The outbox accepts it in a row. */
import type { QueueOpening } from "../commands/job-layouts.ts";
import { packSettings } from "../commands/queue-settings.ts";

/** As on Redis, a new queue keeps its finished jobs, and its delayed jobs follow the workers' clocks. */
export const BULLMQ_OPENING: Pick<QueueOpening, "initialSettings" | "wantsEvents"> = {
  initialSettings: packSettings({
    promotesOnClaim: 1,
    completedMaxCount: Number.POSITIVE_INFINITY,
    completedMaxAgeMs: Number.POSITIVE_INFINITY,
    failedMaxCount: Number.POSITIVE_INFINITY,
    failedMaxAgeMs: Number.POSITIVE_INFINITY,
  }),
  wantsEvents: true,
};
