/** Implements BullMQ's IQueueBackend. BullMQ creates one for each Queue, Worker, QueueEvents and FlowProducer. */
import { EventEmitter } from "node:events";
import { Job, type IQueueBackend, type JobJson, type JobsOptions, type MinimalQueue, type WorkerOptions } from "bullmq";
import type { Client } from "../../../client/client.ts";
import { stringifyLossless } from "../../../client/lossless-json.ts";
import { closedError } from "../../../client/scope/feature-errors.ts";
import { scopeOf } from "../../../client/scope/scope.ts";
import { describeValue } from "../../../client/validation.ts";
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { blameArgument, invalidArgument } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { raceTimer } from "../../../host/time/clock.ts";
import { randomUuid } from "../../../host/node-builtins.ts";
import { decodeJson } from "../../../host/text.ts";
import { workerOwner } from "../../queues/client/dispatcher.ts";
import { decodeId, encodeProgress, NO_BYTES } from "../../queues/client/job-codec.ts";
import type { PackedJobs } from "../../queues/client/producer.ts";
import type { QueueContext } from "../../queues/client/queue-context.ts";
import { QUEUE_COMMAND_SET } from "../../queues/commands/queue-codecs.generated.ts";
import * as limits from "../../queues/limits.ts";
import { DELAYED } from "../../queues/state/records/queue-records.ts";
import { checkStatus } from "./bullmq-errors.ts";
import type { SharedClient } from "./shared-client.ts";
import { EventReader } from "./event-reader.ts";
import * as dependencies from "./job-dependencies.ts";
import * as json from "./job-json.ts";
import type { NextJob } from "./job-json.ts";
import { DEFAULT_PREFIX, toIdBytes, toReference } from "./job-keys.ts";
import { addFlowEntries, addJob, addJobs, sizeOf, toCommand } from "./job-producer.ts";
import { AwaitedJobs, type JobListeners } from "./awaited-jobs.ts";
import { ALL_JOBS, CallSequencer, NO_JOB, weightOf, type AccessKind, type Subject } from "./call-sequencer.ts";
import { isSharedConnection, selectDatabase, toCallOptions } from "./connection-options.ts";
import { expand } from "./long-names.ts";
import * as outputs from "./job-outputs.ts";
import { failProcessUnless } from "../../../client/supervision/failed-process.ts";
import { type JobCanceler, JobPuller, toRetention, type Ending } from "./job-puller.ts";
import * as ranges from "./job-ranges.ts";
import * as removal from "./job-removal.ts";
import * as schedulers from "./job-schedulers.ts";
import { processClock, QueueClient } from "./queue-client.ts";
import { changeMetadata, MetricsRecorder, readMetadata, readMetrics, warnOfDefaultRetention } from "./queue-metadata.ts";
import { BULLMQ_OPENING } from "../../queues/client/bullmq-opening.ts";
import type { JobChange } from "../../queues/commands/job-commands.ts";

/** The arguments and the result of one of the interface's methods. */
type Method<Name extends keyof IQueueBackend> = Extract<IQueueBackend[Name], (...args: never[]) => unknown>;
type Args<Name extends keyof IQueueBackend> = Parameters<Method<Name>>;
type Result<Name extends keyof IQueueBackend> = ReturnType<Method<Name>>;

/** As on Redis, a worker's calls wait out any outage. Giving up on one would leave its outcome unknown. */
const WORKER_CALLS = { timeoutMs: Number.POSITIVE_INFINITY };
/** A client's writes are applied in turn, so only a few hundred log rows may be ahead of its other queues and its locks. */
const LOG_ROW_WEIGHT = 8;
/** The message of ioredis, by which BullMQ recognizes this error. */
const CONNECTION_CLOSED = "Connection is closed.";
/** How long close() waits for calls that it need not finish. */
const CLOSE_WAIT_MS = 1_000;

/** The object of BullMQ's that uses the backend. It is empty if a wrapper of the factory has not passed `this` on. */
export type BackendOwner = Partial<JobCanceler & JobListeners>;
type Call<T> = (queue: QueueClient, onSent: () => void) => Promise<T>;

export class BullmqBackend extends EventEmitter implements IQueueBackend {
  readonly qualifiedName: string;
  readonly keys: IQueueBackend["keys"] = {};
  /** In seconds. */
  readonly minimumBlockTimeout = 0.001;
  closing: Promise<void> | undefined;
  readonly #shared: SharedClient;
  readonly #name: string;
  readonly #prefix: string;
  readonly #options: Partial<WorkerOptions>;
  /** Set for the backend of a Worker. */
  readonly #worker: Partial<JobCanceler> | undefined;
  readonly #order: CallSequencer;
  readonly #closed = new Cancellation();
  /** Canceled where Redis's connection would end. */
  readonly #disconnected = new Cancellation();
  readonly #events: EventReader;
  readonly #metrics = new MetricsRecorder();
  /** Canceled while BullMQ wants no call to block. */
  #interrupted = new Cancellation();
  #hasCalls = false;
  /** Whether the application has made a call. BullMQ's constructors make one of their own. */
  #isUsed = false;
  /** Set once close() has finished, unless the application's own connection would stay open on Redis. */
  #hasClosed = false;
  #isRetentionChecked = false;
  #ready: Promise<void> | undefined;
  #isStarted = false;
  /** The last wait has timed out. BullMQ claims next, which would cost an idle worker an entry each time. */
  #isIdle = false;
  #opened: { readonly queue: QueueClient; readonly puller: JobPuller } | undefined;

  constructor(shared: SharedClient, name: string, options: Partial<WorkerOptions>, owner: BackendOwner = {}, isWorker = false) {
    super();
    this.#shared = shared;
    this.#name = name;
    this.#prefix = options.prefix ?? DEFAULT_PREFIX;
    this.#options = options;
    this.#worker = isWorker ? owner : undefined;
    this.#order = new CallSequencer({ outlastsOutages: isWorker });
    this.#events = new EventReader(new AwaitedJobs(owner), (error) => this.#report(error));
    this.qualifiedName = `${this.#prefix}:${name}`;
  }

  /** As its connection to Redis would, an object keeps the process alive until it is closed, but only once it is used. */
  #markUsed(): void {
    if (this.#isUsed) return;
    this.#isUsed = true;
    if (isSharedConnection(this.#options.connection)) return;
    this.#shared.opened.then(
      (client) => this.#disconnected.onCancel(scopeOf(client).host.processRef.retain()),
      () => {}, // The call rejects with this error.
    );
  }

  #call<T>(kind: AccessKind, subject: Subject, call: Call<T>, weight = 1): Promise<T> {
    if (this.#hasClosed) return Promise.reject(new Error(CONNECTION_CLOSED));
    this.#markUsed();
    return this.#enqueue(kind, subject, call, weight);
  }

  /** Makes the call in its turn. The first turn waits for the client, so that the later ones start synchronously. */
  #enqueue<T>(kind: AccessKind, subject: Subject, call: Call<T>, weight = 1): Promise<T> {
    if (!this.#hasCalls) this.#order.run("exclusive", ALL_JOBS, 1, () => Promise.allSettled([this.#queue()])).catch(() => {});
    this.#hasCalls = true;
    return this.#order.run(kind, subject, weight, (onSent) => {
      const queue = this.#queue();
      return queue instanceof QueueClient ? call(queue, onSent) : queue.then((opened) => call(opened, onSent));
    });
  }

  #read<T>(call: Call<T>): Promise<T> {
    return this.#call("read", ALL_JOBS, call);
  }

  #readJob<T>(jobId: string, call: Call<T>): Promise<T> {
    return this.#call("read", subjectOf(jobId), call);
  }

  #write<T>(call: Call<T>, weight?: number): Promise<T> {
    return this.#call("write", ALL_JOBS, call, weight);
  }

  #writeJob<T>(jobId: string, call: Call<T>, weight?: number): Promise<T> {
    return this.#call("write", subjectOf(jobId), call, weight);
  }

  #runAlone<T>(call: Call<T>): Promise<T> {
    return this.#call("exclusive", ALL_JOBS, call);
  }

  #queue(): QueueClient | Promise<QueueClient> {
    return this.#opened?.queue ?? this.#shared.opened.then((client) => this.#open(client).queue);
  }

  #puller(): JobPuller | Promise<JobPuller> {
    return this.#isStarted ? this.#opened!.puller : this.waitUntilReady().then(() => this.#opened!.puller);
  }

  #open(client: Client): { readonly queue: QueueClient; readonly puller: JobPuller } {
    if (this.#opened !== undefined) return this.#opened;
    const queue = this.#createQueue(client, this.qualifiedName);
    return (this.#opened = { queue, puller: new JobPuller(queue, this.#options) });
  }

  #createQueue(client: Client, qualifiedName: string): QueueClient {
    const { connection } = this.#options;
    const options = this.#worker === undefined ? toCallOptions(client, connection) : WORKER_CALLS;
    return new QueueClient(selectDatabase(client, connection), qualifiedName, options);
  }

  #report(error: unknown): void {
    if (this.listenerCount("error") > 0) this.emit("error", error);
  }

  // Lifecycle

  waitUntilReady(): Promise<void> {
    return (this.#ready ??= this.#start());
  }

  async #start(): Promise<void> {
    try {
      const client = await this.#shared.opened;
      // A FlowProducer has no queue of its own.
      const opened = this.#name === "" ? undefined : this.#open(client);
      if (this.#worker !== undefined && !this.#closed.isCancelled())
        await opened!.puller.start(this.#worker, (error) => this.#report(error));
      this.#isStarted = true;
      this.emit("ready");
    } catch (error) {
      const problem = `the Worker of queue ${this.#name} can never run a job, because d-engine failed to open`;
      if (this.#worker !== undefined && this.#shared.client === undefined) failProcessUnless(this.#closed, problem, error);
      this.#report(error);
      throw error;
    }
  }

  close(isForced = false): Promise<void> {
    this.#closed.cancel(() => closedError("queue"));
    void this.disconnect();
    this.#shared.listeners.delete(this);
    return (this.closing ??= this.#finishCalls(isForced).finally(() => {
      this.#hasClosed = !isSharedConnection(this.#options.connection);
    }));
  }

  /** A worker's calls wait out any outage, so it only sends them. */
  async #finishCalls(isForced: boolean): Promise<void> {
    await this.#opened?.puller.close();
    if (this.#shared.client === undefined) return;
    const finished = this.#order
      .run(this.#worker === undefined ? "exclusive" : "write", NO_JOB, 0, async () => {})
      .catch(() => {});
    // Nothing of value is lost if an outage holds up the metadata that a Queue's constructor writes.
    const hasOnlyMetadata = this.#worker === undefined && !this.#isUsed;
    await (isForced || hasOnlyMetadata ? raceTimer(processClock, CLOSE_WAIT_MS, finished) : finished);
  }

  /** There is no connection to drop, so this only lets the process exit. */
  async disconnect(): Promise<void> {
    this.#disconnected.cancel(() => closedError("queue"));
  }

  async disconnectBlocking(): Promise<void> {
    this.#interrupted.cancel(() => closedError("wait"));
    await this.#opened?.puller.interrupt();
  }

  async reconnectBlocking(): Promise<void> {
    if (this.#closed.isCancelled() || !this.#interrupted.isCancelled()) return;
    this.#interrupted = new Cancellation();
    if (this.#opened !== undefined) this.#opened.puller.interrupted = new Cancellation();
  }

  /** Resolves with undefined if BullMQ interrupts first. If the client cannot be opened, which has been reported, it waits. */
  async #pullerUnlessInterrupted(): Promise<JobPuller | undefined> {
    const interrupted = this.#interrupted;
    const puller = this.#puller();
    if (puller instanceof JobPuller) return interrupted.isCancelled() ? undefined : puller;
    return await interrupted.race(puller).catch(() => interrupted.wait().then(() => undefined));
  }

  /** Only QueueEvents calls it, as it starts. */
  setName(name: string): Promise<void> {
    this.#shared.listeners.set(this, name);
    // If this fails, so does the first read, which BullMQ reports and repeats.
    const started = this.waitUntilReady().then(() => this.#events.start(this.#opened!.queue).catch(() => {}));
    this.#ready = started;
    return started.catch(() => {});
  }

  // Names

  forQueue(name: string, prefix?: string): BullmqBackend {
    this.#markUsed();
    const options = { prefix: prefix || this.#prefix, connection: this.#options.connection ?? {} };
    const backend = new BullmqBackend(this.#shared, name, options);
    // BullMQ never closes it, so it must not keep the process alive.
    backend.#isUsed = true;
    return backend;
  }

  toKey(type: string): string {
    return `${this.qualifiedName}:${type}`;
  }

  parseNodeKey(key: string): Result<"parseNodeKey"> {
    const parts = key.split(":");
    const [queueName = "", id = ""] = parts.splice(-2);
    return { prefix: parts.join(":"), queueName, id };
  }

  clientName(suffix = ""): string {
    return `${this.#prefix}:${Buffer.from(this.#name).toString("base64")}${suffix}`;
  }

  // Adding jobs

  addJob(...[job, jobId, options]: Args<"addJob">): Promise<string> {
    const subject = (job.parentKey ?? job.deduplicationId) === undefined ? (jobId ? subjectOf(jobId) : NO_JOB) : ALL_JOBS;
    const add: Call<string> = (queue) => addJob(queue, toCommand(queue, job, jobId, options), job.parentKey);
    return this.#call("write", subject, add, weightOf(sizeOf(job)));
  }

  addJobs(...args: Args<"addJobs">): Promise<string[]> {
    return addJobs((send, weight) => this.#write(send, weight), ...args);
  }

  async addFlow(...[entries]: Args<"addFlow">): Result<"addFlow"> {
    this.#markUsed();
    const client = await this.#shared.opened;
    const queues = new Map<string, QueueClient>();
    const queueOf = ({ prefix, queueName }: (typeof entries)[number]): QueueClient => {
      const name = `${prefix || this.#prefix}:${queueName}`;
      if (!queues.has(name)) queues.set(name, this.#createQueue(client, name));
      return queues.get(name)!;
    };
    const weight = entries.reduce((sum, { jobData }) => sum + weightOf(sizeOf(jobData)), 0);
    const ids = await this.#order.run("write", ALL_JOBS, weight, () => addFlowEntries(queueOf, entries));
    return ids.map((id) => [null, id]);
  }

  /** For the outbox. Its jobs need their IDs before they are added. */
  packRows(
    queue: MinimalQueue & { readonly defaultJobOptions: JobsOptions },
    jobs: readonly { readonly name: string; readonly data: unknown; readonly opts?: JobsOptions | undefined }[],
  ): PackedJobs & { readonly context: QueueContext } {
    const { client } = this.#shared;
    if (client === undefined) throw invalidArgument("queue", "must belong to the outbox's client, but its own is not open yet");
    const { context, namespace } = this.#open(client).queue;
    const packed = jobs.map(({ name, data, opts }) => {
      if (typeof name !== "string")
        throw invalidArgument("name", `must precede the data, as in BullMQ's add(), got ${describeValue(name)}`);
      if (opts?.parent !== undefined)
        throw invalidArgument("parent", "cannot be used in an outbox, because it may be gone by then");
      const id = opts?.jobId ?? randomUuid();
      const { jobData } = new Job(queue, name, data, { ...queue.defaultJobOptions, ...opts }, id).toFlowEntry();
      return { id, command: QUEUE_COMMAND_SET.pack(json.toAddCommand(namespace, jobData, id)).slice() };
    });
    return { jobs: packed, validation: undefined, context };
  }

  // Running jobs

  async moveToActive(token: string): Promise<NextJob> {
    const isIdle = this.#isIdle;
    this.#isIdle = false;
    return isIdle ? [] : ((await (await this.#pullerUnlessInterrupted())?.pull(token)) ?? []);
  }

  async waitForJob(timeoutSeconds: number): Result<"waitForJob"> {
    // Only a running worker calls. If it was resumed before its pause had completed, BullMQ has not reconnected it.
    void this.reconnectBlocking();
    this.#isIdle = (await (await this.#pullerUnlessInterrupted())?.waitForJob(timeoutSeconds * 1_000)) === false;
    return null;
  }

  async moveToCompleted(
    ...[job, returned, removeOnComplete, token, fetchNext]: Args<"moveToCompleted">
  ): Result<"moveToCompleted"> {
    const retention = toRetention(removeOnComplete ?? this.#options.removeOnComplete);
    const queue = this.#opened?.queue ?? (await this.#queue());
    const value = outputs.encodeReturnValue(queue, job.id!, returned);
    const ending = { command: "moveToFinished", outcome: "complete", value, retention, startedAt: job.processedOn } as const;
    return await this.#finish(job, "completed", token, ending, fetchNext);
  }

  async moveToFailed(
    ...[job, failedReason, removeOnFail, token, fetchNext, fields]: Args<"moveToFailed">
  ): Result<"moveToFailed"> {
    const retention = toRetention(removeOnFail ?? this.#options.removeOnFail);
    const error = this.#toErrorFields({ ...fields, failedReason });
    return await this.#finish(
      job,
      "failed",
      token,
      { command: "moveToFinished", outcome: "giveUp", ...error, retention, startedAt: job.processedOn },
      fetchNext,
    );
  }

  #toErrorFields(fields: Readonly<Record<string, unknown>> | undefined): ReturnType<typeof json.toErrorFields> {
    /**
     * @message has cut the long message or the stack traces
     * The job's error is too long to store whole.
     */
    const warn = (): void => this.#opened?.queue.warn("has cut the long message or the stack traces of a job's error");
    return json.toErrorFields(fields, workerOwner(), warn);
  }

  async #finish(
    { id }: Args<"moveToFailed">[0],
    outcome: "completed" | "failed",
    token: string,
    ending: Ending,
    wantsNext: boolean,
  ): Result<"moveToFailed"> {
    const finishedOn = processClock.wallNow();
    const { job } = await this.#end(id!, token, ending, wantsNext);
    const { queue } = this.#opened!;
    if (!this.#isRetentionChecked) warnOfDefaultRetention(queue).catch(() => {});
    this.#isRetentionChecked = true;
    const maxDataPoints = this.#options.metrics?.maxDataPoints;
    // The next job has been claimed, and must be returned.
    if (maxDataPoints)
      await this.#metrics.record(queue, outcome, finishedOn, maxDataPoints).catch((error) => this.#report(error));
    return { result: job, finishedOn };
  }

  /** It follows the job's unawaited calls, which would be rejected once finishing has removed the job. */
  #end(jobId: string, token: string | undefined, ending: Ending, wantsNext: boolean): ReturnType<JobPuller["end"]> {
    const puller = this.#puller();
    if (!(puller instanceof JobPuller)) return puller.then(() => this.#end(jobId, token, ending, wantsNext));
    let isStarted = false;
    let stopRenewing = (): void => {};
    const ended = this.#order.run("write", jobId, weightOf(ending.value?.length ?? 0), () => {
      isStarted = true;
      stopRenewing();
      return puller.end(jobId, token, ending, wantsNext);
    });
    if (isStarted) return ended;
    // BullMQ has stopped renewing the lock, and the calls of other jobs can take longer than that lasts.
    stopRenewing = puller.keepLocked(jobId, token);
    return ended.finally(stopRenewing);
  }

  async moveToDelayed(...[jobId, , delay, token, options]: Args<"moveToDelayed">): Promise<NextJob> {
    const error = this.#toErrorFields(options?.fieldsToUpdate);
    const outcome = options?.skipAttempt === true ? "release" : "retry";
    const delayMs = json.toDelay(delay);
    const ending = { command: "moveToDelayed", outcome, placement: "delayed", delayMs, ...error } as const;
    const { job } = await this.#end(jobId, token, ending, options?.fetchNext === true);
    return job;
  }

  async retryJob(...[jobId, isLifo, token, options]: Args<"retryJob">): Promise<void> {
    const error = this.#toErrorFields(options?.fieldsToUpdate);
    await this.#end(
      jobId,
      token,
      { command: "retryJob", outcome: "retry", placement: json.toPlacement(isLifo), ...error },
      false,
    );
  }

  async moveToWaitingChildren(...[jobId, token, options]: Args<"moveToWaitingChildren">): Promise<boolean> {
    const value = options?.child ? toReference((await this.#queue()).namespace, options.child) : NO_BYTES;
    return (await this.#end(jobId, token, { command: "moveToWaitingChildren", outcome: "waitForChildren", value }, false)).isDone;
  }

  async moveJobFromActiveToWait(jobId: string, token?: string): Promise<number> {
    const ending = { command: "moveJobFromActiveToWait", outcome: "release", placement: "front" } as const;
    return (await this.#end(jobId, token, ending, false)).limitedMs;
  }

  async extendLock(jobId: string, token: string, duration: number): Promise<number> {
    return Number(await (await this.#puller()).extendLock(jobId, token, duration, "application"));
  }

  async extendLocks(jobIds: string[], tokens: string[], duration: number): Promise<string[]> {
    const puller = await this.#puller();
    const extended = await Promise.all(jobIds.map((id, at) => puller.extendLock(id, tokens[at]!, duration, "worker")));
    return jobIds.filter((_, at) => !extended[at]);
  }

  async moveStalledJobsToWait(): Promise<string[]> {
    return (await (await this.#pullerUnlessInterrupted())?.requeueStalled()) ?? [];
  }

  // Changing one job

  /** `name` is that of the operation on Redis. Resolves with whether the command had an effect. */
  async #change(name: string, jobId: string, command: JobChange, state?: string): Promise<boolean> {
    const weight = weightOf("payload" in command ? (command.payload?.length ?? 0) : 0);
    return checkStatus(await this.#writeJob(jobId, (queue) => queue.change(command), weight), { command: name, jobId, state });
  }

  async retryFinishedJob(...[{ id, opts }, state, options]: Args<"retryFinishedJob">): Promise<void> {
    const resets = { resetsAttempts: options?.resetAttemptsMade === true, resetsStarts: options?.resetAttemptsStarted === true };
    await this.#change(
      "reprocessJob",
      id!,
      { ...removal.toRequeue(id!, state), placement: json.toPlacement(opts.lifo), ...resets },
      state,
    );
  }

  async promote(jobId: string): Promise<void> {
    const status = await this.#writeJob(jobId, (queue) => queue.send(removal.toRequeue(jobId, "delayed")));
    checkStatus(status === "missing" ? "wrongState" : status, { command: "promote", jobId, state: "delayed" });
  }

  async updateData(...[{ id }, data]: Args<"updateData">): Promise<void> {
    const payload = json.toText(
      blameArgument("data", () => stringifyLossless(data, limits.JOB_PAYLOAD_BYTES_MAX)),
      "data",
      limits.JOB_PAYLOAD_BYTES_MAX,
    );
    await this.#change("updateData", id!, { kind: "update", id: toIdBytes(id!), payload });
  }

  async changeDelay(jobId: string, delay: number): Promise<void> {
    const timing = { nowMs: processClock.wallNow(), delayMs: json.toDelay(delay) };
    await this.#change("changeDelay", jobId, { kind: "update", id: toIdBytes(jobId), ...timing }, "delayed");
  }

  async changePriority(jobId: string, priority?: number, lifo?: boolean): Promise<void> {
    const position = { priority: json.toPriority(priority), placement: lifo ? "front" : "back" } as const;
    await this.#change("changePriority", jobId, { kind: "update", id: toIdBytes(jobId), ...position });
  }

  async updateProgress(...[jobId, progress]: Args<"updateProgress">): Promise<void> {
    const value = encodeProgress(this.toKey(jobId), progress);
    await this.#writeJob(jobId, (queue) => outputs.saveProgress(queue, jobId, value), weightOf(value.length));
  }

  addLog(jobId: string, text: string, keepLogs?: number): Promise<number> {
    const row = String(text ?? "");
    const maxRows = toMaxRows(keepLogs, Number.POSITIVE_INFINITY);
    return this.#writeJob(jobId, (queue) => outputs.appendLogRow(queue, jobId, row, maxRows), LOG_ROW_WEIGHT);
  }

  async clearLogs(jobId: string, keepLogs?: number): Promise<void> {
    await this.#writeJob(jobId, (queue) => queue.send({ kind: "log", id: toIdBytes(jobId), maxRows: toMaxRows(keepLogs, 0) }));
  }

  async remove(jobId: string, removeChildren: boolean): Promise<number> {
    const remove: Call<boolean> = (queue, onSent) => removal.removeJob(queue, jobId, removeChildren, onSent);
    return Number(await this.#call("readThenWrite", subjectOf(jobId), remove));
  }

  removeUnprocessedChildren(jobId: string): Promise<void> {
    return this.#runAlone((queue) => removal.removeUnprocessedChildren(queue, jobId));
  }

  async removeChildDependency(jobId: string, parentKey: string): Promise<boolean> {
    const status = await this.#write((queue) => queue.send({ kind: "detach", id: toIdBytes(jobId) }));
    return checkStatus(status, { command: "removeChildDependency", jobId, parentKey });
  }

  async removeDeduplicationKey(deduplicationId: string, jobId?: string): Promise<number> {
    const id = jobId === undefined ? NO_BYTES : toIdBytes(jobId);
    const isRemoved = await this.#write((queue) => queue.send({ kind: "removeKey", id, key: json.toKeyName(deduplicationId) }));
    return Number(isRemoved);
  }

  deleteDeduplicationKey(deduplicationId: string): Promise<number> {
    return this.removeDeduplicationKey(deduplicationId);
  }

  // Changing the queue

  /** It takes all steps itself, because BullMQ's next call would also find the jobs that have failed again meanwhile. */
  async retryFinishedJobs(state = "failed", _count?: number, timestamp?: number): Promise<number> {
    await this.#runAlone((queue) => removal.requeueJobs(queue, state, timestamp ?? Number.POSITIVE_INFINITY));
    return 0;
  }

  promoteJobs(): Promise<number> {
    return this.retryFinishedJobs("delayed");
  }

  async pause(isPaused: boolean): Promise<void> {
    const command = { kind: "configure", ...BULLMQ_OPENING, settings: { paused: Number(isPaused) } } as const;
    await this.#write((queue) => Promise.all([queue.send(command), queue.publish({ event: isPaused ? "paused" : "resumed" })]));
  }

  async drain(includesDelayed: boolean): Promise<void> {
    await this.#runAlone((queue) => removal.drain(queue, includesDelayed));
  }

  async cleanJobsByState(state: string, timestamp: number, limit = 0): Promise<string[]> {
    return await this.#runAlone((queue) => removal.clean(queue, state, timestamp, json.toInteger(limit, 0)));
  }

  async obliterate(...[{ force }]: Args<"obliterate">): Promise<number> {
    await this.#runAlone((queue) => removal.obliterate(queue, force));
    return 0;
  }

  /** A job's record is its position in a list, so none can be orphaned. */
  async removeOrphanedJobs(): Promise<number> {
    return 0;
  }

  /** Only old versions on Redis had that key. */
  async removeDeprecatedPriorityKey(): Promise<number> {
    return 0;
  }

  async setRateLimit(expireTimeMs: number): Promise<void> {
    await this.#write((queue) => queue.send({ kind: "holdClaims", ...BULLMQ_OPENING, forMs: json.toDelay(expireTimeMs) }));
  }

  async removeRateLimitKey(): Promise<number> {
    return Number(await this.#write((queue) => queue.send({ kind: "holdClaims", ...BULLMQ_OPENING, forMs: 0 })));
  }

  // Schedulers

  async addJobScheduler(...args: Args<"addJobScheduler">): Result<"addJobScheduler"> {
    return await this.#call("readThenWrite", String(args[0]), (queue) => schedulers.upsertScheduler(queue, ...args));
  }

  async updateJobSchedulerNextMillis(...args: Args<"updateJobSchedulerNextMillis">): Promise<string | null> {
    try {
      return await schedulers.advanceScheduler(await this.#queue(), ...args);
    } catch (error) {
      // BullMQ now drops the job that it was taking, which would hold up its scheduler until it counts as stalled.
      const [, , , , producerId] = args;
      if (producerId !== undefined) void this.#opened?.puller.giveBack(producerId);
      throw error;
    }
  }

  /** Resolves with 0 if it existed. */
  async removeJobScheduler(id: string): Promise<number> {
    return Number(!(await this.#call("readThenWrite", String(id), (queue) => schedulers.removeScheduler(queue, id))));
  }

  async getJobScheduler(id: string): Result<"getJobScheduler"> {
    const scheduler = await this.#read((queue) => schedulers.readScheduler(queue, id));
    return scheduler === undefined
      ? [null, null]
      : [Object.entries(schedulers.toFields(scheduler)).flat(), String(scheduler.next)];
  }

  async isJobScheduler(id: string): Promise<boolean> {
    return (await this.#read((queue) => schedulers.readScheduler(queue, id))) !== undefined;
  }

  async getJobSchedulerData(id: string): Promise<Record<string, string>> {
    const scheduler = await this.#read((queue) => schedulers.readScheduler(queue, id));
    return scheduler === undefined ? {} : schedulers.toFields(scheduler);
  }

  async getJobSchedulersRange(start: number, end: number, isAscending: boolean): Promise<string[]> {
    return await this.#read((queue) => schedulers.listSchedulers(queue, start, end, isAscending));
  }

  async getJobSchedulersCount(): Promise<number> {
    return await this.#read((queue) => schedulers.countSchedulers(queue));
  }

  // Reading jobs

  async getJobData(jobId: string): Promise<JobJson | undefined> {
    const found = await this.#readJob(jobId, (queue) => queue.getJob(jobId));
    return found && json.toJobJson(found);
  }

  async getState(jobId: string): Result<"getState"> {
    const found = await this.#readJob(jobId, (queue) => queue.getJob(jobId));
    return found === undefined ? "unknown" : ranges.stateOf(found.record);
  }

  async isJobInState(state: string, jobId: string): Promise<boolean> {
    if (state !== "paused" && ranges.rangesOf(state).length === 0) throw new Error(`Unknown job state: ${state}`);
    return (await this.getState(jobId)) === (state === "wait" ? "waiting" : state);
  }

  async isFinished(jobId: string, wantsValue?: boolean): Result<"isFinished"> {
    const found = await this.#readJob(jobId, (queue) => queue.getJob(jobId));
    const state = found && ranges.stateOf(found.record);
    let result: [number, string] = [0, ""];
    if (found === undefined) result = [-1, `Missing key for job ${this.toKey(jobId)}. isFinished`];
    else if (state === "completed") result = [1, json.textOf(found.record.result) ?? "null"];
    else if (state === "failed") result = [2, json.failedReasonOf(found.record) ?? ""];
    return wantsValue === true ? result : result[0];
  }

  async getJobLogs(jobId: string, start: number, end: number, isAscending: boolean): Result<"getJobLogs"> {
    const query = { kind: "log", id: mapKey(toIdBytes(jobId)), ...ranges.toIndexes(start, end, isAscending) } as const;
    const { rows, count } = await this.#readJob(jobId, (queue) => queue.lookUp(query));
    const logs = rows.map((row) => decodeId(mapKeyToBytes(row)));
    return { logs: isAscending ? logs : logs.toReversed(), count };
  }

  async getDeduplicationJobId(deduplicationId: string): Promise<string | null> {
    const key = mapKey(json.toKeyName(deduplicationId));
    const { id } = await this.#read((queue) => queue.lookUp({ kind: "deduplicationKey", key }));
    return id === undefined ? null : await this.#opened!.queue.expandId(decodeId(mapKeyToBytes(id)));
  }

  async getCounts(types: string[], dueBefore?: number): Promise<number[]> {
    const rangesOf = (type: string): ReturnType<typeof ranges.rangesOf> =>
      type !== "delayed" || dueBefore === undefined ? ranges.rangesOf(type) : dueBefore > 0 ? [[DELAYED, 0, dueBefore - 1]] : [];
    const counts = await this.#read((queue) => ranges.countRanges(queue, types.map(rangesOf)));
    return types.includes("repeat") ? counts.with(types.indexOf("repeat"), await this.getJobSchedulersCount()) : counts;
  }

  async getCountsPerPriority(priorities: number[]): Promise<number[]> {
    return await this.#read((queue) => ranges.countRanges(queue, priorities.map(Number).map(ranges.rangesOfPriority)));
  }

  async getRanges(types: string[], start = 0, end = 1, isAscending = false): Result<"getRanges"> {
    // BullMQ pairs the results with its types after it has dropped those that it does not know.
    const known = types.filter((type) => type === "repeat" || ranges.rangesOf(type).length > 0);
    return (await this.#read((queue) => ranges.listIds(queue, known, start, end, isAscending))) as [string][];
  }

  async getDependencyCounts(jobId: string, types: string[]): Promise<number[]> {
    return await this.#readJob(jobId, (queue) => dependencies.countDependencies(queue, jobId, types));
  }

  async getDependencies(...[jobId, options]: Args<"getDependencies">): Result<"getDependencies"> {
    return await this.#readJob(jobId, (queue) => dependencies.getDependencies(queue, jobId, options ?? {}));
  }

  async getProcessedChildrenValues(jobId: string): Promise<Record<string, string>> {
    const found = await this.#readJob(jobId, (queue) => dependencies.listDependencies(queue, jobId, "completed"));
    return dependencies.byKey(found.dependencies, dependencies.resultOf);
  }

  async getIgnoredChildrenFailures(jobId: string): Promise<Record<string, string>> {
    const found = await this.#readJob(jobId, (queue) => dependencies.listDependencies(queue, jobId, "ignored"));
    return dependencies.byKey(found.dependencies, dependencies.failureOf);
  }

  async paginate(...args: Args<"paginate">): Result<"paginate"> {
    return await this.#read((queue) => dependencies.paginate(queue, ...args));
  }

  // Reading the queue

  async isMaxed(): Promise<boolean> {
    const [{ globalConcurrency }, { active }] = await this.#read(({ calls, options }) =>
      Promise.all([calls.settings(options), calls.counts(options)]),
    );
    return active >= globalConcurrency;
  }

  /** Without any limit, it resolves with -2 like Redis's PTTL if no window is open. */
  async getRateLimitTtl(maxJobs?: number): Promise<number> {
    const [{ rateMax }, { claims, ttlMs }] = await this.#read((queue) =>
      Promise.all([queue.calls.settings(queue.options), queue.lookUp({ kind: "rateWindow" })]),
    );
    const max = maxJobs || rateMax;
    if (max === Number.POSITIVE_INFINITY) return ttlMs > 0 ? ttlMs : -2;
    return claims >= max ? ttlMs : 0;
  }

  async getMetrics(type: string, start = 0, end = -1): Result<"getMetrics"> {
    return await this.#read((queue) => readMetrics(queue, type, start, end));
  }

  /** Imitates Redis's CLIENT LIST, with all workers of the queue, and the QueueEvents of this process. */
  async getClientList(): Promise<string[]> {
    const { calls } = await this.#queue();
    const lines = [...this.#shared.listeners.values()].map((name) => `addr=${workerOwner()} name=${name}`);
    for (let from: string | undefined = ""; from !== undefined;) {
      const page: Awaited<ReturnType<typeof calls.list<"workers">>> = await calls.list(
        { kind: "workers", from, limit: limits.JOB_PAGE_JOBS_MAX },
        {},
      );
      for (const { name: id, info } of page.items.filter(({ state }) => state === "running")) {
        const { owner, name } = Object(decodeJson(mapKeyToBytes(info))) as { readonly owner?: string; readonly name?: string };
        lines.push(`id=${id} addr=${owner} name=${this.clientName(name === undefined ? "" : `:w:${expand(String(name))}`)}`);
      }
      from = page.next;
    }
    return [lines.join("\n")];
  }

  setQueueMeta(values: Readonly<Record<string, string | number | undefined>>): Promise<number> {
    const isFromConstructor = !this.#hasCalls && "version" in values;
    if (!isFromConstructor) this.#markUsed();
    return this.#enqueue("exclusive", ALL_JOBS, (queue) => changeMetadata(queue, values));
  }

  removeQueueMetaFields(fields: string[]): Promise<number> {
    return this.setQueueMeta(Object.fromEntries(fields.map((field) => [field, undefined])));
  }

  async getQueueMeta(): Promise<Record<string, string>> {
    return await this.#read(readMetadata);
  }

  async getQueueMetaFields(fields: string[]): Promise<(string | null)[]> {
    const metadata = await this.getQueueMeta();
    return fields.map((field) => metadata[field] ?? null);
  }

  async getQueueMetaField(field: string): Promise<string | null> {
    return (await this.getQueueMeta())[field] ?? null;
  }

  async hasQueueMetaField(field: string): Promise<boolean> {
    return (await this.getQueueMetaField(field)) !== null;
  }

  // Events

  async readEvents(id: string, blockTimeout: number): Result<"readEvents"> {
    const closed = this.#closed;
    try {
      const queue = await closed.race(Promise.resolve(this.#queue()));
      const { processRef } = queue.context.scope.host;
      const waitMs = blockTimeout > 0 ? blockTimeout : Number.POSITIVE_INFINITY;
      const entries = await this.#events.read(queue, id, waitMs, closed).finally(processRef.retain());
      if (entries.length > 0) return [[this.toKey("events"), entries]];
    } catch (error) {
      // Nothing follows the end of the client, and BullMQ would report it every five seconds.
      if (this.#opened?.queue.context.scope.isClosed === true) await closed.wait();
      if (!closed.isCancelled()) throw error;
    }
    return null as never;
  }

  /** Resolves with the queue's last position, which is not before the event's. */
  publishEvent(fields: Record<string, string | number>): Promise<string> {
    return this.#write(async (queue) => {
      await queue.publish(fields);
      return (await queue.calls.readEvents(undefined, queue.options)).position.join("-");
    });
  }

  trimEvents(maxLength: number): Promise<number> {
    return this.#runAlone(async (queue) => {
      const before = await queue.calls.readEvents(undefined, queue.options);
      await queue.send({ kind: "trimEvents", maxCount: toMaxRows(maxLength, 0) });
      return Math.max(0, before.count - (await queue.calls.readEvents(undefined, queue.options)).count);
    });
  }
}

/** A scheduler's job also changes with the calls on its scheduler, whose subject is not its ID. */
function subjectOf(jobId: string): Subject {
  return schedulers.isIteration(jobId) ? ALL_JOBS : String(jobId);
}

function toMaxRows(count: number | undefined, otherwise: number): number {
  return count! >= 1 ? Math.min(Math.floor(count!), Number.MAX_SAFE_INTEGER) : otherwise;
}
