/** The reads of slices of a queue's lists, and of single facts. Results are JSON, in which bytes have one character each. */
import { mapKey, mapKeyToBytes } from "../../../../core/bytes.ts";
import { isCount } from "../../../../core/count.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import { JOB_ID_BYTES_MAX, JOB_KEY_BYTES_MAX, JOB_PAGE_BYTES_MAX, JOB_PAGE_IDS_MAX } from "../../limits.ts";
import { CHILD_STATES, rankOfChildren, type ChildState } from "../jobs/job-families.ts";
import type { EventPosition } from "./queue-events.ts";
import * as records from "../records/queue-records.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";
import { HEADER_BYTES } from "../../../../core/kv/unversioned/record-format.ts";
import { type RateWindow, readRateWindow } from "../runs/claim-rate-limit.ts";
import { type QueueSpace, readSpace } from "../policies/queue-budget.ts";
import { countRows, rankOfRows } from "../jobs/job-logs.ts";
import type { JobTransitions } from "../jobs/job-transitions.ts";
import {
  isSliceLookup,
  readSlices,
  readSpans,
  resolveIndexes,
  type SliceLookup,
  type SliceLookupResults,
} from "./list-slices.ts";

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
  | SliceLookup
  /** Counts a job's children in each state, and lists a slice of those in one. `after` continues a page instead of `offset`. */
  | ({ readonly kind: "children"; readonly id: string; readonly state: ChildState; readonly after?: number | undefined } & Slice)
  /** Counts the rows of a job's log, and lists those from `start` through `end`. A negative index counts from the last row. */
  | { readonly kind: "log"; readonly id: string; readonly start: number; readonly end: number }
  | { readonly kind: "deduplicationKey"; readonly key: string }
  | { readonly kind: "rateWindow" }
  | { readonly kind: "space" }
  /** An EventPage. Without `after`, it has only the current position. A wait lasts until there is an event. */
  | { readonly kind: "events"; readonly after?: EventPosition | undefined };

export interface DetailLookupResults extends SliceLookupResults {
  readonly children: {
    readonly counts: Readonly<Record<ChildState, number>>;
    /** `value` is absent if there was no space for it. A page may end before its limit. */
    readonly children: readonly { readonly reference: string; readonly value?: string | undefined }[];
    /** Set if more children follow. */
    readonly after?: number | undefined;
  };
  readonly deduplicationKey: { readonly id?: string | undefined };
  readonly rateWindow: RateWindow;
  readonly space: QueueSpace;
  readonly log: { readonly rows: readonly string[]; readonly count: number };
}

export function isDetailLookup(query: DetailLookup): boolean {
  const isName = (name: unknown, maxLength: number): boolean => typeof name === "string" && name.length <= maxLength;
  const isSlice = ({ offset, limit }: Slice): boolean => isCount(offset) && isCount(limit) && limit <= JOB_PAGE_IDS_MAX;
  switch (query.kind) {
    case "slices":
    case "spans":
      return isSliceLookup(query);
    case "children":
      return (
        isName(query.id, JOB_ID_BYTES_MAX) && CHILD_STATES.includes(query.state) && isSlice(query) && isCount(query.after ?? 0)
      );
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
    case "slices":
      return readSlices(store, queue, query, windowMs);
    case "spans":
      return readSpans(store, queue, query, windowMs);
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

function readChildren(
  { store, jobs }: QueueState,
  queue: StoredQueue | undefined,
  { id, state, offset, limit, after }: DetailLookup & { readonly kind: "children" },
): DetailLookupResults["children"] {
  const parent = queue === undefined ? 0 : store.findJob(queue.prefix, mapKeyToBytes(id));
  const family = parent === 0 ? 0 : store.job(parent).family;
  const counts = { pending: 0, completed: 0, ignored: 0, failed: 0 };
  if (queue === undefined || family === 0) return { counts, children: [] };
  const list = queue.id + records.FAMILIES;
  for (const each of CHILD_STATES) counts[each] = store.records.countRank(list, rankOfChildren(family, each));
  const children = [];
  let bytes = 0;
  const rank = rankOfChildren(family, state);
  let last = after;
  let ref = after === undefined ? store.records.seekOffset(list, rank, offset) : store.records.seek(list, rank, after + 1);
  while (ref !== 0 && store.records.header(ref).rank === rank) {
    const { reference, value, isDropped } = jobs.flows.families.read(queue, ref);
    bytes += reference.length + value.length;
    // JSON takes two bytes for most of those that it does not copy.
    if (children.length === limit || (children.length > 0 && 2 * bytes > JOB_PAGE_BYTES_MAX))
      return { counts, children, after: last };
    children.push({ reference: mapKey(reference), value: isDropped ? undefined : mapKey(value) });
    last = store.records.header(ref).tiebreak;
    ref = store.records.seek(list, rank, last + 1);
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
  const { first, last } = resolveIndexes({ start, end }, count);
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
