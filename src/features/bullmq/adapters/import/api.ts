/** The public types of importFromRedis(). */
import type { ConnectionOptions } from "bullmq";

export interface RedisImportOptions {
  /**
   * The `connection` with which BullMQ has used Redis: its options, or a client, which stays open.
   *
   * The client may be that of a Redis Cluster. Jobs keep the number of their database.
   */
  readonly connection: ConnectionOptions;
  /** BullMQ's `prefix`, or all of those that you use. Defaults to "bull". */
  readonly prefix?: string | readonly string[] | undefined;
  /** The names of the queues to import. Defaults to all that have the prefix. */
  readonly queues?: readonly string[] | undefined;
  /** Reports what would be imported, and what would prevent it, without writing anything. */
  readonly dryRun?: boolean | undefined;
  /** Called about once per 100 jobs. If it throws, the import rejects with that error. */
  readonly onProgress?: ((progress: RedisImportProgress) => void) | undefined;
  /** How long Redis may take to connect, and to respond to each command. Defaults to 10,000. */
  readonly timeoutMs?: number | undefined;
  /** Stops the import. What has arrived stays, and the next call continues from there. */
  readonly signal?: AbortSignal | undefined;
}

export interface RedisImportProgress {
  /** Every job is checked before any is imported. */
  readonly phase: "checking" | "importing";
  /** Counts of the jobs in Redis, including those that an earlier call has imported. */
  readonly doneJobs: number;
  readonly totalJobs: number;
}

/** What one call has imported into a queue. An active job whose lock has expired counts as waiting. */
export interface RedisImportCounts {
  readonly waiting: number;
  readonly prioritized: number;
  readonly delayed: number;
  readonly waitingChildren: number;
  readonly failed: number;
  readonly schedulers: number;
  /** The jobs and schedulers that were left out, because one with their custom ID or deduplication ID already exists. */
  readonly duplicates: number;
}

export interface RedisImportResult {
  /** The number of jobs that this call has imported, or would import. */
  readonly jobs: number;
  /** By the queue's name in d-engine. It omits the queues that have nothing new. */
  readonly queues: Readonly<Record<string, RedisImportCounts>>;
  /** Up to 20 problems, each with its remedy. A dry run returns them, and so does a call after the first complete import. */
  readonly problems: readonly string[];
}
