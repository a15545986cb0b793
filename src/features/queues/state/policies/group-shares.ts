/**
 * Keeps one group from filling its queue's backlog. The first half of the backlog, in jobs and in bytes, is open to all. A job
 * that is added beyond that is charged to its group until it finishes, and a group may be charged only as much as remains free. A
 * runaway group thus stops at three quarters, and a second one at seven eighths.
 *
 *   b NAME   f64 jobs | f64 bytes. It is in no list, and exists while one of the group's jobs is charged.
 */
import type { ByteReader } from "../../../../core/byte-reader.ts";
import { isCount } from "../../../../core/count.ts";
import type { CommandRejection } from "../../../../core/kv/rejections.ts";
import { NO_LIST, openRecord, recordBytes, recordKey } from "../../../../core/kv/unversioned/record-format.ts";
import { maxQueueBytes } from "./queue-budget.ts";
import * as records from "../records/queue-records.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";
import { assert } from "../../../../core/assert.ts";
import { JOB_FIXED_BYTES } from "../records/job-record.ts";

type GroupShare = Readonly<Record<"jobs" | "bytes", number>>;

export function decodeGroupShare(reader: ByteReader): GroupShare | undefined {
  openRecord(reader);
  const jobs = reader.f64();
  const bytes = reader.f64();
  return reader.close() && isCount(jobs) && isCount(bytes) ? { jobs, bytes } : undefined;
}

export class GroupShares {
  readonly #store: QueueStore;

  constructor(store: QueueStore) {
    this.#store = store;
  }

  /** Returns why the group may not grow by this much, although its queue may. */
  check(queue: StoredQueue, group: Uint8Array, maxBacklog: number, growthBytes: number): CommandRejection | undefined {
    const share = this.#isCrowded(queue, group, maxBacklog) ? this.#find(queue, group) : undefined;
    if (share === undefined) return undefined;
    if (share.jobs >= maxBacklog - this.#backlog(queue)) return { code: "maxBacklog", max: maxBacklog };
    if (share.bytes + growthBytes <= this.#freeBytes(queue)) return undefined;
    return { code: "queueShare", max: maxQueueBytes(this.#store.data.budget, 0) };
  }

  /** Returns whether the group's jobs would now grow into the second half of the queue's space. */
  isShortOfSpace(queue: StoredQueue, group: Uint8Array): boolean {
    return group.length > 0 && this.#store.usedBytes(queue) > this.#freeBytes(queue);
  }

  /** Call it before a new job is written. */
  charge(queue: StoredQueue, id: Uint8Array, job: records.JobRecord): void {
    assert(!job.isCharged, "a job is charged to its group once");
    job.isCharged = this.#isCrowded(queue, job.group, queue.settings.maxBacklog);
    if (job.isCharged) this.#account(queue, id, job, 1);
  }

  /** Call it while the job still has its payload. */
  refund(queue: StoredQueue, id: Uint8Array, job: records.JobRecord): void {
    if (job.isCharged) this.#account(queue, id, job, -1);
    job.isCharged = false;
  }

  #isCrowded(queue: StoredQueue, group: Uint8Array, maxBacklog: number): boolean {
    if (group.length === 0) return false;
    return this.#backlog(queue) + 1 > maxBacklog / 2 || this.isShortOfSpace(queue, group);
  }

  #backlog(queue: StoredQueue): number {
    return this.#store.count(queue, records.READY, records.DELAYED);
  }

  /** Returns how much the queue may still grow. Each byte that it adds also lowers its limit by two (maxQueueBytes). */
  #freeBytes(queue: StoredQueue): number {
    return (maxQueueBytes(this.#store.data.budget, 0) - this.#store.usedBytes(queue)) / 3;
  }

  #find({ prefix }: StoredQueue, group: Uint8Array): GroupShare | undefined {
    const ref = this.#store.records.find(recordKey(prefix, records.TAG_GROUP_SHARE, group));
    return ref === 0 ? undefined : decodeGroupShare(this.#store.records.read(ref));
  }

  /** A job's size includes its key's record, and nothing that changes while it is unfinished. */
  #account(queue: StoredQueue, id: Uint8Array, job: records.JobRecord, sign: 1 | -1): void {
    assert(job.group.length > 0, "only a job of a group is charged");
    const { jobs, bytes } = this.#find(queue, job.group) ?? { jobs: 0, bytes: 0 };
    const key = recordKey(queue.prefix, records.TAG_GROUP_SHARE, job.group);
    if (jobs + sign <= 0) return this.#store.deleteIfPresent(key);
    const valueBytes = JOB_FIXED_BYTES + job.key.length + job.options.length + job.payload.length + job.metadata.length;
    const keyBytes = job.key.length === 0 ? 0 : recordBytes(key.length, job.key.length + id.length);
    const writer = records.beginPlain(records.TYPE_QUEUE_METADATA, NO_LIST, 0, 0);
    writer.f64(jobs + sign);
    writer.f64(Math.max(0, bytes + sign * (recordBytes(key.length + id.length, valueBytes) + keyBytes)));
    this.#store.records.put(key, writer.written());
  }
}
