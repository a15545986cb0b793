/** Stores what a job reports: its return value, its progress and its log. */
import { UnrecoverableError } from "bullmq";
import { invalidArgument, messageOf } from "../../../errors.ts";
import { maxResultBytes } from "../../queues/client/dispatcher.ts";
import { encodeResult, outputNoSpaceError } from "../../queues/client/job-codec.ts";
import { JOB_LOG_BYTES_MAX, JOB_LOG_ROW_BYTES_MAX } from "../../queues/limits.ts";
import { checkStatus } from "./bullmq-errors.ts";
import { toText } from "./job-json.ts";
import { toIdBytes } from "./job-keys.ts";
import type { QueueClient } from "./queue-client.ts";

/** Its error makes the worker fail the job without a retry, which would repeat work that is done. */
export function encodeReturnValue({ context }: QueueClient, jobId: string, returned: unknown): Uint8Array {
  try {
    return encodeResult(context.prefix + jobId, returned, maxResultBytes(context));
  } catch (error) {
    throw new UnrecoverableError(messageOf(error));
  }
}

export async function saveProgress(queue: QueueClient, jobId: string, value: Uint8Array): Promise<void> {
  const status = await queue.send({ kind: "progress", id: toIdBytes(jobId), value });
  if (!checkStatus(status, { command: "updateProgress", jobId })) throw outputNoSpaceError("progress");
}

/** Resolves with the number of rows. */
export async function appendLogRow(queue: QueueClient, jobId: string, text: string, maxRows: number): Promise<number> {
  const row = toText(text, "logRow", JOB_LOG_ROW_BYTES_MAX);
  const { status, rows, isTruncated } = await queue.send({ kind: "log", id: toIdBytes(jobId), row, maxRows });
  if (status === "noSpace" && isTruncated)
    throw invalidArgument(
      "logRow",
      `the job's log would exceed ${JOB_LOG_BYTES_MAX} bytes: set keepLogs to keep only its last rows`,
    );
  if (!checkStatus(status, { command: "addLog", jobId })) throw outputNoSpaceError("log row");
  /**
   * @message has dropped the oldest rows of a job's log
   * The log exceeds 1 MiB. Set `keepLogs`.
   */
  if (isTruncated)
    queue.warn(`has dropped the oldest rows of a job's log, which exceeds ${JOB_LOG_BYTES_MAX} bytes: set a lower keepLogs`);
  return rows;
}
