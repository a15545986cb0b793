/**
 * The reads of a queue. A query is JSON, and so is a result, except for jobs:
 *
 *   u8 hasMore | ( bytes id | bytes record | bytes payload ) ...
 *
 * Only the current state can be read, and only between entries, because the lists have no versions.
 */
import { ByteReader } from "../../byte-reader.ts";
import { ByteWriter } from "../../bytes.ts";
import { isCount } from "../../count.ts";
import { JOB_ID_BYTES_MAX, JOB_PAGE_BYTES_MAX, JOB_PAGE_JOBS_MAX } from "../../limits.ts";
import type { JobCounts } from "../../listings.ts";
import { canonicalLease } from "../table/lease-id.ts";
import * as records from "./queue-records.ts";
import type { JobRecord } from "./queue-records.ts";
import type { QueueStore, StoredQueue } from "./queue-store.ts";

/** One of a queue's lists, with the rank and the tiebreak of a job in it. */
export type JobPosition = readonly [list: number, rank: number, tiebreak: number];

export type QueueLookup =
  /** In the settings, null stands for Infinity. */
  | { readonly kind: "counts" | "settings" }
  /** `id` has one character per byte. A wait lasts until the job has finished, and its result omits a large payload. */
  | { readonly kind: "job"; readonly id: string }
  | { readonly kind: "jobs"; readonly lists: readonly number[]; readonly after?: JobPosition | undefined; readonly limit: number }
  /** Whether the worker is alive. A wait lasts until it is not. */
  | { readonly kind: "worker"; readonly lease: string }
  /** Whether the worker should claim. A wait lasts until it is this worker's turn. */
  | { readonly kind: "claimable"; readonly lease: string; readonly capacity: number; readonly wantsSuspect: boolean };

export interface FoundJob {
  readonly id: Uint8Array;
  readonly record: JobRecord;
  readonly payload: Uint8Array;
}

export interface FoundJobs {
  readonly jobs: readonly FoundJob[];
  readonly hasMore: boolean;
}

const EMPTY = new Uint8Array(0);

/** Returns whether a parsed query, which may come from any client, is valid. */
export function isQueueLookup(query: QueueLookup): boolean {
  const isLease = (lease: unknown): boolean => typeof lease === "string" && canonicalLease(lease) === lease;
  switch (query.kind) {
    case "counts":
    case "settings":
      return true;
    case "job":
      return typeof query.id === "string" && query.id.length > 0 && query.id.length <= JOB_ID_BYTES_MAX;
    case "jobs": {
      const { lists, after, limit } = query;
      if (!Array.isArray(lists) || lists.length > records.FAILED + 1 || !isCount(limit) || limit < 1) return false;
      const isAfterValid = after === undefined || (Array.isArray(after) && after.length === 3 && after.every(Number.isFinite));
      return limit <= JOB_PAGE_JOBS_MAX && lists.every((list) => isCount(list) && list <= records.FAILED) && isAfterValid;
    }
    case "worker":
      return isLease(query.lease);
    case "claimable":
      return isLease(query.lease) && isCount(query.capacity) && query.capacity > 0 && typeof query.wantsSuspect === "boolean";
    default:
      return false;
  }
}

export function countJobs(store: QueueStore, queue: StoredQueue | undefined): JobCounts {
  const count = (list: number): number => (queue === undefined ? 0 : store.count(queue, list));
  return {
    waiting: count(records.READY) + count(records.SUSPECT),
    delayed: count(records.DELAYED),
    active: count(records.ACTIVE),
    completed: count(records.COMPLETED),
    failed: count(records.FAILED),
    workers: queue === undefined ? 0 : store.countWorkers(queue),
    isPaused: queue?.settings.paused === 1,
  };
}

/** Encodes the result of a lookup that has found this job, or none. */
export function encodeFoundJob(id: Uint8Array, job: JobRecord | undefined, payload: Uint8Array = EMPTY): Uint8Array {
  const writer = new ByteWriter();
  writer.u8(0);
  if (job !== undefined) for (const bytes of [id, records.encodeJob(job), payload]) writer.bytes(bytes);
  return writer.take();
}

export function listJobs(store: QueueStore, queue: StoredQueue | undefined, query: QueueLookup & { kind: "jobs" }): Uint8Array {
  const writer = new ByteWriter();
  writer.u8(0);
  let count = 0;
  for (const list of queue === undefined ? [] : query.lists) {
    let [, rank, tiebreak] = query.after?.[0] === list ? query.after : [list, -Infinity, 0];
    for (let ref; (ref = store.records.seek(queue!.id + list, rank, tiebreak + 1)) !== 0; count++) {
      if (count === query.limit || writer.length > JOB_PAGE_BYTES_MAX) {
        writer.setU8(0, 1);
        return writer.take();
      }
      const [id, job] = [store.jobId(queue!, ref), store.job(ref)];
      for (const bytes of [id, store.records.value(ref), job.extraBytes === 0 ? EMPTY : store.payload(queue!, id, job)])
        writer.bytes(bytes);
      ({ rank, tiebreak } = job);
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
    const [id, record, payload] = [reader.bytes(), records.decodeJob(new ByteReader().open(reader.bytes())), reader.bytes()];
    if (record === undefined) return undefined;
    jobs.push({ id, record, payload: record.extraBytes === 0 ? record.payload : payload });
  }
  return reader.close() ? { jobs, hasMore } : undefined;
}
