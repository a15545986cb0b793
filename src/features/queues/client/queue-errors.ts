/** The errors of queue commands. A rejection does not name its queue, so the caller adds that. */
import type { Rejection } from "../../../core/kv/rejections.ts";
import { EngineError, overLimitError } from "../../../errors.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../../host/limits.ts";
import { decodeText } from "../../../host/text.ts";

const UNNAMED = "the queue";

type QueueRejectionCode =
  | "maxBacklog"
  | "queueShare"
  | "storeCrowded"
  | "claimLost"
  | "jobActive"
  | "queueHasWorkers"
  | "jobCanceled"
  | "jobSuperseded"
  | "entryFull";

export function queueError(code: QueueRejectionCode, { max }: Rejection): EngineError {
  const full = (reason: string, limit: string): EngineError =>
    overLimitError(`the backlog of ${UNNAMED} is full: ${reason}`, limit, max, RETRY_AFTER_RESOURCE_MS);
  switch (code) {
    case "maxBacklog":
      return full(`it has reached ${max} jobs; add workers, retry later or raise maxBacklog`, "maxBacklog");
    case "queueShare":
      return full(
        `its jobs may take ${max} bytes, its share of the space for all queues; add workers, retry later or raise limits.maxDataBytes`,
        "queueBytes",
      );
    case "storeCrowded":
      return full(
        `its jobs may take only ${max} bytes, because other data takes most of the storage quota; delete keys or raise limits.maxDataBytes`,
        "storeBytes",
      );
    case "entryFull":
      return overLimitError("too many large jobs were changed at once: retry the call", "entryBytes", max, 0);
    case "claimLost":
      return new EngineError("REJECTED", `this attempt no longer owns its job of ${UNNAMED}`, { reason: "claimLost" });
    case "jobActive":
      return new EngineError("REJECTED", `the job of ${UNNAMED} is active: cancel it, or wait until it has ended`, {
        reason: "active",
      });
    case "jobCanceled":
      return new EngineError("REJECTED", `the job of ${UNNAMED} has been canceled`, { reason: "jobCanceled" });
    case "jobSuperseded":
      return new EngineError("REJECTED", `a newer job of ${UNNAMED} has taken this job's key: add a new job instead`, {
        reason: "superseded",
      });
    case "queueHasWorkers":
      return new EngineError("REJECTED", `${UNNAMED} has workers: close them first`, { reason: "hasWorkers" });
  }
}

/** Names the queue in an error of queueError(). `prefixes` has those of the queues that the call addressed. */
export function withQueueName(error: EngineError, prefixes: readonly Uint8Array[]): EngineError {
  const { code, message, details, mayHaveApplied } = error;
  if (!["OVERLOADED", "REJECTED"].includes(code) || prefixes.length === 0 || !message.includes(UNNAMED)) return error;
  const names = new Set(prefixes.map((prefix) => decodeText(prefix)?.split("/").at(-2)));
  return new EngineError(
    code,
    message.replace(UNNAMED, () => `queue ${[...names].join(" or ")}`),
    details,
    { mayHaveApplied },
  );
}
