/** What the recipes need from the application's process. */
import { hostname } from "node:os";

let name: string | undefined;

/** Returns "HOST/PID", which lets an operator locate this process. */
export function processName(): string {
  name ??= `${hostname()}/${process.pid}`;
  return name;
}

/** Returns whether a development server, such as that of Next.js or Vite, runs the application. */
export function isDevelopment(): boolean {
  // oxlint-disable-next-line node/no-process-env -- they announce themselves only here
  return process.env["NODE_ENV"] === "development";
}

/** Node.js prints the warning and emits it as the process's "warning" event. */
export function emitProcessWarning(warning: Error): void {
  process.emitWarning(warning);
}
