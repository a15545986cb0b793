/** The reads of slices of a queue's lists, and of single facts. Results are JSON, in which bytes have one character each. */
import { mapKey, mapKeyToBytes } from "../../../../core/bytes.ts";
import { isCount } from "../../../../core/count.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import { JOB_ID_BYTES_MAX, JOB_KEY_BYTES_MAX, JOB_PAGE_BYTES_MAX, JOB_PAGE_JOBS_MAX } from "../../limits.ts";
import { CHILD_STATES, rankOfChildren, type ChildState } from "../jobs/job-families.ts";
import type { EventPosition } from "./queue-events.ts";
import * as records from "../records/queue-records.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";
import { HEADER_BYTES } from "../../../../core/kv/unversioned/record-format.ts";
import { type RateWindow, readRateWindow } from "../runs/claim-rate-limit.ts";
import { type QueueSpace, readSpace } from "../policies/queue-budget.ts";
import { countRows, rankOfRows } from "../jobs/job-logs.ts";
import type { JobTransitions } from "../jobs/job-transitions.ts";

/** Maximum number of ranges in one lookup. Each takes a step per 64 jobs. */
export const LOOKUP_RANGES_MAX = 32;

/** The records of one of a queue's lists, from one rank through another. */
export type ListRange = readonly [list: number, rank: number, lastRank: number];

/** The parts of QueueMachine that these lookups read. */
interface QueueState {
  readonly store: QueueStore;
  readonly jobs: JobTransitions;
}

interface Slice {
  readonly offset: number;
  readonly limit: number;
}

export type DetailLookup =
  /** Counts the jobs in each range, and lists a slice of their concatenation. */
  | ({ readonly kind: "ranges"; readonly ranges: readonly ListRange[] } & Slice)
  /** Counts a job's children in each state, and lists a slice of those in one. */
  | ({ readonly kind: "children"; readonly id: string; readonly state: ChildState } & Slice)
  /** Counts the rows of a job's log, and lists those from `start` through `end`. A negative index counts from the last row. */
  | { readonly kind: "log"; readonly id: string; readonly start: number; readonly end: number }
  | { readonly kind: "deduplicationKey"; readonly key: string }
  | { readonly kind: "rateWindow" }
  | { readonly kind: "space" }
  /** An EventPage. Without `after`, it has only the current position. A wait lasts until there is an event. */
  | { readonly kind: "events"; readonly after?: EventPosition | undefined };

export interface DetailLookupResults {
  readonly ranges: {
    readonly counts: readonly number[];
    /** `time` is when the job finished, or else started, or else was added. A page may end before its limit. */
    readonly jobs: readonly { readonly id: string; readonly time: number; readonly isLocked: boolean }[];
  };
  readonly children: {
    readonly counts: Readonly<Record<ChildState, number>>;
    /** `value` is absent if there was no space for it. A page may end before its limit. */
    readonly children: readonly { readonly reference: string; readonly value?: string | undefined }[];
  };
  readonly deduplicationKey: { readonly id?: string | undefined };
  readonly rateWindow: RateWindow;
  readonly space: QueueSpace;
  readonly log: { readonly rows: readonly string[]; readonly count: number };
}

export function isDetailLookup(query: DetailLookup): boolean {
  const isName = (name: unknown, maxLength: number): boolean => typeof name === "string" && name.length <= maxLength;
  const isSlice = ({ offset, limit }: Slice): boolean => isCount(offset) && isCount(limit) && limit <= JOB_PAGE_JOBS_MAX;
  switch (query.kind) {
    case "ranges":
      return (
        Array.isArray(query.ranges) && query.ranges.length <= LOOKUP_RANGES_MAX && query.ranges.every(isRange) && isSlice(query)
      );
    case "children":
      return isName(query.id, JOB_ID_BYTES_MAX) && CHILD_STATES.includes(query.state) && isSlice(query);
    case "log":
      return isName(query.id, JOB_ID_BYTES_MAX) && Number.isInteger(query.start) && Number.isInteger(query.end);
    case "deduplicationKey":
      return isName(query.key, JOB_KEY_BYTES_MAX);
    case "rateWindow":
    case "space":
      return true;
    case "events":
      return query.after === undefined || (Array.isArray(query.after) && query.after.length === 2 && query.after.every(isCount));
    default:
      return false;
  }
}

function isRange(range: unknown): boolean {
  if (!Array.isArray(range) || range.length !== 3 || !range.every(Number.isFinite)) return false;
  const [list, rank, lastRank] = range as unknown as ListRange;
  return isCount(list) && list <= records.CANCELED && rank <= lastRank;
}

/** `clockMs` is the current reading of the lease clock. The store's own clocks show the time of the last entry. */
export function readDetail(
  machine: QueueState,
  queue: StoredQueue | undefined,
  query: Exclude<DetailLookup, { readonly kind: "events" }>,
  clockMs: number,
): DetailLookupResults[keyof DetailLookupResults] {
  const { store, jobs } = machine;
  const windowMs = store.data.windowMsAt(clockMs);
  switch (query.kind) {
    case "ranges":
      return queue === undefined ? { counts: query.ranges.map(() => 0), jobs: [] } : readRanges(store, queue, query, windowMs);
    case "children":
      return readChildren(machine, queue, query);
    case "log":
      return queue === undefined ? { rows: [], count: 0 } : readLog(store, queue, query);
    case "deduplicationKey": {
      const key = queue && jobs.keys.find(queue.prefix, mapKeyToBytes(query.key));
      return { id: key !== undefined && key.expiresAt > store.data.wallMsAt(clockMs) ? mapKey(key.job) : undefined };
    }
    case "space":
      return readSpace(store, queue);
    case "rateWindow":
      return queue === undefined ? { claims: 0, ttlMs: 0 } : readRateWindow(store, queue, windowMs);
  }
}

function readRanges(
  store: QueueStore,
  queue: StoredQueue,
  { ranges, offset, limit }: DetailLookup & { readonly kind: "ranges" },
  windowMs: number,
): DetailLookupResults["ranges"] {
  const counts = ranges.map(([list, rank, lastRank]) => store.records.countRank(queue.id + list, rank, lastRank));
  const jobs = [];
  let skipped = 0;
  for (const [at, [list, rank]] of ranges.entries()) {
    const start = Math.max(0, offset - skipped);
    for (const ref of slice(store, queue.id + list, rank, start, Math.min(counts[at]! - start, limit - jobs.length))) {
      const job = store.job(ref);
      const time = job.finishedAt || job.startedAt || job.addedAt;
      jobs.push({ id: mapKey(store.nameOf(queue, ref)), time, isLocked: records.isOwned(job, windowMs) });
    }
    skipped += counts[at]!;
  }
  return { counts, jobs };
}

function readChildren(
  { store, jobs }: QueueState,
  queue: StoredQueue | undefined,
  { id, state, offset, limit }: DetailLookup & { readonly kind: "children" },
): DetailLookupResults["children"] {
  const parent = queue === undefined ? 0 : store.findJob(queue.prefix, mapKeyToBytes(id));
  const family = parent === 0 ? 0 : store.job(parent).family;
  const counts = { pending: 0, completed: 0, ignored: 0, failed: 0 };
  if (queue === undefined || family === 0) return { counts, children: [] };
  const list = queue.id + records.FAMILIES;
  for (const each of CHILD_STATES) counts[each] = store.records.countRank(list, rankOfChildren(family, each));
  const children = [];
  let bytes = 0;
  for (const ref of slice(store, list, rankOfChildren(family, state), offset, Math.min(counts[state] - offset, limit))) {
    const { reference, value, isDropped } = jobs.flows.families.read(queue, ref);
    bytes += reference.length + value.length;
    // JSON takes two bytes for most of those that it does not copy.
    if (children.length > 0 && 2 * bytes > JOB_PAGE_BYTES_MAX) break;
    children.push({ reference: mapKey(reference), value: isDropped ? undefined : mapKey(value) });
  }
  return { counts, children };
}

/** JOB_LOG_BYTES_MAX bounds the result. */
function readLog(
  store: QueueStore,
  queue: StoredQueue,
  { id, start, end }: DetailLookup & { readonly kind: "log" },
): DetailLookupResults["log"] {
  const ref = store.findJob(queue.prefix, mapKeyToBytes(id));
  const log = ref === 0 ? 0 : store.job(ref).log;
  const count = countRows(store, queue, log);
  const first = Math.max(0, start < 0 ? count + start : start);
  const last = Math.min(count - 1, end < 0 ? count + end : end);
  const refs = slice(store, queue.id + records.FAMILIES, rankOfRows(log), first, last - first + 1);
  return { rows: Array.from(refs, (row) => mapKey(store.records.value(row).subarray(HEADER_BYTES))), count };
}

/** The list must have that many records. */
function* slice({ records: all }: QueueStore, list: number, rank: number, offset: number, count: number): Generator<RecordRef> {
  for (let i = 0, ref = count > 0 ? all.seekOffset(list, rank, offset) : 0; i < count && ref !== 0; i++) {
    yield ref;
    const position = all.header(ref);
    ref = all.seek(list, position.rank, position.tiebreak + 1);
  }
}
