/** The two facilities that locks and tasks need from the application's process. */
import { hostname } from "node:os";

let name: string | undefined;

/** Returns "HOST/PID", which lets an operator locate this process. */
export function processName(): string {
  name ??= `${hostname()}/${process.pid}`;
  return name;
}

/** Node.js prints the warning and emits it as the process's "warning" event. */
export function emitProcessWarning(warning: Error): void {
  process.emitWarning(warning);
}
