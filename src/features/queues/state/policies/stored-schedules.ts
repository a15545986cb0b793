/**
 * The schedules of a queue. The state machine never evaluates a timetable, because members' time zone data can differ. The
 * leader does (node/schedule-planner.ts), and proposes each step as a command that is guarded by the schedule's version.
 *
 *   s NAME   f64 handledUntil | f64 lastFiredAt | f64 skipped | u8 why the last was skipped | bytes lastJob | definition
 *            | the user who stored it, as a JSON string or null
 *
 * It is in SCHEDULES, at (its next occurrence on the wall clock, its version). A new timetable is due at once, to be planned.
 * Flag 1 means that it is paused, and never due.
 */
import { asciiJson, parseAsciiJson } from "../../../../core/ascii-json.ts";
import type { ByteReader } from "../../../../core/byte-reader.ts";
import { equalBytes, mapKeyToBytes, EMPTY_BYTES } from "../../../../core/bytes.ts";
import { isCount } from "../../../../core/count.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import { HEADER_BYTES, openRecord, recordKey, beginRecord } from "../../../../core/kv/unversioned/record-format.ts";
import { decodeDefinition, type ScheduleStep, type ScheduleDefinition } from "../../commands/queue-command.ts";
import {
  SCHEDULE_TIMERS,
  TYPE_QUEUE_METADATA,
  SCHEDULES,
  TAG_SCHEDULE,
  TAG_SCHEDULE_TIMER,
  incremented,
} from "../records/queue-records.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";
import { JOB_ID_BYTES_MAX } from "../../limits.ts";
import { assert } from "../../../../core/assert.ts";
import type { AddCommand } from "../../commands/job-commands.ts";

/** A value's position is its encoding. */
const SKIP_REASONS = [undefined, "missed", "overlap", "full"] as const;
export type SkipReason = (typeof SKIP_REASONS)[number];

const FLAG_PAUSED = 1;

/** The size of a schedule's value without its definition, its user and the ID of its last job. */
export const SCHEDULE_BYTES: number = HEADER_BYTES + 3 * 8 + 1 + 3 * 4;

export interface StoredSchedule {
  readonly dueAt: number;
  readonly version: number;
  readonly isPaused: boolean;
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
  const { flags, rank: dueAt, tiebreak: version } = openRecord(reader);
  const isPaused = flags === FLAG_PAUSED;
  const handledUntil = reader.f64();
  const lastFiredAt = reader.f64();
  const skipped = reader.f64();
  const lastSkipReason = SKIP_REASONS[reader.u8()];
  const lastJob = reader.bytes(JOB_ID_BYTES_MAX);
  const definition = reader.bytes();
  const userName = parseAsciiJson(reader.bytes());
  const user = typeof userName === "string" ? userName : undefined;
  if (!reader.close() || ![handledUntil, lastFiredAt, skipped].every(isCount) || !decodeDefinition(definition)) return undefined;
  return { dueAt, version, isPaused, handledUntil, lastFiredAt, lastJob, skipped, lastSkipReason, definition, user };
}

export function definitionOf({ definition }: Pick<StoredSchedule, "definition">): ScheduleDefinition {
  const decoded = decodeDefinition(definition);
  assert(decoded !== undefined, "a schedule's definition was validated with its command or its snapshot");
  return decoded;
}

export function toScheduledAdd({ job }: ScheduleDefinition, id: Uint8Array): AddCommand {
  return { ...job, kind: "add", id, key: EMPTY_BYTES, keyWindowMs: 0, delayMs: 0 };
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
    const keepsTimes = old && equalBytes(definitionOf(old).timetable, definitionOf({ definition }).timetable);
    const history = old ?? { isPaused: false, lastFiredAt: 0, lastJob: new Uint8Array(0), skipped: 0, lastSkipReason: undefined };
    const times = keepsTimes ? old : { dueAt: wallMs, handledUntil: Math.max(wallMs, old?.handledUntil ?? 0) };
    this.#save(queue, name, { ...history, dueAt: times.dueAt, handledUntil: times.handledUntil, definition, user });
    return true;
  }

  /** Returns whether the schedule exists. The occurrences during a pause are dropped, and do not count as skipped. */
  setPaused(queue: StoredQueue, name: Uint8Array, isPaused: boolean): boolean {
    const { wallMs } = this.#store;
    const old = this.find(queue.prefix, name);
    if (old !== undefined && old.isPaused !== isPaused)
      this.#save(queue, name, { ...old, isPaused, dueAt: wallMs, handledUntil: Math.max(wallMs, old.handledUntil) });
    return old !== undefined;
  }

  findJobToRun(prefix: Uint8Array, { name, jobId }: Pick<ScheduleStep, "name" | "jobId">): AddCommand | undefined {
    const schedule = this.find(prefix, name);
    return schedule && toScheduledAdd(definitionOf(schedule), jobId);
  }

  /** Records a job that was added on request, so that no occurrence overlaps it, unless the last job is still unfinished. */
  onRun(queue: StoredQueue, name: Uint8Array, lastJob: Uint8Array): void {
    const schedule = this.find(queue.prefix, name);
    assert(schedule !== undefined, "only an existing schedule is run");
    if (this.#store.isUnfinished(queue, schedule.lastJob) && !this.#store.findCanceling(queue, schedule.lastJob)) return;
    this.#save(queue, name, { ...schedule, lastFiredAt: this.#store.wallMs, lastJob });
  }

  remove(queue: StoredQueue, ref: RecordRef): void {
    this.#store.records.delete(ref);
    this.#updateTimer(queue);
  }

  /** Records a step. `skipReason` is why its occurrence added no job, if it had one. */
  advance(queue: StoredQueue, schedule: StoredSchedule, step: ScheduleStep, skipReason: SkipReason): void {
    const { name, jobId, handledUntil, dueAt, hasMissed } = step;
    assert(step.version === schedule.version, "a step applies only to the version for which it was planned");
    assert(handledUntil >= schedule.handledUntil, "a schedule never goes back, so no occurrence adds two jobs");
    const reason = skipReason ?? (hasMissed ? "missed" : undefined);
    this.#save(queue, name, {
      ...schedule,
      dueAt,
      handledUntil,
      ...(jobId.length > 0 && skipReason === undefined && { lastFiredAt: this.#store.wallMs, lastJob: jobId }),
      ...(reason !== undefined && { skipped: schedule.skipped + 1, lastSkipReason: reason }),
    });
    if (reason === undefined) return;
    this.#store.listener?.onScheduleSkipped(queue.prefixText, name, reason);
    queue.skips = incremented(queue.skips);
    this.#store.saveQueue(queue);
  }

  #save(queue: StoredQueue, name: Uint8Array, schedule: Omit<StoredSchedule, "version">): void {
    const { records } = this.#store;
    const [flags, rank] = schedule.isPaused ? [FLAG_PAUSED, Number.POSITIVE_INFINITY] : [0, schedule.dueAt];
    const position = { list: queue.id + SCHEDULES, rank, tiebreak: records.sequence + 1 };
    const writer = beginRecord({ type: TYPE_QUEUE_METADATA, flags, extraBytes: 0, ...position });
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
