/** The defaults, intervals and shared limits of this feature. */

// adapters/import/redis-source.ts
export const REDIS_TIMEOUT_MS_DEFAULT = 10_000;

// adapters/job-dependencies.ts
/** BullMQ's default. */
export const PAGE_CHILDREN_DEFAULT = 20;

// adapters/job-puller.ts
/** BullMQ's defaults. */
export const LOCK_MS_DEFAULT = 30_000;
export const REMOVALS_MAX_DEFAULT = 1_000;

// adapters/queue-client.ts
/** Interval at which a wait in a test cluster polls. A long poll would make its virtual time race ahead of BullMQ's timers. */
export const TEST_CLUSTER_POLL_MS = 5;

// adapters/worker-lease.ts
/** Interval at which a closing worker checks whether the locks of its remaining jobs have expired. */
export const DRAIN_POLL_MS = 250;
