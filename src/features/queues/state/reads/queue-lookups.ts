/**
 * The reads of a queue. A query is JSON, and so is a result, except for jobs:
 *
 *   u8 hasMore | ( bytes id | f64 version | bytes record ) ...
 *
 * Only the current state can be read, and only between entries, because the lists have no versions.
 */
import { ByteReader } from "../../../../core/byte-reader.ts";
import { ByteWriter, EMPTY_BYTES } from "../../../../core/bytes.ts";
import { isCount } from "../../../../core/count.ts";
import { canonicalLease } from "../../../../core/kv/table/lease-id.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import { isDetailLookup, type DetailLookup } from "./detail-lookups.ts";
import * as records from "../records/queue-records.ts";
import type { QueueStore, StoredQueue, RunCounts } from "../records/queue-store.ts";
import { JOB_ID_BYTES_MAX, JOB_PAGE_BYTES_MAX, JOB_PAGE_JOBS_MAX, JOB_INLINE_BYTES_MAX } from "../../limits.ts";
import { decodeJob, encodeJob } from "../records/job-record.ts";

/** The number of priorities, and of groups, that are searched for the oldest waiting job. Not replicated. */
const OLDEST_JOB_SEEKS_MAX = 200;
/**
 * Maximum number of canceled runs in the report to one worker. It exceeds what a worker of the highest concurrency has. Not
 * replicated.
 */
const CANCELED_RUNS_REPORTED_MAX = 20_000;

/** One of a queue's lists, with the rank and the tiebreak of a job in it. */
export type JobPosition = readonly [list: number, rank: number, tiebreak: number];

export function positionOfJob(job: records.JobRecord): JobPosition {
  return [records.listOf(job), records.rankOfJob(job), records.tiebreakOfJob(job)];
}

export type QueueLookup =
  /** In the settings, null stands for Infinity. */
  | { readonly kind: "counts" | "settings" | "activity" }
  /**
   * IDs and names have one character per byte. A wait lasts until the job has finished, or until its version is no longer
   * `version`. Its result omits a large payload.
   */
  | { readonly kind: "job"; readonly id: string; readonly version?: number | undefined }
  | { readonly kind: "groups" | "schedules" | "workers"; readonly from: string; readonly limit: number }
  | {
      readonly kind: "jobs";
      readonly lists: readonly number[];
      readonly after?: JobPosition | undefined;
      readonly limit: number;
      readonly isReversed?: boolean | undefined;
    }
  /** A WorkerState. A wait lasts until the worker is dead, or its version exceeds `version`. */
  | { readonly kind: "worker"; readonly lease: string; readonly version: number }
  /**
   * Whether the worker should claim, and when the first delayed job is due. A wait lasts until it is its turn. A worker with
   * its own clock passes `dueAt`, and also wakes if a job is due before that. One with a standing claim passes its lock,
   * and wakes with the job that it has started.
   */
  | {
      readonly kind: "claimable";
      readonly lease: string;
      readonly capacity: number;
      readonly wantsPoisonJobs: boolean;
      readonly dueAt?: number | undefined;
      readonly standingLock?: string | undefined;
    }
  | DetailLookup;

export interface JobCounts {
  readonly waiting: number;
  readonly delayed: number;
  readonly active: number;
  readonly completed: number;
  readonly failed: number;
  readonly canceled: number;
  readonly workers: number;
  readonly isPaused: boolean;
  /** When the oldest waiting job began to wait, on the cluster's wall clock. Absent if none waits. */
  readonly waitingSince?: number | undefined;
}

export interface SampledBacklog extends JobCounts {
  readonly sampledAt: number;
}

export interface LoggedActivity {
  readonly intervalMs: number;
  readonly intervals: readonly (RunCounts & { readonly startedAt: number })[];
  readonly backlog: readonly SampledBacklog[];
}

export interface FoundJob {
  readonly id: Uint8Array;
  /** It grows with every change. */
  readonly version: number;
  readonly record: records.JobRecord;
}

export interface FoundJobs {
  readonly jobs: readonly FoundJob[];
  readonly hasMore: boolean;
}

export interface WorkerState {
  readonly isAlive: boolean;
  readonly isUnconfirmed?: boolean | undefined;
  /** The tokens of its runs that have been canceled, and the sequence number of the last such change. */
  readonly canceled: readonly number[];
  readonly version: number;
}

/** Returns whether a parsed query, which may come from any client, is valid. */
export function isQueueLookup(parsed: object): boolean {
  const query = parsed as QueueLookup;
  const isLease = (lease: unknown): boolean => typeof lease === "string" && canonicalLease(lease) === lease;
  const isLimit = (limit: unknown): boolean => isCount(limit) && limit >= 1 && limit <= JOB_PAGE_JOBS_MAX;
  switch (query.kind) {
    case "counts":
    case "settings":
    case "activity":
      return true;
    case "groups":
    case "schedules":
    case "workers":
      return typeof query.from === "string" && query.from.length <= JOB_ID_BYTES_MAX && isLimit(query.limit);
    case "job":
      return (
        typeof query.id === "string" && query.id.length > 0 && query.id.length <= JOB_ID_BYTES_MAX && isCount(query.version ?? 0)
      );
    case "jobs": {
      const { lists, after, limit } = query;
      if (!Array.isArray(lists) || lists.length > records.CANCELED + 1 || !isLimit(limit)) return false;
      const isAfterValid = after === undefined || (Array.isArray(after) && after.length === 3 && after.every(Number.isFinite));
      return lists.every((list) => isCount(list) && list <= records.CANCELED) && isAfterValid;
    }
    case "worker":
      return isLease(query.lease) && isCount(query.version);
    case "claimable":
      return isLease(query.lease) && isClaimWait(query);
    default:
      return isDetailLookup(query);
  }
}

function isClaimWait(query: QueueLookup & { readonly kind: "claimable" }): boolean {
  const { capacity, wantsPoisonJobs, dueAt = 0, standingLock = "" } = query;
  const isLock = typeof standingLock === "string" && standingLock.length <= JOB_ID_BYTES_MAX;
  return isCount(capacity) && capacity > 0 && typeof wantsPoisonJobs === "boolean" && isCount(dueAt) && isLock;
}

export function countJobs(store: QueueStore, queue: StoredQueue | undefined): JobCounts {
  const count = (list: number, lastList?: number): number => (queue === undefined ? 0 : store.count(queue, list, lastList));
  return {
    waiting: count(records.READY, records.GROUPED),
    delayed: count(records.BLOCKED, records.DELAYED),
    active: count(records.ACTIVE, records.CANCELING),
    completed: count(records.COMPLETED),
    failed: count(records.FAILED),
    canceled: count(records.CANCELED),
    workers: queue === undefined ? 0 : store.countWorkers(queue),
    isPaused: queue?.settings.paused === 1,
    waitingSince: queue && findWaitingSince(store, queue),
  };
}

/**
 * Estimates when the oldest waiting job began to wait, from the first job of each priority and of each group. A retried job
 * keeps its position at the front, but its wait starts at the retry.
 */
function findWaitingSince(store: QueueStore, queue: StoredQueue): number | undefined {
  let since = Number.POSITIVE_INFINITY;
  for (let list = queue.id + records.READY; list <= queue.id + records.GROUPED; list++) {
    for (let i = 0, ref = store.records.seek(list); i < OLDEST_JOB_SEEKS_MAX && ref !== 0; i++) {
      since = Math.min(since, store.job(ref).readyAt);
      ref = store.records.seek(list, store.records.header(ref).rank + 1);
    }
  }
  return Number.isFinite(since) ? since : undefined;
}

export function readWorkerState(store: QueueStore, prefix: Uint8Array, lease: string): WorkerState {
  const queue = store.findQueue(prefix);
  const worker = store.findLiveWorker(prefix, lease);
  const canceled: number[] = [];
  let version = 0;
  while (queue !== undefined && worker !== undefined && canceled.length < CANCELED_RUNS_REPORTED_MAX) {
    const ref = store.firstJobOf(queue, records.CANCELING, worker, (canceled.at(-1) ?? 0) + 1);
    if (ref === 0) break;
    const { tiebreak: token } = store.records.header(ref);
    canceled.push(token);
    version = Math.max(version, store.records.sequenceOf(ref));
  }
  return { isAlive: worker !== undefined, isUnconfirmed: worker?.isUnconfirmed, canceled, version };
}

/** A caller that waits for a job has seen its payload, or has no use for it. */
export function withoutLargePayload(job: records.JobRecord): records.JobRecord {
  return job.payload.length > JOB_INLINE_BYTES_MAX ? { ...job, payload: EMPTY_BYTES } : job;
}

/** Encodes the result of a lookup that has found this job, or none. */
export function encodeFoundJob(id: Uint8Array, job: records.JobRecord | undefined, version = 0): Uint8Array {
  const writer = new ByteWriter();
  writer.u8(0);
  if (job !== undefined) writeFoundJob(writer, id, version, job);
  return writer.take();
}

function writeFoundJob(writer: ByteWriter, id: Uint8Array, version: number, job: records.JobRecord): void {
  writer.bytes(id);
  writer.f64(version);
  writer.bytes(encodeJob(job));
}

export function listJobs(store: QueueStore, queue: StoredQueue | undefined, query: QueueLookup & { kind: "jobs" }): Uint8Array {
  const writer = new ByteWriter();
  writer.u8(0);
  const all = store.records;
  const isReversed = query.isReversed === true;
  let count = 0;
  for (const list of queue === undefined ? [] : query.lists) {
    let [, rank, tiebreak] = query.after?.[0] === list ? query.after : [list, isReversed ? Infinity : -Infinity, 0];
    const next = (): RecordRef =>
      isReversed ? all.last(queue!.id + list, rank, tiebreak) : all.seek(queue!.id + list, rank, tiebreak + 1);
    for (let ref = next(); ref !== 0; ref = next(), count++) {
      if (count === query.limit || writer.length > JOB_PAGE_BYTES_MAX) {
        writer.setU8(0, 1);
        return writer.take();
      }
      const id = store.nameOf(queue!, ref);
      const job = store.job(ref);
      writeFoundJob(writer, id, store.values.versionOf(ref), job);
      ({ rank, tiebreak } = all.header(ref));
    }
  }
  return writer.take();
}

/** The jobs alias `bytes`. Returns undefined if they are malformed. */
export function decodeFoundJobs(bytes: Uint8Array): FoundJobs | undefined {
  const reader = new ByteReader().open(bytes);
  const hasMore = reader.flag();
  const jobs: FoundJob[] = [];
  while (reader.hasMore) {
    const id = reader.bytes();
    const version = reader.f64();
    const record = decodeJob(new ByteReader().open(reader.bytes()));
    if (record === undefined) return undefined;
    jobs.push({ id, version, record });
  }
  return reader.close() ? { jobs, hasMore } : undefined;
}
