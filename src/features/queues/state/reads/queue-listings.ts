/** Pages of a queue's groups, schedules and workers, as JSON. Bytes are strings with one character each, and null is Infinity. */
import { mapKey, mapKeyToBytes } from "../../../../core/bytes.ts";
import { crc32 } from "../../../../core/checksum.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import { LEASED_RECORDS } from "../../../../core/kv/unversioned/record-format.ts";
import { limitsOf } from "../policies/job-groups.ts";
import type { QueueLookup } from "./queue-lookups.ts";
import type { QueueMachine } from "../queue-machine.ts";
import * as records from "../records/queue-records.ts";
import type { StoredQueue } from "../records/queue-store.ts";
import { decodeSchedule, definitionOf, type SkipReason } from "../policies/stored-schedules.ts";
import { JOB_PAGE_BYTES_MAX } from "../../limits.ts";

export interface QueueListingItems {
  readonly groups: {
    readonly name: string;
    readonly waiting: number;
    readonly running: number;
    readonly concurrency: number | null;
    readonly rateMax: number | null;
    readonly rateWindowMs: number;
    /** On the wall clock. 0 if it is not paused. */
    readonly pausedUntil: number | null;
  };
  readonly schedules: {
    readonly name: string;
    readonly timetable: string;
    readonly allowsOverlap: boolean;
    readonly group: string;
    readonly payload: string;
    /** The CRC-32 of its definition. */
    readonly checksum: number;
    readonly handledUntil: number;
    readonly isPaused: boolean;
    readonly lastJob: string;
    readonly skipped: number;
    readonly lastSkipReason?: SkipReason;
  };
  readonly workers: {
    readonly name: string;
    readonly info: string;
    readonly startedAt: number;
    readonly active: number;
    readonly state: "running" | "closing" | "dead";
  };
}

export interface QueueListing<Kind extends keyof QueueListingItems> {
  readonly items: readonly QueueListingItems[Kind][];
  /** The name with which the next page starts. */
  readonly next?: string | undefined;
}

type Describe<Kind extends keyof QueueListingItems> = (
  machine: QueueMachine,
  queue: StoredQueue,
  ref: RecordRef,
) => Omit<QueueListingItems[Kind], "name">;

const describeGroup: Describe<"groups"> = ({ store, jobs }, queue, ref) => {
  const group = jobs.groups.at(queue, ref);
  const pauseMs = group.pausedUntil - store.windowMs;
  const waiting = store.records.countRank(queue.id + records.GROUPED, group.id);
  return { waiting, running: group.running, ...limitsOf(queue, group), pausedUntil: pauseMs > 0 ? store.wallMs + pauseMs : 0 };
};

const describeSchedule: Describe<"schedules"> = ({ store }, _, ref) => {
  const { definition, handledUntil, isPaused, lastJob, skipped, lastSkipReason } = decodeSchedule(store.records.read(ref))!;
  const { timetable, allowsOverlap, job } = definitionOf({ definition });
  const group = mapKey(job.group);
  const payload = mapKey(job.payload);
  const texts = { timetable: mapKey(timetable), group, payload, lastJob: mapKey(lastJob) };
  return { ...texts, allowsOverlap, checksum: crc32(definition), handledUntil, isPaused, skipped, lastSkipReason };
};

const describeWorker: Describe<"workers"> = ({ store }, queue, ref) => {
  const { id, list, info, startedAt, isClosing } = store.worker(ref);
  const count = (jobs: number): number => store.records.countRank(queue.id + jobs, id);
  const state = list !== LEASED_RECORDS ? "dead" : isClosing ? "closing" : "running";
  return { info: mapKey(info), startedAt, active: count(records.ACTIVE) + count(records.CANCELING), state };
};

const LISTINGS = {
  groups: [records.TAG_GROUP, describeGroup],
  schedules: [records.TAG_SCHEDULE, describeSchedule],
  workers: [records.TAG_WORKER, describeWorker],
} as const;

export function listNamedRecords(
  machine: QueueMachine,
  queue: StoredQueue | undefined,
  { kind, from, limit }: QueueLookup & { readonly kind: keyof QueueListingItems },
): { readonly items: readonly object[]; readonly next?: string } {
  const { store } = machine;
  const [tag, describe] = LISTINGS[kind];
  const items: object[] = [];
  for (let position = from, bytes = 0; queue !== undefined;) {
    const ref = store.firstNamed(queue, tag, mapKeyToBytes(position));
    if (ref === 0) break;
    const name = mapKey(store.nameOf(queue, ref));
    // JSON takes up to six characters for a byte.
    if (items.length === limit || 6 * bytes > JOB_PAGE_BYTES_MAX) return { items, next: name };
    items.push({ name, ...describe(machine, queue, ref) });
    bytes += name.length + store.records.value(ref).length;
    position = `${name}\0`;
  }
  return { items };
}
