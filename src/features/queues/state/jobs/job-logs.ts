/**
 * The logs of jobs. Each row is a record in a family of its own job (job-families.ts), so appending one rewrites neither the job
 * nor the other rows. Only the first row changes an unfinished job, which then names the family.
 *
 *   m SEQUENCE   the row's text. Its name is an f64, and its rank is that of a pending child.
 */
import * as records from "../records/queue-records.ts";
import { assert } from "../../../../core/assert.ts";
import { ByteWriter } from "../../../../core/bytes.ts";
import { HEADER_BYTES, recordBytes, recordKey } from "../../../../core/kv/unversioned/record-format.ts";
import type { LogChange, LogResult } from "../../commands/job-commands.ts";
import { JOB_LOG_BYTES_MAX } from "../../limits.ts";
import { type JobFamilies, rankOfChildren } from "./job-families.ts";
import { admitsOutput } from "../policies/queue-budget.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";

const rowName = new ByteWriter(8);

export function rankOfRows(log: number): number {
  return rankOfChildren(log, "pending");
}

export function countRows(store: QueueStore, queue: StoredQueue, log: number): number {
  return log === 0 ? 0 : store.records.countRank(queue.id + records.FAMILIES, rankOfRows(log));
}

export class JobLogs {
  readonly #store: QueueStore;
  readonly #families: JobFamilies;

  constructor(store: QueueStore, families: JobFamilies) {
    this.#store = store;
    this.#families = families;
  }

  /** A row that does not fit gets a status instead of a rejection, which clients would retry behind later rows. */
  apply(queue: StoredQueue, { id, row, maxRows }: LogChange): LogResult {
    const store = this.#store;
    const ref = store.findJob(queue.prefix, id);
    if (ref === 0) return { status: "missing", rows: 0, isTruncated: false };
    const job = store.job(ref);
    const isFirst = job.log === 0;
    const { isEntryFull } = store.context;
    if (isFirst && row === undefined) return { status: "done", rows: 0, isTruncated: false };
    const bytes = row === undefined ? 0 : recordBytes(queue.prefix.length + 2 + 8, HEADER_BYTES + row.length);
    const keepsAll = maxRows === Number.POSITIVE_INFINITY && store.context.featureLevel >= 2;
    const isFull = keepsAll && !isFirst && this.#families.sizeOf(queue, job.log) + bytes > JOB_LOG_BYTES_MAX;
    if (isFull || !admitsOutput(store, queue, { keys: 1, bytes }))
      return { status: "noSpace", rows: countRows(store, queue, job.log), isTruncated: isFull };
    if (isFirst) job.log = this.#families.create(queue);
    if (row !== undefined) this.#append(queue, job.log, row);
    const count = countRows(store, queue, job.log);
    const rows = this.#trim(queue, job.log, { count, addedBytes: bytes }, maxRows);
    const isRecharged = records.listOf(job) >= records.COMPLETED && !isEntryFull;
    if (isRecharged) job.familyBytes = this.#families.chargeOf(queue, job);
    if (isFirst || isRecharged) store.saveJob(queue, ref, job);
    return { status: "done", rows, isTruncated: rows < Math.min(count, maxRows) };
  }

  #append(queue: StoredQueue, log: number, row: Uint8Array): void {
    const { records: all } = this.#store;
    const writer = records.beginPlain(records.TYPE_CHILD, queue.id + records.FAMILIES, rankOfRows(log), all.sequence + 1);
    writer.raw(row);
    rowName.length = 0;
    rowName.f64(all.sequence + 1);
    all.put(recordKey(queue.prefix, records.TAG_LOG_ROW, rowName.written()), writer.written());
  }

  /** Removes the oldest rows beyond the limits, and returns how many are left. */
  #trim(queue: StoredQueue, log: number, { count, addedBytes }: Record<"count" | "addedBytes", number>, maxRows: number): number {
    const families = this.#families;
    const spareBytes = JOB_LOG_BYTES_MAX - families.sizeOf(queue, log);
    let growthBytes = addedBytes;
    let rows = count;
    for (; rows > maxRows || (rows > 0 && growthBytes > spareBytes); rows--) {
      const oldest = families.first(queue, log, "pending");
      assert(oldest !== 0, "a log has as many rows as it counts");
      growthBytes -= families.bytesOf(oldest);
      this.#store.records.delete(oldest);
    }
    families.resize(queue, log, growthBytes);
    return rows;
  }
}
