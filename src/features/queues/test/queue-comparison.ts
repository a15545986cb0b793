/** Compares one queue of a state machine with its reference model, and adopts the choices that the model leaves open. */
import assert from "node:assert/strict";
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import { recordKey } from "../../../core/kv/unversioned/record-format.ts";
import { listNamedRecords } from "../state/queue-listings.ts";
import { positionOfJob, countJobs, decodeFoundJobs, listJobs, type FoundJob, type JobPosition } from "../state/queue-lookups.ts";
import {
  SCHEDULE_TIMERS,
  JOB_ERRORS_MAX,
  decodeErrors,
  DEDUPLICATION_KEYS,
  READY,
  SCHEDULES,
  POISON,
  TAG_SCHEDULE_TIMER,
} from "../state/queue-records.ts";
import { DEFAULT_SETTINGS } from "../commands/queue-settings.ts";
import { decodeSchedule, type StoredSchedule } from "../state/stored-schedules.ts";
import { namedRecords } from "./queue-commands.ts";
import { isFinished, keyOf, MODEL_STATES, type ModelJob, type ModelState, type QueueModel } from "./queue-model.ts";
import { JOB_INLINE_PAYLOAD_BYTES_MAX, RETENTION_SLACK_MS } from "../limits.ts";

export class QueueComparison {
  /** What the machine's listener has reported since the last comparison. */
  readonly endedJobs: Set<string> = new Set();
  readonly changedJobs: Set<string> = new Set();
  hasCanceledRun = false;
  readonly #prefix: string;
  readonly #model: QueueModel;
  readonly #isTight: boolean;
  readonly #count: (outcome: string) => void;
  /** The unfinished jobs at the last comparison. */
  #previous = new Map<string, { readonly version: number; readonly state: ModelState }>();
  #lastScheduleVersion = 0;
  #maxWallMs = 0;

  constructor(prefix: string, model: QueueModel, isTight: boolean, count: (outcome: string) => void) {
    this.#prefix = prefix;
    this.#model = model;
    this.#isTight = isTight;
    this.#count = count;
  }

  /** The machine must have no maintenance left. */
  compare(machine: KvMachine, pageJobs: number): void {
    const [model, { queues }] = [this.#model, machine.features];
    const queue = queues.store.findQueue(mapKeyToBytes(this.#prefix));
    assert.deepEqual(queue?.settings ?? DEFAULT_SETTINGS, model.settings);
    assert.equal(countJobs(queues.store, queue).workers, model.workers.size);
    this.#compareJobs(machine, pageJobs);
    this.#compareKeys(machine);
    this.#compareSchedules(machine);
    assert.deepEqual(listNamedRecords(queues, queue, { kind: "groups", from: "", limit: 99 }).items, model.groups.describe());
    for (const line of ["ready", "poison"] as const) {
      const count = queue === undefined ? 0 : queues.countClaimable(queue, line === "ready" ? READY : POISON);
      const { min, max } = model.countClaimable(line);
      assert.ok(count >= min && count <= max, `${count} ${line} jobs can be claimed, instead of ${min} to ${max}`);
    }
  }

  #compareJobs(machine: KvMachine, pageJobs: number): void {
    const unfinished = new Map<string, { readonly version: number; readonly state: ModelState }>();
    for (const [list, state] of MODEL_STATES.entries()) {
      const found = readList(machine, this.#prefix, list, pageJobs);
      if (state === "active" || state === "canceling") found.sort((a, b) => a.record.token - b.record.token);
      if (state === "grouped") found.sort((a, b) => mapKey(a.record.group).localeCompare(mapKey(b.record.group)));
      if (isFinished({ state })) this.#adoptRetention(state, found);
      else for (const { id, version } of found) unfinished.set(mapKey(id), { version, state });
      // A lack of space charges more jobs to their groups.
      for (const { id, record } of found)
        if (this.#isTight && record.isCharged) this.#model.jobs.get(mapKey(id))!.isCharged = true;
      assert.deepEqual(
        found.map((job) => describeStored(job, state, this.#isTight)),
        this.#model.list(state).map((job) => describeModeled(job, this.#isTight)),
        `the ${state} jobs of ${this.#prefix}`,
      );
      if (found.length > 0) this.#count(`state ${state}`);
    }
    for (const [id, { version, state }] of this.#previous) {
      const job = unfinished.get(id);
      const isReported = job !== undefined && (job.version === version || this.changedJobs.has(id));
      assert.ok(isReported || this.endedJobs.has(id), `the change of ${id} is reported`);
      assert.ok(job?.state !== "canceling" || state === "canceling" || this.hasCanceledRun, "a canceled run is reported");
    }
    this.#previous = unfinished;
    this.hasCanceledRun = false;
    for (const ids of [this.endedJobs, this.changedJobs]) ids.clear();
  }

  #adoptRetention(state: ModelState, found: readonly FoundJob[]): void {
    const model = this.#model;
    const { maxCount, maxAgeMs } = model.retentionOf(state);
    const ids = new Set(found.map(({ id }) => mapKey(id)));
    const jobs = model.list(state);
    for (const [at, job] of jobs.entries()) {
      if (ids.has(job.id)) continue;
      assert.ok(this.#isTight || at < jobs.length - maxCount || model.isExpired(job), `${job.id} is retained`);
      model.jobs.delete(job.id);
      this.#count("removed");
    }
    assert.ok(found.length <= maxCount, "no more jobs are retained than allowed");
    const oldestMs = found[0]?.record.finishedAt ?? Number.POSITIVE_INFINITY;
    assert.ok(oldestMs + maxAgeMs + RETENTION_SLACK_MS > model.wallMs, "expired jobs are removed in time");
  }

  #compareKeys(machine: KvMachine): void {
    const { throttles, wallMs } = this.#model;
    const names = namedRecords(machine, this.#prefix, DEDUPLICATION_KEYS).map(({ name }) => name);
    this.#compareReceipts(names.filter(([mode]) => mode === 0xff).map((name) => mapKey(name.subarray(1))));
    const keys = names.filter(([mode]) => mode !== 0xff).map(keyOf);
    for (const [key, { until }] of throttles)
      if (until + (keys.includes(key) ? RETENTION_SLACK_MS : 0) <= wallMs) throttles.delete(key);
    assert.deepEqual(keys.sort(), this.#model.keys());
  }

  /** A tight store may drop receipts. */
  #compareReceipts(stored: readonly string[]): void {
    const { receipts, wallMs } = this.#model;
    for (const [name, { until }] of receipts)
      if (stored.includes(name) ? until + RETENTION_SLACK_MS <= wallMs : this.#isTight || until <= wallMs) receipts.delete(name);
    assert.deepEqual(stored.toSorted(), [...receipts.keys()].sort());
  }

  #compareSchedules(machine: KvMachine): void {
    const { schedules, wallMs } = this.#model;
    const stored = readSchedules(machine, this.#prefix);
    assert.deepEqual([...stored.keys()].sort(), [...schedules.keys()].sort());
    for (const [name, schedule] of schedules) {
      const { user: _, ...record } = stored.get(name)!;
      if (schedule.version === undefined) {
        assert.ok(record.version > this.#lastScheduleVersion, "a schedule's version grows with every change");
        this.#lastScheduleVersion = schedule.version = record.version;
      }
      assert.deepEqual({ ...record, lastJob: mapKey(record.lastJob), definition: record.definition.slice() }, schedule);
      if (schedule.lastSkipReason !== undefined) this.#count(schedule.lastSkipReason);
    }
    const dueAt = Math.min(...[...schedules.values()].map((schedule) => schedule.dueAt));
    const timer = machine.unversioned.find(recordKey(mapKeyToBytes(this.#prefix), TAG_SCHEDULE_TIMER));
    assert.equal(timer !== 0, dueAt < Infinity, "a queue has a timer while a schedule will be due");
    this.#maxWallMs = Math.max(this.#maxWallMs, wallMs);
    assert.ok(machine.unversioned.firstRank(SCHEDULE_TIMERS) <= Math.max(dueAt, this.#maxWallMs), "the leader plans in time");
  }
}

export function readSchedules(machine: KvMachine, prefix: string): Map<string, StoredSchedule> {
  const found = namedRecords(machine, prefix, SCHEDULES);
  return new Map(found.map(({ name, ref }) => [mapKey(name), decodeSchedule(machine.unversioned.read(ref))!]));
}

function readList(
  {
    features: {
      queues: { store },
    },
  }: KvMachine,
  prefix: string,
  list: number,
  limit: number,
): FoundJob[] {
  const queue = store.findQueue(mapKeyToBytes(prefix));
  const found: FoundJob[] = [];
  if (queue === undefined || store.count(queue, list) === 0) return found;
  for (let after: JobPosition | undefined; ;) {
    const { jobs, hasMore } = decodeFoundJobs(listJobs(store, queue, { kind: "jobs", lists: [list], after, limit }))!;
    found.push(...jobs);
    if (!hasMore) break;
    after = positionOfJob(jobs.at(-1)!.record);
  }
  assert.equal(store.count(queue, list), found.length);
  return found;
}

function detailOf(state: ModelState, dueAt: number, token: number): number {
  return state === "delayed" || state === "blocked" ? dueAt : state === "active" || state === "canceling" ? token : 0;
}

/** A tight store may drop errors. */
function describeStored({ id, record, payload }: FoundJob, state: ModelState, isTight: boolean): unknown[] {
  const { priority, addedAt, finishedAt, attemptsMade, stalls, deferrals, wasStalled, holdsSlot } = record;
  const texts = [id, payload, record.group, record.progress, record.result].map((bytes) => mapKey(bytes));
  const errors = isTight ? [] : decodeErrors(record.errors).map(({ cause }) => mapKey(cause));
  const numbers = [priority, addedAt, finishedAt, attemptsMade, stalls, deferrals, detailOf(state, record.dueAt, record.token)];
  return [...texts, keyOf(record.key), ...numbers, wasStalled, holdsSlot, record.isCharged, record.startedAt > 0, ...errors];
}

function describeModeled(job: ModelJob, isTight: boolean): unknown[] {
  const { id, state, priority, addedAt, finishedAt, attemptsMade, stalls, deferrals, wasStalled, holdsSlot } = job;
  const payload = state === "completed" && job.payload.length > JOB_INLINE_PAYLOAD_BYTES_MAX ? "" : job.payload;
  const errors = isTight ? [] : job.errors.slice(-JOB_ERRORS_MAX);
  const numbers = [priority, addedAt, finishedAt, attemptsMade, stalls, deferrals, detailOf(state, job.dueAt, job.token)];
  return [
    id,
    payload,
    job.group,
    job.progress,
    job.result,
    job.key,
    ...numbers,
    wasStalled,
    holdsSlot,
    job.isCharged,
    job.hasStarted,
    ...errors,
  ];
}
