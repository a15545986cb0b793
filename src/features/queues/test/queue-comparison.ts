/** Compares one queue of a state machine with its reference model, and adopts the choices that the model leaves open. */
import { childrenIn } from "./flow-model.ts";
import { isFinished, isRunning, keyOf, MODEL_STATES, type ModelJob, type ModelState } from "./model-job.ts";
import assert from "node:assert/strict";
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import { recordKey } from "../../../core/kv/unversioned/record-format.ts";
import { listNamedRecords } from "../state/reads/queue-listings.ts";
import {
  positionOfJob,
  countJobs,
  decodeFoundJobs,
  listJobs,
  type FoundJob,
  type JobPosition,
} from "../state/reads/queue-lookups.ts";
import {
  SCHEDULE_TIMERS,
  JOB_ERRORS_MAX,
  decodeErrors,
  DEDUPLICATION_KEYS,
  READY,
  SCHEDULES,
  POISON,
  TAG_SCHEDULE_TIMER,
  FAMILIES,
} from "../state/records/queue-records.ts";
import { DEFAULT_SETTINGS } from "../commands/queue-settings.ts";
import { decodeSchedule, type StoredSchedule } from "../state/policies/stored-schedules.ts";
import { namedRecords } from "./queue-commands.ts";
import type { QueueModel } from "./queue-model.ts";
import { RETENTION_SLACK_MS } from "../limits.ts";
import { type DetailLookupResults, readDetail } from "../state/reads/detail-lookups.ts";
import { CHILD_STATES } from "../state/jobs/job-families.ts";
import type { QueueMachine } from "../state/queue-machine.ts";
import type { StoredQueue } from "../state/records/queue-store.ts";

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
    assert.ok(queue?.standingClaim === undefined || model.standingClaim !== undefined, "a claim stands only until it has ended");
    this.#compareJobs(machine, pageJobs);
    this.#compareKeys(machine);
    this.#compareSchedules(machine);
    assert.deepEqual(listNamedRecords(queues, queue, { kind: "groups", from: "", limit: 99 }).items, model.groups.describe());
    assert.deepEqual([queue !== undefined, queue?.lastNumber ?? 0], [model.exists, model.adds.lastNumber]);
    if (queue === undefined) model.rate.clear();
    else this.#compareFamilies(queues, queue);
    for (const line of ["ready", "poison"] as const) {
      const count = queue === undefined ? 0 : queues.claims.countClaimable(queue, line === "ready" ? READY : POISON);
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

  #compareFamilies(queues: QueueMachine, queue: StoredQueue): void {
    let records = 0;
    for (const [id, job] of this.#model.jobs) {
      const { family, log } = queues.store.job(queues.store.findJob(queue.prefix, mapKeyToBytes(id)));
      records += Math.sign(family) + job.children.size + Math.sign(log) + job.log.length;
      if (family + log === 0) continue;
      assert.deepEqual(readDetail(queues, queue, { kind: "log", id, start: 0, end: -1 }, 0), {
        rows: job.log,
        count: job.log.length,
      });
      for (const state of CHILD_STATES) {
        const found = readDetail(queues, queue, { kind: "children", id, state, offset: 0, limit: 999 }, 0);
        const expected = childrenIn(job, state).map((reference) => ({ reference, value: job.children.get(reference)!.value }));
        assert.deepEqual((found as DetailLookupResults["children"]).children, expected, `the ${state} children of ${id}`);
        if (expected.length > 0) this.#count(`child ${state}`);
      }
    }
    assert.equal(queues.store.count(queue, FAMILIES), records, "no child or row outlives its job");
  }

  #adoptRetention(state: ModelState, found: readonly FoundJob[]): void {
    const model = this.#model;
    const { maxCount, maxAgeMs } = model.retentionOf(state);
    const ids = new Set(found.map(({ id }) => mapKey(id)));
    const jobs = model.list(state);
    for (const [at, job] of jobs.entries()) {
      if (ids.has(job.id)) continue;
      assert.ok(this.#isTight || at < jobs.length - maxCount || model.isExpired(job), `${job.id} is retained`);
      model.delete(job);
      this.#count("removed");
    }
    assert.ok(found.length <= maxCount, "no more jobs are retained than allowed");
    const oldestMs = found[0]?.record.finishedAt ?? Number.POSITIVE_INFINITY;
    assert.ok(oldestMs + maxAgeMs + RETENTION_SLACK_MS > model.wallMs, "expired jobs are removed in time");
  }

  #compareKeys(machine: KvMachine): void {
    const { adds, wallMs } = this.#model;
    const names = namedRecords(machine, this.#prefix, DEDUPLICATION_KEYS).map(({ name }) => name);
    this.#compareReceipts(names.filter(([mode]) => mode === 0xff).map((name) => mapKey(name.subarray(1))));
    const keys = names.filter(([mode]) => mode !== 0xff).map(keyOf);
    for (const [key, { until }] of adds.heldKeys)
      if (until + (keys.includes(key) ? RETENTION_SLACK_MS : 0) <= wallMs) adds.heldKeys.delete(key);
    assert.deepEqual(keys.sort(), adds.keys());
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

const SAME_FIELDS = [
  "priority",
  "addedAt",
  "finishedAt",
  "delayMs",
  "attemptsStarted",
  "attemptsMade",
  "stalls",
  "deferrals",
  "wasStalled",
  "holdsSlot",
  "isCharged",
] as const;
const TEXT_FIELDS = ["payload", "metadata", "group", "progress", "result", "parent", "failedChild"] as const;

/** A tight store may drop errors. */
function describeStored({ id, record }: FoundJob, state: ModelState, isTight: boolean): unknown[] {
  const fields = [...SAME_FIELDS.map((name) => record[name]), ...TEXT_FIELDS.map((name) => mapKey(record[name]))];
  const run = [detailOf(state, record.dueAt, record.token), record.startedAt > 0, mapKey(record.lock)];
  const errors = isTight ? [] : decodeErrors(record.errors).map(({ cause }) => mapKey(cause));
  return [mapKey(id), keyOf(record.key), ...fields, ...run, ...errors];
}

function describeModeled(job: ModelJob, isTight: boolean): unknown[] {
  const fields = [...SAME_FIELDS, ...TEXT_FIELDS].map((name) => job[name]);
  const run = [detailOf(job.state, job.dueAt, job.token), job.hasStarted, isRunning(job) ? (job.lock?.secret ?? "") : ""];
  return [job.id, job.key, ...fields, ...run, ...(isTight ? [] : job.errors.slice(-JOB_ERRORS_MAX))];
}
