/** The operations on queues. Their fields match wire/proto/d_engine_queues.proto, which a test checks. */
import type { SERVICES } from "../../../wire/schema/tables.generated.ts";
import type { Schema, Fields } from "../../../server/operations/schema.ts";
import {
  JOB_DELAY_MS_MAX,
  JOB_NAME_BYTES_MAX,
  JOB_PAYLOAD_BYTES_MAX,
  JOB_PRIORITY_MAX,
  JOB_PROGRESS_BYTES_MAX,
  QUEUE_WAIT_MS,
  WORKER_OWNER_LENGTH_MAX,
} from "../limits.ts";
import { SCHEMAS, operation, type Operation, type OperationTable } from "../../../server/operations/operation.ts";
import { JOB_STATES } from "../client/queue-pages.ts";
import { OVERSIZED_ERROR_MESSAGE } from "../client/job-codec.ts";

/** The longest poll for a job. Proxies commonly close a connection that has been idle for a minute. */
const CLAIM_WAIT_MS_MAX = 55_000;
/**
 * The TTL of a claim. The default lets short jobs do without heartbeats. The maximum limits how long a job waits after
 * its worker has died.
 */
const CLAIM_TTL_MS = { min: 1_000, default: 30_000, max: 3_600_000 };

export type QueueOperationName = keyof (typeof SERVICES)["d_engine.queues.Queues"];

const { object, integer, text, choice, json, described, FLAG, STRING, NAME, TEXT, COUNT } = SCHEMAS;
const number = (minimum: number, maximum?: number): Schema => ({ ...integer(minimum, maximum), type: "number" });
const TIME: Schema = { type: "string", format: "date-time" };
const DELAY = integer(0, JOB_DELAY_MS_MAX);
const DURATION = integer(1, JOB_DELAY_MS_MAX);
const data = json(JOB_PAYLOAD_BYTES_MAX);
const result = json(JOB_PAYLOAD_BYTES_MAX);
const progress = json(JOB_PROGRESS_BYTES_MAX);
const priority = described(integer(-JOB_PRIORITY_MAX, JOB_PRIORITY_MAX), "Lower numbers run first.");
const HEARTBEAT = object({ isCanceling: described(FLAG, "If true, stop working, and complete or fail the job.") });
const ACK = object(
  { outcome: choice("completed", "retried", "failed", "snoozed", "canceled") },
  { warning: described(STRING, "Set if a part of the report was too large to store.") },
);
const ERROR_TEXT: Schema = { description: "Text of any length, which is shortened. Other values become text.", "x-text": true };

const onClaim = (summary: string, action: string, body: Schema, response: Schema, fallbackBody?: Fields): Operation => ({
  ...operation(summary, `POST /v1/queues/{queue}/claims/{claim}/${action}`, body, response, { claim: TEXT }),
  fallbackBody,
});

const onSchedule = (summary: string, action: string, response = object({})): Operation =>
  operation(summary, `POST /v1/queues/{queue}/schedules/{schedule}/${action}`, object({}), response);

export const QUEUE_OPERATIONS: OperationTable<QueueOperationName> = {
  Add: operation(
    "Add a job. It can have one of unique, throttle and debounce.",
    "POST /v1/queues/{queue}/jobs",
    object(
      { data },
      {
        id: described(NAME, "Nothing is added while a job with this ID exists, which makes the request safe to retry."),
        name: described(NAME, `The kind of job. At most ${JOB_NAME_BYTES_MAX} bytes as a JSON string.`),
        delayMs: DELAY,
        priority,
        maxAttempts: integer(1),
        maxStalls: described(COUNT, "How many times the job is requeued after its claim has expired."),
        attemptTimeoutMs: DURATION,
        backoff: object({}, { delayMs: DELAY, factor: number(1), maxDelayMs: DELAY, jitter: number(0, 1) }),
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
        errors: {
          type: "array",
          items: object({ name: STRING, message: STRING, failedAt: TIME }, { stack: STRING, worker: STRING }),
        },
      },
      { name: STRING, data, progress, result, group: STRING, dueAt: TIME, startedAt: TIME, finishedAt: TIME },
    ),
  ),
  Cancel: operation(
    "Cancel a job.",
    "POST /v1/queues/{queue}/jobs/{id}/cancel",
    object({}),
    object({ canceled: described(FLAG, "False if the job has finished or does not exist.") }),
  ),
  Retry: operation(
    "Requeue a failed or canceled job, with all of its attempts.",
    "POST /v1/queues/{queue}/jobs/{id}/retry",
    object({}, { data: described(data, "Any JSON value. It replaces the payload, and discards the progress.") }),
    object({ retried: described(FLAG, "False if the job is in another state or does not exist.") }),
  ),
  RunSchedule: onSchedule("Add the job of a stored schedule now, even if it is paused.", "run", object({ id: STRING })),
  PauseSchedule: onSchedule("Drop the occurrences of a stored schedule until it is resumed.", "pause"),
  ResumeSchedule: onSchedule("Resume a paused schedule at its next occurrence.", "resume"),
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
          { name: STRING, data, progress, attemptTimeoutMs: DURATION, group: STRING, scheduledAt: TIME },
        ),
      },
    ),
  ),
  Heartbeat: onClaim("Confirm a claim, and restart its TTL.", "heartbeat", object({}), HEARTBEAT),
  SetProgress: onClaim("Store a job's progress. This counts as a heartbeat.", "progress", object({ progress }), HEARTBEAT),
  Complete: onClaim("Complete a job.", "complete", object({}, { result }), ACK),
  Fail: onClaim(
    "Fail an attempt. The job is retried after its backoff if it has attempts left.",
    "fail",
    object({}, { message: ERROR_TEXT, name: ERROR_TEXT, stack: ERROR_TEXT, retry: { ...FLAG, default: true } }),
    ACK,
    { message: OVERSIZED_ERROR_MESSAGE },
  ),
  Snooze: onClaim("Run a job again later, without using an attempt.", "snooze", object({ delayMs: DELAY }), ACK),
};
