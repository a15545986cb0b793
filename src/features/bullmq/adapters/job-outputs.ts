/** Stores what a job reports. Our limits must not fail its work, so what does not fit is cut or dropped, with a warning. */
import { NO_BYTES } from "../../queues/client/job-codec.ts";
import type { JobStatus } from "../../queues/commands/job-commands.ts";
import { JOB_LOG_BYTES_MAX, JOB_LOG_ROW_BYTES_MAX, JOB_PAYLOAD_BYTES_MAX, JOB_PROGRESS_BYTES_MAX } from "../../queues/limits.ts";
import { checkStatus } from "./bullmq-errors.ts";
import { toIdBytes } from "./job-keys.ts";
import type { QueueClient } from "./queue-client.ts";

const ADVICE = "store large values elsewhere";
const ELLIPSIS = "...";

/** Returns what is stored instead. */
export function dropReturnValue(queue: QueueClient): Uint8Array {
  queue.warn(`has completed a job with null, because its return value exceeds ${JOB_PAYLOAD_BYTES_MAX} bytes: ${ADVICE}`);
  return NO_BYTES;
}

export async function saveProgress(queue: QueueClient, jobId: string, value: Uint8Array): Promise<void> {
  if (value.length > JOB_PROGRESS_BYTES_MAX)
    return queue.warn(`has dropped a job's progress, because it exceeds ${JOB_PROGRESS_BYTES_MAX} bytes: ${ADVICE}`);
  checkStored(queue, await queue.send({ kind: "progress", id: toIdBytes(jobId), value }), "updateProgress", jobId);
}

/** Resolves with the number of rows. */
export async function appendLogRow(queue: QueueClient, jobId: string, text: string, maxRows: number): Promise<number> {
  const { status, rows, isTruncated } = await queue.send({ kind: "log", id: toIdBytes(jobId), row: toRow(queue, text), maxRows });
  checkStored(queue, status, "addLog", jobId);
  if (isTruncated)
    queue.warn(`has dropped the oldest rows of a job's log, which exceeds ${JOB_LOG_BYTES_MAX} bytes: set keepLogs`);
  return rows;
}

function toRow(queue: QueueClient, text: string): Uint8Array {
  if (Buffer.byteLength(text) <= JOB_LOG_ROW_BYTES_MAX) return Buffer.from(text);
  queue.warn(`has cut a row of a job's log to ${JOB_LOG_ROW_BYTES_MAX} bytes: ${ADVICE}`);
  const row = Buffer.alloc(JOB_LOG_ROW_BYTES_MAX);
  // It writes only whole characters.
  const length = row.write(text, 0, row.length - ELLIPSIS.length);
  return row.subarray(0, length + row.write(ELLIPSIS, length));
}

function checkStored(queue: QueueClient, status: JobStatus, command: string, jobId: string): void {
  if (!checkStatus(status, { command, jobId })) queue.warn("has dropped a job's progress or log row, because it is out of space");
}
