/**
 * Rejects the records of a snapshot that are valid by themselves (queue-records.ts), but would make a later write take
 * another record's position in a list.
 */
import { mapKey } from "../../bytes.ts";
import { canonicalLease, leaseHigh, leaseLow } from "../table/lease-id.ts";
import type { UnpackedKv } from "../table/packed-kv.ts";
import * as format from "../unversioned/record-format.ts";
import { orderOfJob } from "./queue-records.ts";

/** One per restore. */
export class QueueRecordChecker {
  /** The prefix of each queue, by its ID. */
  readonly #owners = new Map<number, string>();

  accepts({ key, value, modRevision }: UnpackedKv): boolean {
    const { type, list, rank, tiebreak } = format.headerOf(value);
    switch (type) {
      case format.TYPE_UNFINISHED_JOB:
        return orderOfJob(value) <= modRevision;
      case format.TYPE_WORKER: {
        const lease = mapKey(format.splitRecordKey(key).name);
        if (canonicalLease(lease) !== lease) return false;
        return list !== format.LIVE_WORKERS || (rank === leaseHigh(lease) && tiebreak === leaseLow(lease));
      }
      case format.TYPE_QUEUE:
      case format.TYPE_CLAIM_LOG:
      case format.TYPE_RETAINED_SIZE: {
        const owner = mapKey(format.splitRecordKey(key).owner);
        if (!this.#owners.has(tiebreak)) this.#owners.set(tiebreak, owner);
        return this.#owners.get(tiebreak) === owner;
      }
      default:
        return true;
    }
  }
}
