/**
 * Counts and lists slices of a queue's lists, all from one state.
 *
 * One lookup resolves every slice into *spans*, which have the positions of their first and last jobs. It lists as many jobs as a
 * page holds, and returns the remaining spans for further lookups. Unlike offsets, positions do not shift, so those find exactly
 * the jobs that have not moved meanwhile.
 */
import { mapKey } from "../../../../core/bytes.ts";
import { isCount } from "../../../../core/count.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import { JOB_PAGE_BYTES_MAX, JOB_PAGE_IDS_MAX, JOB_PAGE_JOBS_MAX } from "../../limits.ts";
import { CANCELED, isOwned } from "../records/queue-records.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";

/** Limits on the slices of one lookup, and on the ranges of each. A range takes a step per 64 jobs. */
export const LOOKUP_SLICES_MAX = 32;
const SLICE_RANGES_MAX = 4;

/** The jobs of one of a queue's lists, from one rank through another. */
export type ListRange = readonly [list: number, rank: number, lastRank: number];
type ListSpan = readonly [list: number, rank: number, tiebreak: number, lastRank: number, lastTiebreak: number];

/** The jobs from `start` through `end` in the concatenation of the ranges. A negative index counts from the last job. */
export interface ListSlice {
  readonly ranges: readonly ListRange[];
  readonly start: number;
  readonly end: number;
}

export type SliceLookup = { readonly withDetails?: boolean } & (
  | { readonly kind: "slices"; readonly slices: readonly ListSlice[] }
  /** `enteredBy` is the sequence number of the first lookup. */
  | { readonly kind: "spans"; readonly spans: readonly ListSpan[]; readonly enteredBy: number }
);

export interface ListedJob {
  readonly id: string;
  /** These two are the details. `time` is when the job finished, or else started, or else was added. */
  readonly time?: number;
  readonly isLocked?: boolean;
}

interface JobPage {
  readonly jobs: readonly ListedJob[];
  readonly rest: readonly ListSpan[];
}

export interface SliceLookupResults {
  /** `count` is that of the whole ranges. */
  readonly slices: { readonly sequence: number; readonly slices: readonly (JobPage & { readonly count: number })[] };
  readonly spans: JobPage;
}

export function isSliceLookup(query: SliceLookup): boolean {
  if (query.kind === "spans") return areTuples(query.spans, 5) && isCount(query.enteredBy);
  const isSlice = (slice: ListSlice | null): boolean =>
    areTuples(slice?.ranges, 3) &&
    slice!.ranges.every(([, rank, lastRank]) => rank <= lastRank) &&
    [slice!.start, slice!.end].every(Number.isSafeInteger);
  return Array.isArray(query.slices) && query.slices.length <= LOOKUP_SLICES_MAX && query.slices.every(isSlice);
}

/** Returns whether these are a few tuples of numbers, each of which starts with a list of jobs. */
function areTuples(tuples: unknown, length: number): boolean {
  const isTuple = (tuple: unknown): boolean =>
    Array.isArray(tuple) && tuple.length === length && tuple.every(Number.isFinite) && isCount(tuple[0]) && tuple[0] <= CANCELED;
  return Array.isArray(tuples) && tuples.length <= SLICE_RANGES_MAX && tuples.every(isTuple);
}

/** `last` is less than `first` if the slice is empty. */
export function resolveIndexes({ start, end }: Omit<ListSlice, "ranges">, count: number): Record<"first" | "last", number> {
  return { first: Math.max(0, start < 0 ? count + start : start), last: Math.min(count - 1, end < 0 ? count + end : end) };
}

export function readSlices(
  store: QueueStore,
  queue: StoredQueue | undefined,
  { slices, withDetails = false }: SliceLookup & { readonly kind: "slices" },
  windowMs: number,
): SliceLookupResults["slices"] {
  const { sequence } = store.records;
  if (queue === undefined) return { sequence, slices: slices.map(() => ({ count: 0, jobs: [], rest: [] })) };
  const read = createPageReader(store, queue, { withDetails, windowMs, enteredBy: sequence });
  const resolved = slices.map((slice) => resolveSlice(store, queue, slice));
  return { sequence, slices: resolved.map(({ count, spans }) => ({ count, ...read(spans) })) };
}

export function readSpans(
  store: QueueStore,
  queue: StoredQueue | undefined,
  { spans, enteredBy, withDetails = false }: SliceLookup & { readonly kind: "spans" },
  windowMs: number,
): JobPage {
  return queue === undefined
    ? { jobs: [], rest: [] }
    : createPageReader(store, queue, { withDetails, windowMs, enteredBy })(spans);
}

function resolveSlice({ records }: QueueStore, { id }: StoredQueue, slice: ListSlice): { count: number; spans: ListSpan[] } {
  const counts = slice.ranges.map(([list, rank, lastRank]) => records.countRank(id + list, rank, lastRank));
  const count = counts.reduce((sum, each) => sum + each, 0);
  const { first, last } = resolveIndexes(slice, count);
  const spans: ListSpan[] = [];
  let skipped = 0;
  for (const [at, [list, firstRank]] of slice.ranges.entries()) {
    const positionAt = (offset: number): [number, number] => {
      const { rank, tiebreak } = records.header(records.seekOffset(id + list, firstRank, offset));
      return [rank, tiebreak];
    };
    const from = Math.max(0, first - skipped);
    const through = Math.min(counts[at]! - 1, last - skipped);
    if (from <= through) spans.push([list, ...positionAt(from), ...positionAt(through)]);
    skipped += counts[at]!;
  }
  return { count, spans };
}

/** All calls of the returned function share the limits of one page. */
function createPageReader(
  store: QueueStore,
  queue: StoredQueue,
  { withDetails, windowMs, enteredBy }: { withDetails: boolean; windowMs: number; enteredBy: number },
): (spans: readonly ListSpan[]) => JobPage {
  const { records } = store;
  let spareJobs = withDetails ? JOB_PAGE_JOBS_MAX : JOB_PAGE_IDS_MAX;
  // JSON takes two bytes for most of those that it does not copy.
  let spareBytes = JOB_PAGE_BYTES_MAX / 2;
  const describe = (ref: RecordRef): ListedJob => {
    const id = mapKey(store.nameOf(queue, ref));
    spareBytes -= id.length;
    if (!withDetails) return { id };
    const job = store.job(ref);
    return { id, time: job.finishedAt || job.startedAt || job.addedAt, isLocked: isOwned(job, windowMs) };
  };
  return (spans) => {
    const jobs: ListedJob[] = [];
    for (const [at, [list, firstRank, firstTiebreak, lastRank, lastTiebreak]] of spans.entries()) {
      for (let ref = records.seek(queue.id + list, firstRank, firstTiebreak); ref !== 0; spareJobs--) {
        const { rank, tiebreak } = records.header(ref);
        if (rank > lastRank || (rank === lastRank && tiebreak > lastTiebreak)) break;
        if (spareJobs <= 0 || spareBytes <= 0)
          return { jobs, rest: [[list, rank, tiebreak, lastRank, lastTiebreak], ...spans.slice(at + 1)] };
        // A job's tiebreak is the sequence number at which it took its position, and negative at the front.
        if (Math.abs(tiebreak) <= enteredBy) jobs.push(describe(ref));
        ref = records.seek(queue.id + list, rank, tiebreak + 1);
      }
    }
    return { jobs, rest: [] };
  };
}
