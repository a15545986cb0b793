/** BullMQ's classes on one backend, for two queues whose jobs are processed by hand. */
import { once } from "node:events";
import {
  FlowProducer,
  Job,
  Queue,
  QueueEvents,
  QueueEventsProducer,
  Worker,
  type BackendFactory,
  type ConnectionOptions,
  type JobJson,
  type RedisQueueBackend,
} from "bullmq";

export const STATES = ["waiting", "prioritized", "delayed", "waiting-children", "active", "completed", "failed"] as const;
export const UNORDERED_STATES: readonly State[] = ["active", "waiting-children"];
export const DEDUPLICATION_IDS: readonly string[] = ["d1", "d2"];
/** Redis measures its TTLs in real time, so programs use only one that never ends. */
export const LONG_TTL_MS = 86_400_000;

export type State = (typeof STATES)[number];

export interface Backend {
  readonly connection: ConnectionOptions;
  readonly factory: BackendFactory;
}

/** Identifies a job on either side. */
export interface JobKey {
  readonly queue: string;
  readonly id: string;
}

class ManualWorker extends Worker {
  /** A worker remembers a rate limit until it ends, even if it is removed. */
  fetch(token: string): Promise<Job | undefined> {
    Object.assign(this, { limitUntil: 0 });
    return this.getNextJob(token, { block: false });
  }

  /** Starts the job that came with an outcome, as the worker's own loop does. */
  start(json: JobJson, id: string, token: string): Promise<Job | undefined> {
    return this.nextJobFromJobData(json, id, token);
  }
}

/** It lacks the event's ID, which is opaque. */
export interface RecordedEvent {
  readonly event: string;
  readonly jobId?: string;
}

class RecordedEvents extends QueueEvents {
  readonly recorded: RecordedEvent[] = [];

  override emit(event: never, ...args: never): boolean {
    // The others repeat an event under its job's ID, or are about the connection.
    const [name, fields] = [event as string, (args as unknown[])[0]];
    if (!/:|^(?:step|ready)$/.test(name))
      this.recorded.push(typeof fields === "object" ? { event: name, ...fields } : { event: name });
    return super.emit(event, ...args);
  }
}

interface QueueParts {
  readonly queue: Queue;
  readonly worker: ManualWorker;
  readonly limitedWorker: ManualWorker;
  readonly events: RecordedEvents;
  readonly publisher: QueueEventsProducer;
}

export interface QueueObservation {
  readonly jobs: Record<State, Job[]>;
  events: RecordedEvent[];
  readonly [getter: string]: unknown;
}

export class Side implements AsyncDisposable {
  readonly flows: FlowProducer;
  readonly #parts = new Map<string, QueueParts>();
  /** The token with which each job was last fetched. */
  readonly #tokens = new Map<string, string>();
  readonly #errors: string[] = [];
  #fetches = 0;

  constructor(names: readonly string[], { connection, factory }: Backend) {
    // BullMQ's classes default to the type of its Redis backend.
    const backend = factory as BackendFactory<RedisQueueBackend>;
    const options = { connection, autorun: false, lockDuration: LONG_TTL_MS };
    this.flows = new FlowProducer({ connection }, backend);
    for (const name of names) {
      const parts = {
        queue: new Queue(name, { connection }, backend),
        worker: new ManualWorker(name, null, { ...options, name: "named" }, backend),
        limitedWorker: new ManualWorker(name, null, { ...options, limiter: { max: 2, duration: LONG_TTL_MS } }, backend),
        events: new RecordedEvents(name, { connection, lastEventId: "0" }, backend),
        publisher: new QueueEventsProducer(name, { connection }, backend),
      };
      this.#parts.set(name, parts);
      for (const emitter of Object.values<NodeJS.EventEmitter>(parts))
        emitter.on("error", (error) => this.#errors.push(String(error)));
    }
  }

  queue(name: string): Queue {
    return this.#parts.get(name)!.queue;
  }

  /** For a job that does not exist, returns an instance like one that an application has kept. */
  async job({ queue, id }: JobKey): Promise<Job> {
    return (await this.queue(queue).getJob(id)) ?? new Job(this.queue(queue) as never, "missing", {}, {}, id);
  }

  token({ queue, id }: JobKey): string {
    return this.#tokens.get(`${queue}:${id}`) ?? "unknown";
  }

  async fetch(name: string, isLimited: boolean): Promise<Job | undefined> {
    const { worker, limitedWorker } = this.#parts.get(name)!;
    return this.#remember(await (isLimited ? limitedWorker : worker).fetch(`token-${++this.#fetches}`));
  }

  /** Reports an outcome through a worker, which may fetch the next job with it. Returns both jobs. */
  async finish(key: JobKey, report: (job: Job, token: string) => Promise<void | unknown[]>): Promise<unknown> {
    const { worker } = this.#parts.get(key.queue)!;
    const job = (await Job.fromId(worker as never, key.id)) ?? (await this.job(key));
    const [json, id] = ((await report(job, this.token(key))) || []) as [JobJson?, string?];
    return { job, next: json ? this.#remember(await worker.start(json, id!, this.token(key))) : undefined };
  }

  /** Returns what the getters say about each queue, and its events since the last call. */
  async observe(): Promise<Record<string, QueueObservation>> {
    const entries = [...this.#parts].map(async ([name, parts]) => [name, await this.#observe(parts)] as const);
    return Object.fromEntries(await Promise.all(entries));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const parts = [...this.#parts.values()].flatMap((each) => Object.values(each) as { close(): Promise<void> }[]);
    await Promise.all([this.flows, ...parts].map((each) => each.close()));
  }

  #remember(job: Job | undefined): Job | undefined {
    if (job !== undefined) this.#tokens.set(`${job.queueName}:${job.id}`, job.token!);
    return job;
  }

  async #observe({ queue, events, publisher }: QueueParts): Promise<QueueObservation> {
    const readJobs = async (state: State): Promise<[State, Job[]]> => [state, await queue.getJobs([state], 0, -1, true)];
    const [lists, counts, schedulers, deduplicated] = await Promise.all([
      Promise.all(STATES.map(readJobs)),
      queue.getJobCounts(...STATES),
      queue.getJobSchedulers(),
      Promise.all(DEDUPLICATION_IDS.map((id) => queue.getDeduplicationJobId(id))),
      // All earlier events have arrived once this one has.
      once(events, "step", { signal: AbortSignal.timeout(60_000) }),
      publisher.publishEvent({ eventName: "step" }, 10_000),
    ]);
    const jobs = Object.fromEntries(lists) as Record<State, Job[]>;
    const parents = jobs["waiting-children"];
    const dependencies = await Promise.all(parents.map(async (job) => [job.id, await readDependencies(job)]));
    return {
      jobs,
      counts,
      schedulers,
      deduplicated,
      dependencies: Object.fromEntries(dependencies),
      events: events.recorded.splice(0),
      errors: this.#errors.splice(0),
    };
  }
}

/** Redis keeps unprocessed children in a set, which has no order. */
export async function readDependencies(job: Job): Promise<unknown> {
  const { unprocessed, ...others } = await job.getDependencies();
  return { ...others, unprocessed: unprocessed?.toSorted() };
}
