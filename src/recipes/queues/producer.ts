/** Validates new jobs and adds them. */
import { EngineError, invalidArgument, invalidValue, messageOf, withOverallTimeout } from "../../errors.ts";
import { randomId } from "../../host/random.ts";
import type { CallOptions } from "../../client/kv.ts";
import { checkOptions, checkTimeout, describeValue } from "../../client/validation.ts";
import type { SchemaResult } from "../../client/collection.ts";
import type { AddOptions, AddResult } from "../../client/queue.ts";
import type { Comparison, Op, TxnOp } from "../../client/transaction.ts";
import { QUEUE_JOB_BYTES_MAX, QUEUE_PAGE_JOBS, QUEUE_SMALL_JOB_BYTES_MAX } from "../limits.ts";
import type { RecipeHost } from "../scope.ts";
import { backlogGuards } from "./backlog-limits.ts";
import { issuesOf, type JobRecord } from "./job-records.ts";
import { createRank, DELAYED_VALUE, READY_VALUE } from "./queue-keys.ts";
import { checkAddOptions, checkNotNamed, KNOWN_ADD, type QueueContext } from "./queue-options.ts";
import { JobBatcher } from "./job-batcher.ts";

/** Resolution of the timestamp that orders jobs. The sub-millisecond part serves as a counter. */
const ORDERS_PER_MS = 1_024;

/** One per client, shared by its namespaces and Queue objects. */
interface Sequence {
  readonly producer: string;
  count: number;
  /** Never decreases, so a clock that is set back does not reorder this client's jobs. */
  order: number;
}

const sequences = new WeakMap<RecipeHost, Sequence>();

interface NewJob {
  readonly id: string;
  /** False if the ID was generated, and is therefore unique. */
  readonly mayExist: boolean;
  readonly bytes: number;
  readonly puts: readonly Op[];
  /** Set if the schema is asynchronous. Rejects with INVALID_VALUE. */
  readonly validation: Promise<void> | undefined;
}

export class Producer {
  readonly #queue: QueueContext;
  readonly #batcher: JobBatcher;
  readonly #sequence: Sequence;

  constructor(queue: QueueContext) {
    const { host } = queue.scope;
    this.#queue = queue;
    this.#batcher = new JobBatcher(queue);
    this.#sequence = sequences.get(host) ?? { producer: randomId(host.random), count: 0, order: 0 };
    sequences.set(host, this.#sequence);
  }

  async add(data: unknown, options: AddOptions & CallOptions, thirdArgument?: unknown): Promise<AddResult> {
    if (typeof data === "string") checkNotNamed(options, thirdArgument);
    const job = this.#prepare(data, options, KNOWN_ADD);
    if (job.validation !== undefined) await job.validation;
    return await this.#send(job, options);
  }

  async addBulk(
    inputs: readonly (AddOptions & { readonly data: unknown })[],
    options: CallOptions,
  ): Promise<readonly AddResult[]> {
    checkOptions(options, new Set(["signal", "timeoutMs"]), "options");
    const { signal, timeoutMs } = options;
    checkTimeout(timeoutMs);
    const { clock } = this.#queue.scope.host;
    const startedAt = clock.now();
    if (!Array.isArray(inputs)) throw invalidArgument("jobs", `must be an array, got ${describeValue(inputs)}`);
    const jobs = Array.from(inputs as readonly (typeof inputs)[number][], (input) => {
      if (typeof input !== "object" || input === null || !("data" in input))
        throw invalidArgument("jobs", `each must be { data, ...options }, got ${describeValue(input)}`);
      const { data, ...jobOptions } = input;
      return this.#prepare(data, jobOptions);
    });
    for (const { validation } of jobs) if (validation !== undefined) await validation;
    const results: AddResult[] = [];
    while (results.length < jobs.length) {
      let bytes = 0;
      const page = jobs.slice(results.length, results.length + QUEUE_PAGE_JOBS);
      const fitting = page.filter((job) => (bytes += job.bytes) <= QUEUE_JOB_BYTES_MAX);
      const call = { signal, timeoutMs: timeoutMs && Math.max(0, Math.ceil(startedAt + timeoutMs - clock.now())) };
      const outcomes = await Promise.allSettled(fitting.map((job) => this.#send(job, call)));
      for (const outcome of outcomes) if (outcome.status === "fulfilled") results.push(outcome.value);
      const errors = outcomes.flatMap((outcome) => (outcome.status === "rejected" ? [outcome.reason as EngineError] : []));
      if (errors.length === 0) continue;
      const { code, message, details } = errors[0]!;
      const mayHaveApplied = results.length > 0 || errors.some((error) => error.mayHaveApplied);
      const failure = new EngineError(code, message, details, { mayHaveApplied, cause: errors[0] });
      throw timeoutMs === undefined ? failure : withOverallTimeout(failure, timeoutMs);
    }
    return results;
  }

  addOp(data: unknown, options: AddOptions): TxnOp & { readonly id: string } {
    const job = this.#prepare(data, options);
    if (job.validation !== undefined) throw invalidArgument("schema", "must be synchronous for addOp(); use add() instead");
    // Not enumerable, because a transaction rejects unknown fields.
    return Object.defineProperty(this.#toOp(job), "id", { value: job.id }) as TxnOp & { readonly id: string };
  }

  /** Throws what add() would reject with for this payload, except that an asynchronous schema is not awaited. */
  checkPayload(data: unknown, id: string): void {
    this.#prepare(data, { id });
  }

  async #send(job: NewJob, { signal, timeoutMs }: CallOptions): Promise<AddResult> {
    const { id, bytes, puts } = job;
    // A merged transaction has the default timeout, and no signal.
    if (bytes <= QUEUE_SMALL_JOB_BYTES_MAX && signal === undefined && timeoutMs === undefined) {
      const write = { compare: job.mayExist ? this.#isAbsent(id) : [], success: puts, bytes, isNewJob: true };
      if (await this.#batcher.submit(write)) return { id, added: true };
    }
    this.#batcher.flush();
    return { id, added: (await this.#queue.scope.client.txn(this.#toOp(job).txn, { signal, timeoutMs })).succeeded };
  }

  #isAbsent(id: string): Comparison[] {
    const { data, state } = this.#queue.keys;
    return [
      { key: data + id, exists: false },
      { key: state + id, exists: false },
    ];
  }

  #toOp({ id, bytes, puts }: NewJob): TxnOp {
    return { txn: { compare: this.#isAbsent(id), success: [...backlogGuards(this.#queue, bytes), ...puts] } };
  }

  #prepare(data: unknown, options: AddOptions, known?: ReadonlySet<string>): NewJob {
    checkAddOptions(options, known);
    const { keys, defaults, scope } = this.#queue;
    const sequence = this.#sequence;
    // The random suffix keeps anyone who may choose IDs from taking this one first.
    const id = options.id ?? `${sequence.producer}-${(++sequence.count).toString(36)}-${scope.host.random.uint32().toString(36)}`;
    const json = toJson(data, keys.data + id);
    const addedAt = Math.floor(scope.host.clock.wallNow());
    const delayMs = Math.ceil(options.delayMs ?? 0);
    sequence.order = Math.max(sequence.order + 1, addedAt * ORDERS_PER_MS);
    const header: JobRecord = {
      rank: createRank(options.priority ?? defaults.priority ?? 0, sequence.order + delayMs * ORDERS_PER_MS),
      addedAt,
      dueAt: delayMs === 0 ? undefined : addedAt + delayMs,
      maxAttempts: options.maxAttempts ?? defaults.maxAttempts,
      backoff: options.backoff ?? defaults.backoff,
      attemptTimeoutMs: options.attemptTimeoutMs ?? defaults.attemptTimeoutMs,
      maxStalls: options.maxStalls ?? defaults.maxStalls,
      traceparent: scope.host.tracing?.activeTraceparent(),
    };
    const value = json === undefined ? JSON.stringify(header) : `${JSON.stringify(header).slice(0, -1)},"data":${json}}`;
    const bytes = Buffer.byteLength(value);
    if (bytes > QUEUE_JOB_BYTES_MAX)
      throw invalidArgument("data", `a job may take ${QUEUE_JOB_BYTES_MAX} bytes, got ${bytes}: store the payload elsewhere`);
    const slot = header.rank + id;
    const puts: Op[] = [
      { put: keys.data + id, value },
      header.dueAt === undefined
        ? { put: keys.ready + slot, value: READY_VALUE }
        : { put: keys.delayed(header.dueAt, slot), value: DELAYED_VALUE },
    ];
    return { id, mayExist: options.id !== undefined, bytes, puts, validation: this.#validate(json, id) };
  }

  /** Validates what a worker will read, so that a payload that does not survive JSON is rejected now. */
  #validate(json: string | undefined, id: string): Promise<void> | undefined {
    const { schema, keys } = this.#queue;
    if (schema === undefined) return undefined;
    const check = (result: SchemaResult): void => {
      if (result.issues !== undefined) throw invalidValue(keys.data + id, issuesOf(result));
    };
    const result = schema["~standard"].validate(json === undefined ? undefined : JSON.parse(json));
    if (!("then" in result)) {
      check(result);
      return undefined;
    }
    const validation = result.then(check);
    // Prevent an unhandled rejection if the caller throws for another job before awaiting this one.
    validation.catch(() => {});
    return validation;
  }
}

function toJson(data: unknown, key: string): string | undefined {
  // JSON.stringify() would drop it silently.
  if (typeof data === "function")
    throw invalidArgument("data", "must be a JSON value, got a function; pass a handler to work() instead");
  try {
    return JSON.stringify(data);
  } catch (error) {
    throw invalidValue(key, [{ message: `cannot be encoded as JSON: ${messageOf(error)}` }]);
  }
}
