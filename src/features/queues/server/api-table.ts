/** The operations on queues and rate limiters. Their fields match wire/proto/d_engine_queues.proto, which a test checks. */
import { JOB_STATES } from "../client/job-store.ts";
import type { SERVICES } from "../../../wire/schema/tables.ts";
import type { Schema } from "./api-schema.ts";
import {
  JOB_DELAY_MS_MAX,
  JOB_PAYLOAD_BYTES_MAX,
  JOB_PRIORITY_MAX,
  JOB_PROGRESS_BYTES_MAX,
  JOB_RESULT_BYTES_MAX,
  QUEUE_WAIT_MS,
  WORKER_OWNER_LENGTH_MAX,
} from "../limits.ts";
import { NAME_LENGTH_MAX } from "../../../client/limits.ts";

/** The longest poll for a job. Proxies commonly close a connection that has been idle for a minute. */
const CLAIM_WAIT_MS_MAX = 55_000;
/**
 * The TTL of a claim. The default lets short jobs do without heartbeats. The maximum limits how long a job waits after
 * its worker has died.
 */
const CLAIM_TTL_MS = { min: 1_000, default: 30_000, max: 3_600_000 };
/** Maximum length of a rate limiter's key, and of an error's message or stack trace, of which only the start is stored. */
const QUEUE_API_TEXT_LENGTH_MAX = 65_536;

export type OperationName = keyof (typeof SERVICES)["d_engine.queues.Queues"] | "Consume";

export interface Operation {
  readonly summary: string;
  readonly method: "GET" | "POST";
  readonly path: string;
  /** The fields in the URL, those in the body, and both together. */
  readonly parameters: Schema;
  readonly body: Schema;
  readonly request: Schema;
  readonly response: Schema;
  /** Defaults to JSON. */
  readonly responseType?: string;
}

type Properties = Readonly<Record<string, Schema>>;

export function object(required: Properties, optional: Properties = {}): Schema {
  return {
    type: "object",
    properties: { ...required, ...optional },
    required: Object.keys(required),
    additionalProperties: false,
  };
}

const integer = (minimum: number, maximum = Number.MAX_SAFE_INTEGER): Schema => ({ type: "integer", minimum, maximum });
const text = (maxLength: number): Schema => ({ type: "string", minLength: 1, maxLength });
const choice = (...choices: string[]): Schema => ({ type: "string", enum: choices });
const json = (maxBytes: number): Schema => ({ description: "Any JSON value.", "x-max-bytes": maxBytes });
const described = (schema: Schema, description: string): Schema => ({ ...schema, description });

const FLAG: Schema = { type: "boolean" };
const STRING: Schema = { type: "string" };
const TIME: Schema = { type: "string", format: "date-time" };
const NAME = text(NAME_LENGTH_MAX);
const TEXT = text(QUEUE_API_TEXT_LENGTH_MAX);
const COUNT = integer(0);
const DELAY = integer(0, JOB_DELAY_MS_MAX);
const DURATION = integer(1, JOB_DELAY_MS_MAX);
const data = json(JOB_PAYLOAD_BYTES_MAX);
const progress = json(JOB_PROGRESS_BYTES_MAX);
const result = json(JOB_RESULT_BYTES_MAX);
const priority = described(integer(-JOB_PRIORITY_MAX, JOB_PRIORITY_MAX), "Lower numbers run first.");
const HEARTBEAT = object({ isCanceling: described(FLAG, "If true, stop working, and complete or fail the job.") });
const SETTLEMENT = object({ outcome: choice("completed", "retried", "failed", "snoozed", "canceled") });

export function operation(summary: string, route: string, body: Schema, response: Schema, query: Properties = {}): Operation {
  const [method, path] = route.split(" ") as [Operation["method"], string];
  const inPath = Array.from(path.matchAll(/\{(\w+)\}/g), ([, name]) => [name!, name === "claim" ? TEXT : NAME] as const);
  const parameters = object(Object.fromEntries(inPath), {
    namespace: described(NAME, "The prefix of client.namespace()."),
    ...query,
  });
  const properties = { ...parameters.properties, ...body.properties };
  const request = { properties, required: [...parameters.required!, ...body.required!] };
  return { summary, method, path, parameters, body, request, response };
}

export const OPERATIONS: Readonly<Record<OperationName, Operation>> = {
  Add: operation(
    "Add a job. It can have one of unique, throttle and debounce.",
    "POST /v1/queues/{queue}/jobs",
    object(
      { data },
      {
        id: described(NAME, "Nothing is added while a job with this ID exists, which makes the request safe to retry."),
        delayMs: DELAY,
        priority,
        maxAttempts: integer(1),
        maxStalls: described(COUNT, "How many times the job is requeued after its claim has expired."),
        attemptTimeoutMs: DURATION,
        backoff: object(
          {},
          {
            delayMs: DELAY,
            factor: { ...integer(1), type: "number" },
            maxDelayMs: DELAY,
            jitter: { ...integer(0, 1), type: "number" },
          },
        ),
        group: NAME,
        unique: object({ key: NAME }),
        throttle: object({ key: NAME, windowMs: DURATION }),
        debounce: object({ key: NAME, delayMs: DELAY }, { maxWaitMs: described(COUNT, "At least delayMs.") }),
      },
    ),
    object({ id: STRING, added: described(FLAG, "If false, id is that of the existing job.") }),
  ),
  GetJob: operation(
    "Get a job.",
    "GET /v1/queues/{queue}/jobs/{id}",
    object({}),
    object(
      {
        id: STRING,
        state: choice(...JOB_STATES),
        priority,
        addedAt: TIME,
        attemptsMade: COUNT,
        maxAttempts: COUNT,
        stalls: COUNT,
        isCanceling: FLAG,
        errors: { type: "array", items: object({ name: STRING, message: STRING, failedAt: TIME }, { stack: STRING }) },
      },
      { data, progress, result, group: STRING, dueAt: TIME, startedAt: TIME, finishedAt: TIME },
    ),
  ),
  Cancel: operation(
    "Cancel a job.",
    "POST /v1/queues/{queue}/jobs/{id}/cancel",
    object({}),
    object({ canceled: described(FLAG, "False if the job has finished or does not exist.") }),
  ),
  Claim: operation(
    "Wait for a job, and claim it. The response has no job if none became available.",
    "POST /v1/queues/{queue}/claims",
    object(
      {},
      {
        waitMs: { ...integer(0, CLAIM_WAIT_MS_MAX), default: QUEUE_WAIT_MS },
        ttlMs: {
          ...integer(CLAIM_TTL_MS.min, CLAIM_TTL_MS.max),
          default: CLAIM_TTL_MS.default,
          description: "The job is requeued after this long without a heartbeat.",
        },
        worker: described(text(WORKER_OWNER_LENGTH_MAX), "Identifies the worker to operators. Defaults to its address."),
      },
    ),
    object(
      {},
      {
        job: object(
          {
            claim: described(STRING, "An opaque, URL-safe handle for the requests about this run."),
            id: STRING,
            token: described(COUNT, "The fencing token, which is higher than that of every earlier claim."),
            attempt: COUNT,
            maxAttempts: COUNT,
            addedAt: TIME,
          },
          { data, progress, attemptTimeoutMs: DURATION, group: STRING, scheduledAt: TIME },
        ),
      },
    ),
  ),
  Heartbeat: operation("Restart a claim's TTL.", "POST /v1/queues/{queue}/claims/{claim}/heartbeat", object({}), HEARTBEAT),
  SetProgress: operation(
    "Store a job's progress. This counts as a heartbeat.",
    "POST /v1/queues/{queue}/claims/{claim}/progress",
    object({ progress }),
    HEARTBEAT,
  ),
  Complete: operation("Complete a job.", "POST /v1/queues/{queue}/claims/{claim}/complete", object({}, { result }), SETTLEMENT),
  Fail: operation(
    "Fail an attempt. The job is retried after its backoff if it has attempts left.",
    "POST /v1/queues/{queue}/claims/{claim}/fail",
    object({}, { message: TEXT, name: TEXT, stack: TEXT, retry: { ...FLAG, default: true } }),
    SETTLEMENT,
  ),
  Snooze: operation(
    "Run a job again later, without using an attempt.",
    "POST /v1/queues/{queue}/claims/{claim}/snooze",
    object({ delayMs: DELAY }),
    SETTLEMENT,
  ),
  Consume: operation(
    "Consume from a key's allowance. A denial also has status 200.",
    "POST /v1/rate-limiters/{name}/consume",
    object(
      { key: TEXT, max: COUNT, windowMs: DURATION },
      {
        cost: integer(1),
        algorithm: choice("fixedWindow", "tokenBucket"),
        maxBurst: described(integer(1), "The capacity of a token bucket."),
        maxKeys: integer(1),
        ifFull: choice("deny", "allow"),
      },
    ),
    object({ allowed: FLAG, remaining: COUNT, retryAfterMs: COUNT, resetAfterMs: COUNT }),
  ),
};
