/** Implements Queue. docs/design.md explains the design. */
import { EngineError, invalidArgument } from "../../../errors.ts";
import { crc32 } from "../../../core/checksum.ts";
import { inSpan } from "../../../host/telemetry/tracing.ts";
import type { PageOptions } from "../../../client/common-types.ts";
import type { CallOptions } from "../../../client/kv.ts";
import type {
  AddOptions,
  BulkOptions,
  FlowJob,
  JobChild,
  GroupSettings,
  JobInfo,
  JobPage,
  JobScheduleInfo,
  JobScheduleOptions,
  JobState,
  ListJobsOptions,
  Queue,
  QueueActivity,
  QueueCounts,
  QueueHandler,
  QueueOptions,
  QueueSettings,
  QueueWorker,
  WorkOptions,
  DeclaredSchedule,
} from "../api.ts";
import type { AddResult, JobOp } from "../../../client/transaction.ts";
import {
  CALL_OPTIONS,
  checkChoice,
  checkNumber,
  checkOptions,
  checkName,
  withOptions,
  type CallbackLast,
} from "../../../client/validation.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { parseRecurrence, RECURRENCE_OPTIONS, warnIfAmbiguous } from "../../../client/supervision/recurrence-parser.ts";
import { encodeValue, toJobInfo } from "./job-codec.ts";
import { waitForResult, watchJob } from "./job-waits.ts";
import { addFlow } from "./flow-producer.ts";
import { listJobChildren } from "./job-children.ts";
import { Producer, type PackedJobs, type PreparedJob } from "./producer.ts";
import { checkRateLimit, fromStoredSettings, POLICY_OPTIONS, toLimit, toStoredSettings, type JobInput } from "./queue-options.ts";
import { BULLMQ_KEYS, createQueueContext, type QueueContext } from "./queue-context.ts";
import { checkNotOptions } from "./misplaced-arguments.ts";
import {
  JOB_STATES,
  listJobPage,
  listsOf,
  toJobId,
  toNameBytes,
  readQueuePage,
  toGroupInfo,
  toJobScheduleInfo,
  toWorkerInfo,
  findSchedule,
} from "./queue-pages.ts";
import { changeAll } from "./bulk-changes.ts";
import { startSendSpan } from "./queue-spans.ts";
import { Worker } from "./worker.ts";
import { JOB_DELAY_MS_MAX, SCHEDULE_PAYLOAD_BYTES_MAX, SCHEDULE_TIMETABLE_BYTES_MAX } from "../limits.ts";
import { NAME_LENGTH_MAX } from "../../../client/limits.ts";
import type { Recurrence } from "../../../client/recurrence.ts";
import { packScheduleDefinition, type QueueCommand, type OpeningCommand } from "../commands/queue-command.ts";
import type { BackgroundOptions, BackgroundWork } from "../../../client/background-work.ts";
import { BACKGROUND_OPTIONS } from "../../../client/supervision/supervisor.ts";
import { DECLARED_NAMES_KEY, ScheduleSet, takeOverIfDeclared, readDeclaredNames, type ScheduleWriter } from "./schedule-set.ts";
import { dateOf } from "../../../host/time/clock.ts";
import { BLOCKED, CANCELED, DELAYED, FAILED } from "../state/records/queue-records.ts";
import { inspectJob } from "./job-inspection.ts";
import { inspectSchedules } from "./schedule-inspection.ts";

const KNOWN_BULK: ReadonlySet<string> = new Set(["state", "where", ...CALL_OPTIONS]);
const KNOWN_RETRY: ReadonlySet<string> = new Set(["data", ...CALL_OPTIONS]);
const KNOWN_REMOVE: ReadonlySet<string> = new Set(["state", ...CALL_OPTIONS]);
const SCHEDULE_OPTIONS = [...RECURRENCE_OPTIONS, ...POLICY_OPTIONS, "group"];
const KNOWN_SCHEDULE: ReadonlySet<string> = new Set([...SCHEDULE_OPTIONS, ...CALL_OPTIONS]);
const KNOWN_DECLARED: ReadonlySet<string> = new Set(["name", "when", "data", ...SCHEDULE_OPTIONS]);
const SCHEDULE_NAME_LENGTH_MAX = NAME_LENGTH_MAX - "@YYYY-MM-DDThh:mm:ss.sssZ".length;
const REMOVABLE_STATES = JOB_STATES.filter((state) => state !== "active");
/** Each replica compares all of them with the stored ones every few seconds. */
const DECLARED_SCHEDULES_MAX = 256;
const ALL_LISTS = 0xffff_ffff;
const RETRY = { kind: "requeue", lists: (1 << FAILED) | (1 << CANCELED), resetsStarts: true, startsOver: true } as const;
const PROMOTION = { kind: "requeue", lists: (1 << BLOCKED) | (1 << DELAYED) } as const;

export class JobQueue implements Queue {
  readonly name: string;
  readonly prefix: string;
  readonly #queue: QueueContext;
  readonly #producer: Producer;
  readonly #declaredSettings: QueueContext["unsavedSettings"];

  constructor(scope: Scope, name: string, options: QueueOptions = {}) {
    this.#queue = createQueueContext(scope, name, options);
    this.#producer = new Producer(this.#queue);
    this.#declaredSettings = this.#queue.unsavedSettings;
    this.name = name;
    this.prefix = this.#queue.prefix;
  }

  /** For the server, whose workers are in other processes. */
  static contextOf(queue: JobQueue): QueueContext {
    return queue.#queue;
  }

  /**
   * Makes a queue's reads and handlers return EncodedValues, except for waitForResult() and watchJob(). The interfaces that only
   * pass JSON on use it, because JSON.parse() would round the 64-bit integers of other languages.
   */
  static keepingJson(queue: Queue): Queue {
    (queue as JobQueue).#queue.keepsJson = true;
    return queue;
  }

  static inspectJob(queue: Queue, id: string, call: CallOptions): ReturnType<typeof inspectJob> {
    return inspectJob((queue as JobQueue).#queue, toJobId(id), call);
  }

  static inspectSchedules(queue: Queue, options: PageOptions): ReturnType<typeof inspectSchedules> {
    return inspectSchedules((queue as JobQueue).#queue, options);
  }

  static declaredNamesOf(queue: Queue, call: CallOptions): Promise<ReadonlySet<string>> {
    return readDeclaredNames((queue as JobQueue).#queue, call);
  }

  add(data: unknown, options: AddOptions & CallOptions = {}, thirdArgument?: unknown): Promise<AddResult> {
    return inSpan(startSendSpan(this.#queue), () => this.#producer.add(data, options, thirdArgument));
  }

  addBulk(jobs: readonly (AddOptions & { readonly data: unknown })[], options: CallOptions = {}): Promise<readonly AddResult[]> {
    return inSpan(startSendSpan(this.#queue), () => this.#producer.addBulk(jobs, options));
  }

  addOp(data: unknown, options: AddOptions = {}): JobOp {
    return this.#producer.addOp(data, options);
  }

  addFlow(flow: FlowJob, options?: CallOptions): Promise<{ readonly id: string }> {
    return inSpan(startSendSpan(this.#queue), async () => ({
      id: await addFlow(this, this.#queue, flow, checkCall(options) ?? {}),
    }));
  }

  async listChildren(id: string, options?: CallOptions): Promise<readonly JobChild[]> {
    return await listJobChildren(this.#queue, toJobId(id), checkCall(options) ?? {});
  }

  /** For the flows of other queues. A test cluster wraps this object, so they cannot use contextOf(). */
  prepareFlowJob(data: unknown, options: AddOptions): PreparedJob & { readonly context: QueueContext } {
    return { ...this.#producer.prepare(data, options), context: this.#queue };
  }

  /** For the outbox, which may come from another copy of the package, and so cannot use contextOf(). */
  packRows(jobs: readonly JobInput[]): PackedJobs & { readonly context: QueueContext } {
    const span = startSendSpan(this.#queue);
    const pack = (): PackedJobs => this.#producer.pack(jobs);
    try {
      const packed = span === undefined ? pack() : span.run(pack);
      inSpan(span, async () => await packed.validation).catch(() => {}); // The caller awaits it, too.
      return { ...packed, context: this.#queue };
    } catch (error) {
      span?.end({ error });
      throw error;
    }
  }

  work(...rest: CallbackLast<WorkOptions, QueueHandler>): QueueWorker {
    return new Worker(this.#queue, ...withOptions(rest));
  }

  async get(id: string, options?: CallOptions): Promise<JobInfo | undefined> {
    const found = await this.#queue.calls.getJob(toJobId(id), checkCall(options));
    return found && toJobInfo(found, this.#queue.keepsJson);
  }

  waitForResult(id: string, options: CallOptions = {}): Promise<unknown> {
    return waitForResult(this.#queue, id, options);
  }

  watchJob(id: string, options: Pick<CallOptions, "signal"> = {}): AsyncIterable<JobInfo> {
    return watchJob(this.#queue, id, options);
  }

  async getCounts(options?: CallOptions): Promise<QueueCounts> {
    return await this.#queue.calls.counts(checkCall(options));
  }

  list(options: ListJobsOptions = {}): Promise<JobPage> {
    return listJobPage(this.#queue, options);
  }

  async retry(id: string, options: CallOptions & { readonly data?: unknown } = {}): Promise<boolean> {
    checkOptions(options, KNOWN_RETRY, "options");
    const { data, ...call } = options;
    if (data === undefined) return await this.#run({ ...RETRY, id: toJobId(id) }, call);
    const idBytes = toJobId(id);
    const { payload } = await this.#producer.toTemplate(id, data, {});
    return await this.#run({ ...RETRY, id: idBytes, payload }, call);
  }

  async remove(id: string, options: CallOptions & { readonly state?: JobState | undefined } = {}): Promise<boolean> {
    checkOptions(options, KNOWN_REMOVE, "options");
    const { state, ...call } = options;
    const lists = state === undefined ? ALL_LISTS : toRemovableLists(state);
    return await this.#run({ kind: "remove", id: toJobId(id), lists }, call);
  }

  async retryAll(options: BulkOptions & { readonly state?: JobState | undefined } = {}): Promise<number> {
    checkOptions(options, KNOWN_BULK, "options");
    checkChoice(options.state, "state", ["failed", "canceled"]);
    return await changeAll(this.#queue, options.state ?? "failed", options, (id) => ({ ...RETRY, id }));
  }

  async removeAll(options: BulkOptions & { readonly state: JobState }): Promise<number> {
    checkOptions(options, KNOWN_BULK, "options");
    const lists = toRemovableLists(options?.state ?? "");
    return await changeAll(this.#queue, options.state, options, (id) => ({ kind: "remove", id, lists }));
  }

  async cancel(id: string, options?: CallOptions): Promise<boolean> {
    return await this.#run({ kind: "cancel", id: toJobId(id) }, options);
  }

  async promote(id: string, options?: CallOptions): Promise<boolean> {
    return await this.#run({ ...PROMOTION, id: toJobId(id) }, options);
  }

  async pause(options?: CallOptions): Promise<void> {
    await this.#run({ kind: "configure", settings: { paused: 1 } }, options);
  }

  async resume(options?: CallOptions): Promise<void> {
    await this.#run({ kind: "configure", settings: { paused: 0 } }, options);
  }

  async configure(settings: QueueSettings, options?: CallOptions): Promise<void> {
    if (settings === undefined) throw invalidArgument("settings", "is required");
    await this.#runWithSettings({ kind: "configure", settings: toStoredSettings(settings) ?? {} }, options);
  }

  async getSettings(options?: CallOptions): Promise<QueueSettings> {
    return fromStoredSettings(await this.#queue.calls.settings(checkCall(options)));
  }

  async destroy(options?: CallOptions): Promise<void> {
    while (!(await this.#run({ kind: "delete" }, options)));
    const { client } = this.#queue.scope;
    await client.delete(this.prefix + DECLARED_NAMES_KEY, options);
    await client.delete({ prefix: this.prefix + BULLMQ_KEYS }, options);
    this.#queue.unsavedSettings = this.#declaredSettings;
  }

  async listWorkers(options: PageOptions = {}): ReturnType<Queue["listWorkers"]> {
    const { items, cursor } = await readQueuePage(this.#queue, "workers", options);
    return { workers: items.map(toWorkerInfo), cursor };
  }

  async getActivity(options?: CallOptions): Promise<QueueActivity> {
    return await this.#queue.calls.activity(checkCall(options));
  }

  async configureGroup(group: string, settings: GroupSettings, options?: CallOptions): Promise<void> {
    if (settings === undefined) throw invalidArgument("settings", "is required");
    checkOptions(settings, new Set(["concurrency", "rateLimit"]), "settings");
    const { concurrency, rateLimit } = settings;
    checkRateLimit(rateLimit, "rateLimit");
    const limits = {
      ...(toLimit(concurrency, "concurrency") && { concurrency: concurrency! }),
      ...(rateLimit && { rateMax: rateLimit.max, rateWindowMs: rateLimit.windowMs }),
    };
    await this.#run({ kind: "configureGroup", name: toNameBytes(group, "group"), limits }, options);
  }

  async pauseGroup(group: string, options: CallOptions & { readonly forMs?: number | undefined } = {}): Promise<void> {
    checkOptions(options, new Set(["forMs", ...CALL_OPTIONS]), "options");
    const { forMs = Number.POSITIVE_INFINITY, ...call } = options;
    if (forMs !== Number.POSITIVE_INFINITY) checkNumber(forMs, "forMs", { min: 0, max: JOB_DELAY_MS_MAX, integer: false });
    await this.#run({ kind: "pauseGroup", name: toNameBytes(group, "group"), forMs: Math.max(1, Math.ceil(forMs)) }, call);
  }

  async resumeGroup(group: string, options?: CallOptions): Promise<void> {
    await this.#run({ kind: "pauseGroup", name: toNameBytes(group, "group"), forMs: 0 }, options);
  }

  async listGroups(options: PageOptions = {}): ReturnType<Queue["listGroups"]> {
    const { items, cursor } = await readQueuePage(this.#queue, "groups", options);
    return { groups: items.map(toGroupInfo), cursor };
  }

  async upsertSchedule(name: string, when: Recurrence, data: unknown, options?: JobScheduleOptions): Promise<boolean> {
    if (options === undefined) checkNotOptions(data);
    checkOptions(options, KNOWN_SCHEDULE, "options");
    const { signal, timeoutMs, ...rest } = options ?? {};
    const definition = await this.#defineSchedule({ name, when, data, ...rest });
    await takeOverIfDeclared(this.#queue, name, { signal, timeoutMs });
    return await this.#storeSchedule(name, definition, { signal, timeoutMs });
  }

  async declareSchedules(schedules: readonly DeclaredSchedule[], options: BackgroundOptions = {}): Promise<BackgroundWork> {
    checkOptions(options, new Set(BACKGROUND_OPTIONS), "options");
    if (!Array.isArray(schedules as unknown) || schedules.length > DECLARED_SCHEDULES_MAX)
      throw invalidArgument("schedules", `must be an array of at most ${DECLARED_SCHEDULES_MAX}; use upsertSchedule() for more`);
    const writers = new Map<string, ScheduleWriter>();
    for (const schedule of schedules) {
      checkOptions(schedule ?? null, KNOWN_DECLARED, "schedules");
      const { name } = schedule;
      const definition = await this.#defineSchedule(schedule);
      if (writers.has(name)) throw invalidArgument("schedules", `has two named ${name}`);
      writers.set(name, async (mayReplace, signal) => {
        const found = await findSchedule(this.#queue, name, { signal });
        if (found === undefined || (mayReplace && found.checksum !== crc32(definition)))
          await this.#storeSchedule(name, definition, { signal });
      });
    }
    const set = new ScheduleSet(this.#queue, writers, options);
    await set.started;
    return set;
  }

  async #defineSchedule({ name, when, data, ...options }: DeclaredSchedule): Promise<Uint8Array> {
    checkName(name, "name", SCHEDULE_NAME_LENGTH_MAX);
    const { timeZone, ifMissed, misfireGraceMs, ifOverlapping, ...policy } = options;
    const recurrence = parseRecurrence(when, { timeZone, ifMissed, misfireGraceMs, ifOverlapping });
    const timetable = encodeValue({ ...recurrence.timetable, ...recurrence.misfires });
    if (timetable.length > SCHEDULE_TIMETABLE_BYTES_MAX) throw invalidArgument("when", "is too long");
    const job = await this.#producer.toTemplate(name, data, policy);
    if (job.payload.length > SCHEDULE_PAYLOAD_BYTES_MAX)
      throw invalidArgument("data", `may take ${SCHEDULE_PAYLOAD_BYTES_MAX} bytes in a schedule, got ${job.payload.length}`);
    warnIfAmbiguous(this.#queue.scope.host, name, recurrence.timetable);
    return packScheduleDefinition({ timetable, allowsOverlap: recurrence.allowsOverlap, job });
  }

  async #storeSchedule(name: string, definition: Uint8Array, call: CallOptions): Promise<boolean> {
    try {
      return await this.#runWithSettings({ kind: "upsertSchedule", name: toNameBytes(name, "name"), definition }, call);
    } catch (error) {
      // Replicas upsert at startup, and must still start in a full store.
      if (EngineError.is(error, "NO_SPACE") && (await findSchedule(this.#queue, name, call))?.checksum === crc32(definition))
        return false;
      throw error;
    }
  }

  async removeSchedule(name: string, options?: CallOptions): Promise<boolean> {
    return await this.#run({ kind: "removeSchedule", name: toNameBytes(name, "name") }, options);
  }

  async pauseSchedule(name: string, options?: CallOptions): Promise<void> {
    await this.#runOnSchedule(name, { kind: "pauseSchedule", name: toNameBytes(name, "name"), isPaused: true }, options);
  }

  async resumeSchedule(name: string, options?: CallOptions): Promise<void> {
    await this.#runOnSchedule(name, { kind: "pauseSchedule", name: toNameBytes(name, "name"), isPaused: false }, options);
  }

  async runSchedule(name: string, options?: CallOptions): Promise<{ readonly id: string }> {
    checkName(name, "name", SCHEDULE_NAME_LENGTH_MAX);
    const { host } = this.#queue.scope;
    const id = `${name}@${dateOf(host.clock.wallNow()).toISOString()}`;
    await this.#runOnSchedule(name, { kind: "runSchedule", name: toNameBytes(name, "name"), jobId: toJobId(id) }, options);
    return { id };
  }

  async #runOnSchedule(name: string, command: QueueCommand, options: CallOptions | undefined): Promise<void> {
    if (await this.#run(command, options)) return;
    throw new EngineError("NOT_FOUND", `schedule ${name} of queue ${this.name} not found`, { resource: "schedule", id: name });
  }

  async getSchedule(name: string, options: CallOptions = {}): Promise<JobScheduleInfo | undefined> {
    const found = await findSchedule(this.#queue, name, checkCall(options)!);
    return found && toJobScheduleInfo(found, this.#queue.keepsJson);
  }

  async listSchedules(options: PageOptions = {}): ReturnType<Queue["listSchedules"]> {
    const { items, cursor } = await readQueuePage(this.#queue, "schedules", options);
    return { schedules: items.map((item) => toJobScheduleInfo(item, this.#queue.keepsJson)), cursor };
  }

  /** Also stores the settings in the queue's options. Sending them later could undo this command's. */
  async #runWithSettings(command: OpeningCommand, options: CallOptions | undefined): Promise<boolean> {
    const result = await this.#run({ ...command, settings: { ...this.#queue.unsavedSettings, ...command.settings } }, options);
    this.#queue.unsavedSettings = undefined;
    return result;
  }

  #run(command: QueueCommand, options: CallOptions | undefined): Promise<boolean> {
    return this.#queue.calls.run(command, checkCall(options));
  }
}

/** Returns a bit mask. */
function toRemovableLists(state: JobState): number {
  checkChoice(state, "state", REMOVABLE_STATES);
  return listsOf(state).reduce((mask, list) => mask | (1 << list), 0);
}

function checkCall(options: CallOptions | undefined): CallOptions | undefined {
  checkOptions(options, CALL_OPTIONS, "options");
  return options;
}
