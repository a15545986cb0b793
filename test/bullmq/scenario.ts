/** A small application, which runs in real time on either backend, and returns what it has seen. */
import {
  FlowProducer,
  Queue,
  QueueEvents,
  Worker,
  type BackendFactory,
  type Job,
  type JobsOptions,
  type Processor,
  type RedisQueueBackend,
} from "bullmq";
import type { Backend } from "./side.ts";

export type Scenario = (app: ScenarioApp) => Promise<unknown>;

/** Passes an argument that BullMQ's types forbid. */
export const sloppy = (value: unknown): never => value as never;

export const repeat = <T>(length: number, create: (at: number) => T): T[] => Array.from({ length }, (_, at) => create(at));

export class ScenarioApp {
  readonly name: string;
  readonly queue: Queue;
  readonly connection: object;
  readonly #factory: BackendFactory<RedisQueueBackend>;
  readonly #owned: { close(): Promise<void> }[] = [];

  constructor(name: string, { connection, factory }: Backend) {
    this.name = name;
    this.connection = connection;
    this.#factory = factory as BackendFactory<RedisQueueBackend>;
    this.queue = this.openQueue().setMaxListeners(0);
  }

  openQueue(options: object = {}, name: string = this.name): Queue {
    return this.#own(new Queue(name, { connection: this.connection, ...options }, this.#factory));
  }

  worker(processor: Processor | null, options: object = {}, name: string = this.name): Worker {
    return this.#own(new Worker(name, processor, { connection: this.connection, ...options }, this.#factory));
  }

  events(options: object = {}, name: string = this.name): QueueEvents {
    return this.#own(new QueueEvents(name, { connection: this.connection, lastEventId: "0", ...options }, this.#factory));
  }

  flows(options: object = {}): FlowProducer {
    return this.#own(new FlowProducer({ connection: this.connection, ...options }, this.#factory));
  }

  addMany(count: number, opts: JobsOptions = {}): Promise<Job[]> {
    return this.queue.addBulk(repeat(count, (data) => ({ name: "job", data, opts })));
  }

  /** Adds a job, runs it once, and returns it as it is then stored. */
  async process(processor: Processor, options: object = {}, workerOptions: object = {}): Promise<Job | undefined> {
    const { id } = await this.queue.add("job", {}, options);
    const worker = this.worker(processor, workerOptions);
    await new Promise((resolve, reject) => worker.on("completed", resolve).on("failed", resolve).on("error", reject));
    await worker.close();
    return await this.queue.getJob(id!);
  }

  /** Returns the result as JSON would, or the error. */
  async run(scenario: Scenario): Promise<{ readonly result?: unknown; readonly error?: string }> {
    try {
      await this.queue.getVersion();
      return JSON.parse(JSON.stringify({ result: await scenario(this) })) as object;
    } catch (error) {
      return { error: String(error) };
    } finally {
      await Promise.all(this.#owned.map((each) => each.close()));
    }
  }

  #own<T extends NodeJS.EventEmitter & { close(): Promise<void> }>(object: T): T {
    this.#owned.push(object);
    return object.on("error", () => {});
  }
}
