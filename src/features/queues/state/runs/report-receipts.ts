/**
 * The results of recent reports, so that a worker that repeats one gets the same result, whatever has become of its job.
 * A receipt has the layout of a deduplication key (deduplication-keys.ts), and expires with the throttles:
 *
 *   k 0xff LEASE TOKEN   bytes result | no bytes. Its name has the lease's 16 digits, and the token in decimal.
 *
 * The job's record could not serve as a receipt, because it may be gone or claimed again. Keeping the lease instead would count
 * against the limits on leases, and list finished claims as workers.
 */
import { EMPTY_BYTES, mapKeyToBytes, prefixEnd } from "../../../../core/bytes.ts";
import { openRecord, recordBytes, recordKey } from "../../../../core/kv/unversioned/record-format.ts";
import { JOB_ID_BYTES_MAX, QUEUE_MAINTENANCE_STEP_JOBS } from "../../limits.ts";
import { DEDUPLICATION_KEY_BYTES } from "../jobs/deduplication-keys.ts";
import { beginPlain, TYPE_QUEUE_METADATA, DEDUPLICATION_KEYS, TAG_KEY } from "../records/queue-records.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";
import { assert } from "../../../../core/assert.ts";
import type { RunReport } from "../../commands/run-commands.ts";
import { admitsGrowth } from "../policies/queue-budget.ts";

/** It outlasts a failover and several timeouts of an HTTP client. Replicated. */
const RECEIPT_TTL_MS = 300_000;
/** A queue's receipts take at most this share of the quota, and of each user or prefix limit. Replicated. */
const RECEIPT_SHARE = 1 / 16;
const RECEIPT_MODE = 0xff;

export class ReportReceipts {
  readonly #store: QueueStore;

  constructor(store: QueueStore) {
    this.#store = store;
  }

  find(prefix: Uint8Array, report: RunReport): Uint8Array | undefined {
    const { records, wallMs } = this.#store;
    const ref = records.find(recordKey(prefix, TAG_KEY, nameOf(report)));
    if (ref === 0) return undefined;
    const reader = records.read(ref);
    const { rank: expiresAt } = openRecord(reader);
    return expiresAt > wallMs ? reader.bytes() : undefined;
  }

  /** Without space for another receipt, it replaces the oldest. */
  add(queue: StoredQueue, report: RunReport, result: Uint8Array): void {
    const store = this.#store;
    const name = nameOf(report);
    assert(
      result.length > 0 && result.length <= JOB_ID_BYTES_MAX,
      "a receipt is valid as a deduplication key, so it can be restored",
    );
    const bytes = recordBytes(queue.prefix.length + 2 + name.length, DEDUPLICATION_KEY_BYTES + result.length);
    const start = recordKey(queue.prefix, TAG_KEY, name.subarray(0, 1));
    const count = store.records.table!.count({ start, end: prefixEnd(start) });
    const limits = [{ maxBytes: store.records.quotaBytes }, ...store.usageLimitsOf(queue, store.context.user)];
    const isWithinShare = ({ maxKeys = Infinity, maxBytes = Infinity }): boolean =>
      count < RECEIPT_SHARE * Math.min(maxKeys, maxBytes / bytes);
    const hasSpace = limits.every(isWithinShare) && admitsGrowth(store, queue, { keys: 1, bytes });
    if (!hasSpace && !this.#deleteOldest(queue)) return;
    const expiresAt = store.wallMs + RECEIPT_TTL_MS;
    const writer = beginPlain(TYPE_QUEUE_METADATA, queue.id + DEDUPLICATION_KEYS, expiresAt, store.records.sequence + 1);
    writer.bytes(result);
    writer.bytes(EMPTY_BYTES);
    store.records.put(recordKey(queue.prefix, TAG_KEY, name), writer.written());
  }

  /** Returns false if there is none among the keys that expire first. */
  #deleteOldest(queue: StoredQueue): boolean {
    const { records } = this.#store;
    const list = queue.id + DEDUPLICATION_KEYS;
    for (let i = 0, ref = records.seek(list); i < QUEUE_MAINTENANCE_STEP_JOBS && ref !== 0; i++) {
      if (this.#store.nameOf(queue, ref)[0] === RECEIPT_MODE) {
        records.delete(ref);
        return true;
      }
      const { rank, tiebreak } = records.header(ref);
      ref = records.seek(list, rank, tiebreak + 1);
    }
    return false;
  }
}

function nameOf({ lease, token }: RunReport): Uint8Array {
  return mapKeyToBytes(`${String.fromCharCode(RECEIPT_MODE)}${lease}${token}`);
}
