/**
 * The schedules of a queue. The state machine never evaluates a timetable, because members' time zone data can differ. The
 * leader does (features/queues/node/schedule-planner.ts), and proposes each step as a command that is guarded by the schedule's version.
 *
 *   s NAME   f64 handledUntil | f64 lastFiredAt | f64 skipped | u8 why the last was skipped | bytes lastJob | definition
 *            | the user who stored it, as a JSON string or null
 *
 * It is in SCHEDULES, at (its next occurrence on the wall clock, its version). A new timetable is due at once, to be planned.
 */
import { asciiJson, parseAsciiJson } from "../../../core/ascii-json.ts";
import { ByteReader } from "../../../core/byte-reader.ts";
import { equalBytes, mapKeyToBytes } from "../../../core/bytes.ts";
import { isCount } from "../../../core/count.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import { HEADER_BYTES, openRecord, recordKey } from "../../../core/kv/unversioned/record-format.ts";
import { decodeDefinition, type ScheduleStep } from "../commands/queue-command.ts";
import {
  SCHEDULE_TIMERS,
  TYPE_QUEUE_METADATA,
  beginPlain,
  SCHEDULES,
  TAG_SCHEDULE,
  TAG_SCHEDULE_TIMER,
} from "./queue-records.ts";
import type { QueueStore, StoredQueue } from "./queue-store.ts";
import { JOB_ID_BYTES_MAX } from "../limits.ts";

/** A value's position is its encoding. */
const SKIP_REASONS = [undefined, "missed", "overlap", "full"] as const;
export type SkipReason = (typeof SKIP_REASONS)[number];

/** The size of a schedule's value without its definition, its user and the ID of its last job. */
export const SCHEDULE_BYTES: number = HEADER_BYTES + 3 * 8 + 1 + 3 * 4;

export interface StoredSchedule {
  readonly dueAt: number;
  readonly version: number;
  /** No occurrence up to this time adds a job any more. */
  readonly handledUntil: number;
  /** When the last job was added, and its ID. */
  readonly lastFiredAt: number;
  readonly lastJob: Uint8Array;
  /** How many times it has skipped occurrences, and why it last did. */
  readonly skipped: number;
  readonly lastSkipReason: SkipReason;
  /** As it was encoded in its command. */
  readonly definition: Uint8Array;
  /** Its jobs count toward the limits of this user, who last changed it. */
  readonly user: string | undefined;
}

export function decodeSchedule(reader: ByteReader): StoredSchedule | undefined {
  const { rank: dueAt, tiebreak: version } = openRecord(reader);
  const [handledUntil, lastFiredAt, skipped, reason] = [reader.f64(), reader.f64(), reader.f64(), reader.u8()];
  const [lastJob, definition, name] = [reader.bytes(JOB_ID_BYTES_MAX), reader.bytes(), parseAsciiJson(reader.bytes())];
  const user = typeof name === "string" ? name : undefined;
  if (!reader.close() || ![handledUntil, lastFiredAt, skipped].every(isCount) || !decodeDefinition(definition)) return undefined;
  return { dueAt, version, handledUntil, lastFiredAt, lastJob, skipped, lastSkipReason: SKIP_REASONS[reason], definition, user };
}

export class StoredSchedules {
  readonly #store: QueueStore;

  constructor(store: QueueStore) {
    this.#store = store;
  }

  refOf(prefix: Uint8Array, name: Uint8Array): RecordRef {
    return this.#store.records.find(recordKey(prefix, TAG_SCHEDULE, name));
  }

  find(prefix: Uint8Array, name: Uint8Array): StoredSchedule | undefined {
    const ref = this.refOf(prefix, name);
    return ref === 0 ? undefined : decodeSchedule(this.#store.records.read(ref));
  }

  /** Returns whether anything changed. A schedule whose timetable is unchanged keeps its next occurrence, even an overdue one. */
  upsert(queue: StoredQueue, name: Uint8Array, definition: Uint8Array, user: string | undefined): boolean {
    const { wallMs } = this.#store;
    const old = this.find(queue.prefix, name);
    if (old !== undefined && equalBytes(old.definition, definition)) return false;
    const keepsTimes = old && equalBytes(decodeDefinition(old.definition)!.timetable, decodeDefinition(definition)!.timetable);
    const history = old ?? { lastFiredAt: 0, lastJob: new Uint8Array(0), skipped: 0, lastSkipReason: undefined };
    const times = keepsTimes ? old : { dueAt: wallMs, handledUntil: Math.max(wallMs, old?.handledUntil ?? 0) };
    this.#save(queue, name, { ...history, dueAt: times.dueAt, handledUntil: times.handledUntil, definition, user });
    return true;
  }

  remove(queue: StoredQueue, ref: RecordRef): void {
    this.#store.records.delete(ref);
    this.#updateTimer(queue);
  }

  /** Records a step. `skipReason` is why its occurrence added no job, if it had one. */
  advance(queue: StoredQueue, schedule: StoredSchedule, step: ScheduleStep, skipReason: SkipReason): void {
    const { name, jobId, handledUntil, dueAt, hasMissed } = step;
    const reason = skipReason ?? (hasMissed ? "missed" : undefined);
    this.#save(queue, name, {
      ...schedule,
      dueAt,
      handledUntil,
      ...(jobId.length > 0 && skipReason === undefined && { lastFiredAt: this.#store.wallMs, lastJob: jobId }),
      ...(reason !== undefined && { skipped: schedule.skipped + 1, lastSkipReason: reason }),
    });
  }

  #save(queue: StoredQueue, name: Uint8Array, schedule: Omit<StoredSchedule, "version">): void {
    const { records } = this.#store;
    const writer = beginPlain(TYPE_QUEUE_METADATA, queue.id + SCHEDULES, schedule.dueAt, records.sequence + 1);
    writer.f64(schedule.handledUntil);
    writer.f64(schedule.lastFiredAt);
    writer.f64(schedule.skipped);
    writer.u8(SKIP_REASONS.indexOf(schedule.lastSkipReason));
    writer.bytes(schedule.lastJob);
    writer.bytes(schedule.definition);
    writer.bytes(mapKeyToBytes(asciiJson(schedule.user ?? null)));
    records.put(recordKey(queue.prefix, TAG_SCHEDULE, name), writer.written());
    this.#updateTimer(queue);
  }

  /** A queue with overdue schedules goes behind the other such queues, so that it cannot starve them. */
  #updateTimer(queue: StoredQueue): void {
    const store = this.#store;
    const dueAt = Math.max(store.wallMs, store.records.firstRank(queue.id + SCHEDULES));
    store.setRanking(queue, TAG_SCHEDULE_TIMER, SCHEDULE_TIMERS, dueAt === Number.POSITIVE_INFINITY ? undefined : dueAt);
  }
}
