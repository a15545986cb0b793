/** Validates the records of queues in a snapshot. */
import { mapKey } from "../../../../core/bytes.ts";
import { isCount } from "../../../../core/count.ts";
import { canonicalLease, leaseHigh, leaseLow } from "../../../../core/kv/table/lease-id.ts";
import * as format from "../../../../core/kv/unversioned/record-format.ts";
import { decodeKey } from "../jobs/deduplication-keys.ts";
import { decodeJobReference } from "../../commands/job-reference.ts";
import { FAMILY_ID_BYTES } from "../jobs/job-families.ts";
import { decodeJobGroup } from "../policies/job-groups.ts";
import * as records from "./queue-records.ts";
import { decodeSchedule } from "../policies/stored-schedules.ts";
import { JOB_ID_BYTES_MAX, JOB_KEY_BYTES_MAX } from "../../limits.ts";
import type { RecordValidator } from "../../../../core/kv/state/feature-machine.ts";
import { decodeGroupShare } from "../policies/group-shares.ts";
import { decodeJob } from "./job-record.ts";
import { JOB_VALUES } from "./job-values.ts";

/** Returns whether a waiting job is where its fields put it. Some commands rewrite it in place. */
function isInPosition(job: records.JobRecord, { rank, tiebreak }: format.RecordHeader): boolean {
  const list = records.listOf(job);
  if (list !== records.GROUPED && records.isPoison(job) !== (list === records.POISON)) return false;
  return job.order !== 0 && job.order === tiebreak && records.rankOfJob(job) === rank && !job.holdsSlot;
}

function isJobRecord(record: format.SnapshotRecord): boolean {
  const { header } = record;
  const job = decodeJob(record.read());
  if (job === undefined || header.type !== records.typeOfJob(job)) return false;
  const list = records.listOf(job);
  if ((job.holdsSlot || job.isCharged) && job.group.length === 0) return false;
  if (list <= records.GROUPED && ((list === records.GROUPED) !== job.group.length > 0 || !isInPosition(job, header)))
    return false;
  if (list >= records.COMPLETED && (job.holdsSlot || job.isCharged || job.workerId !== 0)) return false;
  if (job.lockedUntil > 0 && !records.isRunningList(list)) return false;
  // A later job would get the same order.
  if (Math.abs(job.order) > record.kv.modRevision) return false;
  return [Math.abs(job.order), job.addedAt, job.readyAt, job.startedAt, job.finishedAt, Math.abs(job.priority)].every(isCount);
}

/** Returns whether the record is a queue's, and has the type, the list and the body that its tag calls for. */
function isQueueRecord(record: format.SnapshotRecord): boolean {
  const { tag, nameBytes, header } = record;
  const { type, list, tiebreak } = header;
  const reader = record.read();
  const isSingleton = nameBytes === 0 && tiebreak > 0 && tiebreak % format.LISTS_PER_PREFIX === 0;
  const hasName = nameBytes > 0 && nameBytes <= (tag === records.TAG_KEY ? JOB_KEY_BYTES_MAX : JOB_ID_BYTES_MAX);
  const own = hasName && list >= format.LISTS_PER_PREFIX ? records.listOf(header) : -1;
  const isRanking = (shared: number): boolean => isSingleton && type === records.TYPE_RANKING && list === shared;
  const isMetadata = (first: number, last = first): boolean =>
    type === records.TYPE_QUEUE_METADATA && own >= first && own <= last;
  switch (tag) {
    case records.TAG_QUEUE:
      return (
        isSingleton && type === records.TYPE_QUEUE && list === format.WALL_TIMERS && records.decodeQueue(reader) !== undefined
      );
    case records.TAG_JOB:
      return own >= 0 && own <= records.CANCELED && isJobRecord(record);
    case records.TAG_LOG_ROW:
      return type === records.TYPE_CHILD && own === records.FAMILIES && isCount(header.rank);
    case records.TAG_WORKER: {
      const isListed = list === format.LEASED_RECORDS || list === records.DEAD_WORKERS;
      return hasName && type === records.TYPE_WORKER && isListed && isCount(records.decodeWorker(reader)?.id);
    }
    case records.TAG_CLAIM_LOG:
      return isSingleton && type === records.TYPE_CLAIM_LOG && list === format.WINDOW_TIMERS && !!records.decodeClaimLog(reader);
    case records.TAG_COMPLETED_SIZE:
      return isRanking(records.COMPLETED_SIZES);
    case records.TAG_FAILED_SIZE:
      return isRanking(records.FAILED_SIZES);
    case records.TAG_SCHEDULE_TIMER:
      return isRanking(records.SCHEDULE_TIMERS);
    case records.TAG_GROUP_TIMER:
      return (
        nameBytes === 0 &&
        type === records.TYPE_RANKING &&
        list === format.WINDOW_TIMERS &&
        (tiebreak + 1) % format.LISTS_PER_PREFIX === 0
      );
    case records.TAG_GROUP:
      return isMetadata(records.READY_GROUPS, records.IDLE_GROUPS) && decodeJobGroup(reader) !== undefined;
    case records.TAG_GROUP_SHARE:
      return hasName && type === records.TYPE_QUEUE_METADATA && list === format.NO_LIST && !!decodeGroupShare(reader);
    case records.TAG_KEY:
      return isMetadata(records.DEDUPLICATION_KEYS) && decodeKey(reader) !== undefined;
    case records.TAG_CHILD: {
      const isListed = list >= format.LISTS_PER_PREFIX && records.listOf(header) === records.FAMILIES && isCount(header.rank);
      const child = record.name.subarray(FAMILY_ID_BYTES);
      const isNamed = nameBytes === FAMILY_ID_BYTES || decodeJobReference(child) !== undefined;
      return type === records.TYPE_CHILD && isListed && isNamed;
    }
    case records.TAG_SCHEDULE:
      return isMetadata(records.SCHEDULES) && decodeSchedule(reader) !== undefined;
    default:
      return (
        hasName && type === records.TYPE_JOB_VALUE && list === format.NO_LIST && tag! - records.TAG_FIRST_VALUE in JOB_VALUES
      );
  }
}

/**
 * Also rejects the records that are valid by themselves, but would make a later write take another record's position. One per
 * restore.
 */
export class QueueRecordValidator implements RecordValidator {
  readonly isValid: RecordValidator["isValid"] = isQueueRecord;
  /** The prefix of each queue, by its ID. */
  readonly #prefixes = new Map<number, string>();

  /** That of a waiting job is its order. */
  hasSignedTiebreak(header: format.RecordHeader): boolean {
    return header.type === records.TYPE_UNFINISHED_JOB && records.listOf(header) <= records.GROUPED;
  }

  accepts(record: format.SnapshotRecord): boolean {
    const { key, modRevision } = record.kv;
    const { type, list, rank, tiebreak } = record.header;
    switch (type) {
      case records.TYPE_WORKER: {
        const lease = mapKey(record.name);
        if (canonicalLease(lease) !== lease) return false;
        return list !== format.LEASED_RECORDS || (rank === leaseHigh(lease) && tiebreak === leaseLow(lease));
      }
      case records.TYPE_QUEUE:
      case records.TYPE_CLAIM_LOG:
      case records.TYPE_RANKING: {
        const prefix = mapKey(format.splitRecordKey(key).prefix);
        const id = type === records.TYPE_RANKING && list === format.WINDOW_TIMERS ? tiebreak + 1 : tiebreak;
        if (!this.#prefixes.has(id)) this.#prefixes.set(id, prefix);
        return id <= modRevision && this.#prefixes.get(id) === prefix;
      }
      default:
        return true;
    }
  }
}
