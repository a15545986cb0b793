/** Validates new jobs and adds them. */
import { JsonTooLargeError } from "../../../client/lossless-json.ts";
import { EngineError, invalidArgument, invalidValue, messageOf, withOverallTimeout } from "../../../errors.ts";
import { randomId } from "../../../host/random.ts";
import { toBytes } from "../../../client/calls/arguments.ts";
import type { CallOptions } from "../../../client/kv.ts";
import { CALL_OPTIONS, checkOptions, checkTimeout } from "../../../client/validation.ts";
import type { AddOptions, JobPolicy } from "../api.ts";
import type { AddResult, JobOp } from "../../../client/transaction.ts";
import type { FeatureHost } from "../../../client/scope/scope.ts";
import { decodeValue, encodeLossless, encodeOptions, NO_BYTES, type JobOptions } from "./job-codec.ts";
import { checkAddOptions, KNOWN_ADD, splitBulk, type JobInput } from "./queue-options.ts";
import type { QueueContext } from "./queue-context.ts";
import { toKeyArguments } from "./deduplication-options.ts";
import { checkNotNamed } from "./misplaced-arguments.ts";
import { JOB_PAYLOAD_BYTES_MAX, QUEUE_ATTEMPTS_DEFAULT, QUEUE_STALLS_MAX_DEFAULT } from "../limits.ts";
import { toValueIssues, type SchemaResult } from "../../../client/schema.ts";
import { QUEUE_COMMAND_SET } from "../commands/queue-codecs.generated.ts";
import type { AddCommand } from "../commands/job-commands.ts";
import type { JobTemplate } from "../commands/job-layouts.ts";

/** Limits on the jobs that addBulk() has in flight. */
const QUEUE_BULK = { maxJobs: 1_000, maxBytes: 1_048_576 };
/** Maximum size of the payloads of one addBulk(), which are all encoded before the first is sent. */
const BULK_PAYLOAD_BYTES_MAX = 256 << 20;
/** Counts are stored as u32, and no job reaches more. */
const COUNT_MAX = 0xffff_ffff;

/** Generates IDs. One per client, shared by its namespaces and Queue objects. */
interface IdSequence {
  readonly producer: string;
  count: number;
}

const sequences = new WeakMap<FeatureHost, IdSequence>();

export interface PreparedJob {
  readonly id: string;
  readonly command: AddCommand;
  /** Set if the schema is asynchronous. Rejects with INVALID_VALUE. */
  readonly validation: Promise<void> | undefined;
}

export interface PackedJobs {
  readonly jobs: readonly { readonly id: string; readonly command: Uint8Array }[];
  /** Set if the schema is asynchronous. Rejects with INVALID_VALUE. */
  readonly validation: Promise<unknown> | undefined;
}

export class Producer {
  readonly #queue: QueueContext;
  readonly #sequence: IdSequence;

  constructor(queue: QueueContext) {
    const { host } = queue.scope;
    this.#queue = queue;
    this.#sequence = sequences.get(host) ?? { producer: randomId(host.random), count: 0 };
    sequences.set(host, this.#sequence);
  }

  add(data: unknown, options: AddOptions & CallOptions, thirdArgument?: unknown): Promise<AddResult> {
    try {
      if (typeof data === "string" || thirdArgument !== undefined) checkNotNamed(this.#queue, data, options, thirdArgument);
      const job = this.#prepare(data, options, KNOWN_ADD);
      return job.validation?.then(() => this.#send(job, options)) ?? this.#send(job, options);
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  async addBulk(
    inputs: readonly (AddOptions & { readonly data: unknown })[],
    options: CallOptions,
  ): Promise<readonly AddResult[]> {
    checkOptions(options, CALL_OPTIONS, "options");
    const { signal, timeoutMs } = options;
    checkTimeout(timeoutMs);
    const { clock } = this.#queue.scope.host;
    const startedAt = clock.now();
    const jobs = this.#prepareAll(splitBulk(inputs));
    for (const { validation } of jobs) if (validation !== undefined) await validation;
    const results: AddResult[] = [];
    while (results.length < jobs.length) {
      let bytes = 0;
      const page = jobs.slice(results.length, results.length + QUEUE_BULK.maxJobs);
      const fitting = page.filter(({ command }) => (bytes += command.payload.length) <= QUEUE_BULK.maxBytes);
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

  addOp(data: unknown, options: AddOptions): JobOp {
    const { id, command, validation } = this.#prepare(data, options);
    if (validation !== undefined) throw invalidArgument("schema", "must be synchronous for addOp(); use add() instead");
    return this.#queue.calls.toOp(id, command);
  }

  /** Validates one job of a flow. */
  prepare(data: unknown, options: AddOptions): PreparedJob {
    return this.#prepare(data, options);
  }

  /** Validates jobs that are added later, and encodes them without the queue's settings. */
  pack(inputs: readonly JobInput[]): PackedJobs {
    const prepared = this.#prepareAll(inputs);
    const validations = prepared.flatMap(({ validation }) => validation ?? []);
    const validation = validations.length === 0 ? undefined : Promise.all(validations);
    const encode = (command: AddCommand): Uint8Array => QUEUE_COMMAND_SET.pack({ ...command, settings: undefined }).slice();
    return { jobs: prepared.map(({ id, command }) => ({ id, command: encode(command) })), validation };
  }

  /** Validates the job of a schedule. It has no trace context, which would make every upsert differ. */
  async toTemplate(name: string, data: unknown, options: JobPolicy & Pick<AddOptions, "group">): Promise<JobTemplate> {
    const { command, validation } = this.#prepare(data, { ...options, id: name });
    await validation;
    return { ...command, options: encodeOptions({ ...this.#toJobOptions(options), isScheduled: true }) };
  }

  #toJobOptions({ name, backoff, attemptTimeoutMs }: AddOptions, traceparent?: string): JobOptions {
    const { defaults } = this.#queue;
    return {
      name,
      backoff: backoff ?? defaults.backoff,
      attemptTimeoutMs: attemptTimeoutMs ?? defaults.attemptTimeoutMs,
      traceparent,
    };
  }

  #send({ id, command }: PreparedJob, options: CallOptions): Promise<AddResult> {
    const queue = this.#queue;
    const added = queue.calls.add(id, command, options);
    if (command.settings === undefined) return added;
    return added.then((result) => {
      queue.unsavedSettings = undefined;
      return result;
    });
  }

  #prepareAll(inputs: readonly JobInput[]): PreparedJob[] {
    let bytes = 0;
    return inputs.map(({ data, options }) => {
      const job = this.#prepare(data, options);
      if ((bytes += job.command.payload.length) <= BULK_PAYLOAD_BYTES_MAX) return job;
      throw invalidArgument("jobs", `their payloads may take ${BULK_PAYLOAD_BYTES_MAX} bytes together; add fewer at a time`);
    });
  }

  #prepare(data: unknown, options: AddOptions, known?: ReadonlySet<string>): PreparedJob {
    checkAddOptions(options, known);
    const { prefix, defaults, scope, unsavedSettings } = this.#queue;
    const { key, keyWindowMs, delayMs = options.delayMs ?? 0 } = toKeyArguments(options);
    const id = options.id ?? this.#nextId();
    const payload = toPayload(data, prefix, id);
    const command = {
      kind: "add",
      settings: unsavedSettings,
      id: toBytes(id, "id"),
      options: encodeOptions(this.#toJobOptions(options, scope.host.tracing?.activeTraceparent())),
      group: options.group === undefined ? NO_BYTES : toBytes(options.group, "group"),
      key,
      keyWindowMs,
      payload,
      priority: options.priority ?? defaults.priority ?? 0,
      delayMs: Math.ceil(delayMs),
      maxAttempts: Math.min(COUNT_MAX, options.maxAttempts ?? defaults.maxAttempts ?? QUEUE_ATTEMPTS_DEFAULT),
      maxStalls: Math.min(COUNT_MAX, options.maxStalls ?? defaults.maxStalls ?? QUEUE_STALLS_MAX_DEFAULT),
    } as const;
    return { id, command, validation: this.#validate(payload, id) };
  }

  /** The random suffix keeps anyone who may choose IDs from taking this one first. IDs that ascend are cheaper to index. */
  #nextId(): string {
    const count = (++this.#sequence.count).toString(36).padStart(5, "0");
    const { host } = this.#queue.scope;
    const suffix = (host.random.uint32() >>> 2).toString(36);
    return `${this.#sequence.producer}-${count}-${suffix}`;
  }

  /** Validates what a worker will read, so that a payload that does not survive JSON is rejected now. */
  #validate(payload: Uint8Array, id: string): Promise<void> | undefined {
    const { schema, prefix } = this.#queue;
    if (schema === undefined) return undefined;
    const check = (result: SchemaResult): void => {
      if (result.issues !== undefined) throw invalidValue(prefix + id, toValueIssues(result.issues));
    };
    const result = schema["~standard"].validate(decodeValue(payload)!.value);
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

function toPayload(data: unknown, prefix: string, id: string): Uint8Array {
  // JSON.stringify() would drop it silently.
  if (typeof data === "function")
    throw invalidArgument("data", "must be a JSON value, got a function; pass a handler to work() instead");
  try {
    return encodeLossless(data, JOB_PAYLOAD_BYTES_MAX);
  } catch (error) {
    if (error instanceof JsonTooLargeError)
      throw invalidArgument("data", `a job may take ${JOB_PAYLOAD_BYTES_MAX} bytes: store the payload elsewhere`);
    throw invalidValue(prefix + id, [{ message: `cannot be encoded as JSON: ${messageOf(error)}` }]);
  }
}
