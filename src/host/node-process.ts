/** The two things that locks and jobs need of the application's process. */
import { hostname } from "node:os";

let name: string | undefined;

/** Returns "HOST/PID", by which people can find this process. */
export function processName(): string {
  name ??= `${hostname()}/${process.pid}`;
  return name;
}

/** Node.js prints the warning, and gives it to the listeners of the process's event "warning". */
export function emitProcessWarning(warning: Error): void {
  process.emitWarning(warning);
}
