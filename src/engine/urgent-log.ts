/** Reports what an operator must see, also in an application that has no `log`. */
import { callLogger, type ClientSettings, type LogRecord } from "../client/settings.ts";
import { emitProcessWarning } from "../host/node-process.ts";

export function logUrgently(log: ClientSettings["log"], record: LogRecord): void {
  if (log === undefined) emitProcessWarning(Object.assign(new Error(record.message), { name: "DEngineWarning" }));
  else callLogger(log, record);
}
