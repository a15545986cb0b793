/** Reports what an operator must see, also in an application that has no `log`. */
import type { LogOption } from "../client/logger.ts";
import { callLogger, type LogRecord } from "../client/settings.ts";
import { emitProcessWarning } from "../host/process/node-process.ts";
import type { StatusTracker } from "../client/cluster/status-tracker.ts";

/** Maximum number of distinct errors that an engine without a logger emits as process warnings. */
const UNLOGGED_ERRORS_MAX = 32;

/** Without a logger, emits `warning` as a process warning, if there is one. */
export function logOrWarn(log: LogOption | undefined, record: LogRecord, warning: string | undefined): void {
  if (log !== undefined) callLogger(log, record);
  else if (warning !== undefined) emitProcessWarning(new Error(warning));
}

/** Without a logger, emits each kind of error once as a process warning, such as that the node has failed or was superseded. */
export function warnOfErrors(status: StatusTracker): void {
  const emitted = new Set<string>();
  status.onUnloggedError = (message, fields) => {
    if (emitted.has(message)) return;
    if (emitted.add(message).size > UNLOGGED_ERRORS_MAX) emitted.clear();
    const reason = fields["reason"] === undefined ? "" : `: ${fields["reason"]}`;
    logOrWarn(undefined, { level: "error", message, fields }, `member ${status.node.name}: ${message}${reason}`);
  };
}
