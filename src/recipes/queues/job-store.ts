/** Reads and administers stored jobs. See the Queue interface. */
import { EngineError } from "../../errors.ts";
import { dateOf } from "../../host/clock.ts";
import { checkChoice, checkNumber, checkOptions, checkSignal, checkTimeout } from "../../client/validation.ts";
import type { CallOptions, ReadOptions } from "../../client/kv.ts";
import type { JobInfo, JobPage, JobState, ListJobsOptions } from "../../client/queue.ts";
import type { Comparison, Op } from "../../client/transaction.ts";
import { describeStoredError } from "../../client/stored-error.ts";
import { Cancellation } from "../../host/cancellation.ts";
import { OUTAGE_RETRY_DELAY_MS, QUEUE_LIST_JOBS_DEFAULT, QUEUE_PAGE_JOBS } from "../limits.ts";
import { closedError, isOutage } from "../recipe-errors.ts";
import { parseJob, parseState, type JobRecord, type StateRecord } from "./job-records.ts";
import { createRank, idOfSlot, priorityOf, READY_VALUE, splitTime } from "./queue-keys.ts";
import { checkName, type QueueContext } from "./queue-options.ts";
import { invalidCursor } from "../../client/cursor.ts";

export const JOB_STATES: readonly JobState[] = ["waiting", "delayed", "active", "completed", "failed"];

/** A job's keys at one revision. */
interface StoredJob {
  readonly revision: number;
  readonly record: JobRecord | undefined;
  readonly state: StateRecord;
  readonly slot: string;
  /** Comparisons that hold as long as neither of the job's records changes. */
  readonly unchanged: readonly Comparison[];
}

export class JobStore {
  readonly #queue: QueueContext;

  constructor(queue: QueueContext) {
    this.#queue = queue;
  }

  async get(id: string, options: CallOptions | undefined): Promise<JobInfo | undefined> {
    const { keys, scope } = this.#queue;
    const job = await this.#read(id, options);
    if (job === undefined) return undefined;
    if (job.state.finished !== undefined) return toJobInfo(id, job.state.finished, job.record, job.state);
    const pointers = [keys.ready + job.slot, keys.active + job.slot];
    const [ready, active] = await scope.client.getMany(pointers, {
      ...options,
      revision: job.revision,
      minRevision: job.revision,
    });
    return toJobInfo(id, ready ? "waiting" : active ? "active" : "delayed", job.record, job.state);
  }

  async list(options: ListJobsOptions): Promise<JobPage> {
    const { keys, scope } = this.#queue;
    checkOptions(options, new Set(["state", "limit", "cursor", "signal", "timeoutMs"]), "options");
    const { state: only, limit = QUEUE_LIST_JOBS_DEFAULT, cursor, ...call } = options;
    checkChoice(only, "state", JOB_STATES);
    checkNumber(limit, "limit", { min: 1, max: QUEUE_PAGE_JOBS });
    const states = only === undefined ? JOB_STATES : [only];
    const start = parseCursor(cursor, states);
    const jobs: JobInfo[] = [];
    let read: ReadOptions = call;
    for (const state of states.slice(states.indexOf(start.state))) {
      const prefix = keys[state === "waiting" ? "ready" : state === "delayed" ? "backlog" : state];
      const range = { start: `${prefix}\0`, end: state === "delayed" ? keys.ready : `${prefix.slice(0, -1)}0` };
      const remaining = limit - jobs.length;
      const position = state === start.state ? start.position : undefined;
      // A full page still reads one key, to find out whether it is the last page.
      const page = await scope.client.range(range, { ...read, limit: Math.max(remaining, 1), cursor: position, keysOnly: true });
      if (remaining === 0 && page.kvs.length > 0) return { jobs, cursor: state };
      // The whole page is read at one revision, so it lists no job twice.
      const revision = read.revision ?? page.revision;
      read = { ...call, revision, minRevision: revision };
      jobs.push(...(await Promise.all(page.kvs.map(({ key }) => this.#readListed(state, key, prefix, read)))));
      if (page.cursor !== undefined) return { jobs, cursor: `${state}.${page.cursor}` };
    }
    return { jobs, cursor: undefined };
  }

  async #readListed(state: JobState, key: string, prefix: string, read: ReadOptions): Promise<JobInfo> {
    const { keys, scope } = this.#queue;
    const rest = state === "waiting" || state === "active" ? key.slice(prefix.length) : splitTime(key, prefix).rest;
    const id = state === "completed" || state === "failed" ? rest : idOfSlot(rest);
    const [data, stored] = await scope.client.getMany([keys.data + id, keys.state + id], read);
    return toJobInfo(id, state, parseJob(data), parseState(stored));
  }

  async retry(id: string, options: CallOptions | undefined): Promise<boolean> {
    const { keys, scope } = this.#queue;
    const job = await this.#read(id, options);
    if (job?.state.finished !== "failed") return false;
    const success = [
      { delete: keys.finished("failed", job.state.finishedAt ?? 0, id) },
      { delete: keys.state + id },
      { put: keys.ready + job.slot, value: READY_VALUE },
    ];
    return (await scope.client.txn({ compare: job.unchanged, success }, options)).succeeded;
  }

  async remove(id: string, options: CallOptions | undefined): Promise<boolean> {
    const { keys, scope, name } = this.#queue;
    // The loop repeats only if a run of the job has ended in the meantime.
    for (;;) {
      const job = await this.#read(id, options);
      if (job === undefined) return false;
      const { state, slot } = job;
      const dueAt = state.dueAt ?? job.record?.dueAt;
      const success: Op[] = [
        keys.data + id,
        keys.state + id,
        keys.ready + slot,
        dueAt === undefined ? undefined : keys.delayed(dueAt, slot),
        state.finished && keys.finished(state.finished, state.finishedAt ?? 0, id),
      ].flatMap((key) => (key === undefined ? [] : [{ delete: key }]));
      const compare = [...job.unchanged, { key: keys.active + slot, exists: false }];
      const result = await scope.client.txn({ compare, success, failure: [{ get: keys.active + slot }] }, options);
      if (result.succeeded) return true;
      if (result.results[0] !== undefined)
        throw new EngineError("REJECTED", `job ${id} of queue ${name} is active: wait until it has ended`, { reason: "active" });
    }
  }

  async waitForResult(id: string, options: CallOptions): Promise<unknown> {
    const { scope, name } = this.#queue;
    checkName(id, "id");
    checkOptions(options, new Set(["signal", "timeoutMs"]), "options");
    const { signal, timeoutMs = Number.POSITIVE_INFINITY } = options;
    checkSignal(signal);
    checkTimeout(timeoutMs);
    const waiting = new Cancellation();
    const resource = { close: async () => waiting.cancel(() => closedError("client")) };
    scope.register(resource);
    waiting.onCancel(waiting.cancelOnAbort(signal));
    waiting.onCancel(
      waiting.cancelAfter(scope.host.clock, timeoutMs, () => {
        return new EngineError("TIMEOUT", `job ${id} did not finish within ${timeoutMs} ms`, { timeoutMs, waitedFor: "job" });
      }),
    );
    const finished = waiting.race(this.#waitUntilFinished(id, waiting));
    scope.host.keepAliveFor?.(finished);
    const state = await finished.finally(() => {
      waiting.cancel(() => closedError("wait"));
      scope.unregister(resource);
    });
    if (state === undefined) throw new EngineError("NOT_FOUND", `job ${id} of queue ${name} not found`, { resource: "job", id });
    if (state.finished === "completed") return state.result;
    const cause = state.errors.at(-1);
    const message = `job ${id} of queue ${name} failed${cause === undefined ? "" : `: ${describeStoredError(cause)}`}`;
    throw new EngineError("REJECTED", message, { reason: "jobFailed" }, { cause });
  }

  /** Resolves with undefined if the job does not exist. */
  async #waitUntilFinished(id: string, waiting: Cancellation): Promise<StateRecord | undefined> {
    const { keys, scope } = this.#queue;
    while (!waiting.isCancelled()) {
      const round = new Cancellation();
      const undo = round.cancelWith(waiting);
      try {
        const job = await this.#read(id, undefined);
        if (job === undefined || job.state.finished !== undefined) return job?.state;
        let latest = job.state;
        const changes = [keys.state + id, keys.data + id].map((key) =>
          round.consumeWatch(scope.client.watch(key, { fromRevision: job.revision + 1, progressMs: 0 }), (batch) => {
            // Retention may remove the job before it is read again.
            const event = batch.kind === "events" && key === keys.state + id ? batch.events[0] : undefined;
            if (event?.kind === "put") latest = parseState(event.kv);
            return batch.kind !== "progress";
          }),
        );
        await Promise.race(changes);
        if (latest.finished !== undefined) return latest;
      } catch (error) {
        if (!isOutage(error) && !EngineError.is(error, "COMPACTED")) throw error;
        await waiting.sleep(scope.host.clock, OUTAGE_RETRY_DELAY_MS);
      } finally {
        undo();
        round.cancel(() => closedError("wait"));
      }
    }
    return undefined;
  }

  async #read(id: string, options: CallOptions | undefined): Promise<StoredJob | undefined> {
    const { keys, scope } = this.#queue;
    checkName(id, "id");
    const { results, revision } = await scope.client.txn(
      { success: [{ get: keys.data + id }, { get: keys.state + id }] },
      options,
    );
    const [data, state] = results;
    if (data === undefined && state === undefined) return undefined;
    const record = parseJob(data);
    const unchanged = [
      { key: keys.data + id, modRevision: data?.modRevision ?? 0 },
      { key: keys.state + id, modRevision: state?.modRevision ?? 0 },
    ];
    return { revision, record, state: parseState(state), slot: (record?.rank ?? createRank(0, 0)) + id, unchanged };
  }
}

/** Returns undefined unless the stored value is a valid time. */
function toDate(ms: unknown): Date | undefined {
  const date = dateOf(typeof ms === "number" ? ms : Number.NaN);
  return Number.isNaN(date.getTime()) ? undefined : date;
}

/** A cursor is a state. Unless the page starts with that state's first job, a dot and the cursor of range() follow. */
function parseCursor(cursor: string | undefined, states: readonly JobState[]): { state: JobState; position?: string } {
  if (cursor === undefined) return { state: states[0]! };
  const state = states.find((name) => typeof cursor === "string" && (cursor === name || cursor.startsWith(`${name}.`)));
  if (state === undefined) throw invalidCursor(cursor);
  return cursor === state ? { state } : { state, position: cursor.slice(state.length + 1) };
}

function toJobInfo(id: string, state: JobState, record: JobRecord | undefined, stored: StateRecord): JobInfo {
  const { attemptsMade, stalls, errors, finishedAt, result } = stored;
  const dueAt = state === "delayed" ? (stored.dueAt ?? record?.dueAt) : undefined;
  const priority = record && priorityOf(record.rank);
  return {
    id,
    state,
    data: record?.data,
    priority,
    addedAt: toDate(record?.addedAt),
    dueAt: toDate(dueAt),
    finishedAt: toDate(finishedAt),
    attemptsMade,
    stalls,
    errors: errors.map((error) => ({ ...error, failedAt: toDate(error.failedAt) ?? dateOf(0) })),
    result,
  };
}
