/** Reports what an operator must see, also in an application that has no `log`. */
import { callLogger, type ClientSettings, type LogRecord } from "../client/settings.ts";
import { emitProcessWarning } from "../host/node-process.ts";

/** Without a logger, emits `warning` as a process warning, if there is one. */
export function logOrWarn(log: ClientSettings["log"], record: LogRecord, warning: string | undefined): void {
  if (log !== undefined) callLogger(log, record);
  else if (warning !== undefined) emitProcessWarning(Object.assign(new Error(warning), { name: "DEngineWarning" }));
}
