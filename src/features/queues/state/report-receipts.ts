/**
 * The results of recent reports, so that a worker that repeats one gets the same result, whatever has become of its job.
 * A receipt is stored and expires like a throttle (deduplication-keys.ts), with the ackAndClaim's result in place of a job:
 *
 *   k 0xff LEASE TOKEN   The lease's 16 digits, and the token in decimal.
 */
import { EMPTY_BYTES, mapKeyToBytes, prefixEnd } from "../../../core/bytes.ts";
import { recordBytes, recordKey } from "../../../core/kv/unversioned/record-format.ts";
import { QUEUE_MAINTENANCE_STEP_JOBS } from "../limits.ts";
import { DEDUPLICATION_KEY_BYTES, type DeduplicationKeys } from "./deduplication-keys.ts";
import { DEDUPLICATION_KEYS, TAG_KEY } from "./queue-records.ts";
import type { QueueStore, StoredQueue } from "./queue-store.ts";
import type { RunReport } from "../commands/queue-command.ts";

/** It outlasts a failover and several timeouts of an HTTP client. Replicated. */
const RECEIPT_TTL_MS = 300_000;
/** A queue's receipts take at most this share of the quota, and of each user or prefix limit. Replicated. */
const RECEIPT_SHARE = 1 / 16;
const RECEIPT_MODE = 0xff;

export class ReportReceipts {
  readonly #store: QueueStore;
  readonly #keys: DeduplicationKeys;

  constructor(store: QueueStore, keys: DeduplicationKeys) {
    this.#store = store;
    this.#keys = keys;
  }

  find(prefix: Uint8Array, report: RunReport): Uint8Array | undefined {
    return this.#keys.find(prefix, nameOf(report))?.job;
  }

  /** Without space for another receipt, it replaces the oldest. `fits` returns whether the queue may grow by so many bytes. */
  add(queue: StoredQueue, report: RunReport, result: Uint8Array, fits: (bytes: number) => boolean): void {
    const store = this.#store;
    const name = nameOf(report);
    const bytes = recordBytes(queue.prefix.length + 2 + name.length, DEDUPLICATION_KEY_BYTES + result.length);
    const start = recordKey(queue.prefix, TAG_KEY, name.subarray(0, 1));
    const count = store.records.table!.count({ start, end: prefixEnd(start) });
    const limits = [{ maxBytes: store.records.quotaBytes }, ...store.usageLimitsOf(queue, store.context.user)];
    const isWithinShare = ({ maxKeys = Infinity, maxBytes = Infinity }): boolean =>
      count < RECEIPT_SHARE * Math.min(maxKeys, maxBytes / bytes);
    if ((limits.every(isWithinShare) && fits(bytes)) || this.#deleteOldest(queue))
      this.#keys.put(queue, name, result, EMPTY_BYTES, store.wallMs + RECEIPT_TTL_MS);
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
