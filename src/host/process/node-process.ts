/** What the features need from the application's process. */
import { homedir, hostname } from "node:os";
import { bestEffort } from "../best-effort.ts";
import { RUNTIME } from "../node-runtime.ts";
import { printAtExit } from "./node-exit.ts";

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

export interface ProcessLocation {
  /** The entry point. Under `--eval`, it is the first argument instead. */
  readonly script: string | undefined;
  readonly cwd: string;
  readonly home: string | undefined;
}

export function locateProcess(): ProcessLocation {
  return { script: process.argv[1], cwd: process.cwd(), home: bestEffort(homedir) };
}

/** Uses standard error, because a script's output may be piped to another program. */
export function printNotice(line: string): void {
  // oxlint-disable-next-line no-console -- unlike the stream, it ignores a closed pipe
  console.error("%s", line);
}

/** Node.js prints the warning and emits it as the process's "warning" event. */
export function emitProcessWarning(warning: Error): void {
  process.emitWarning(Object.assign(warning, { name: "DEngineWarning" }));
}

/** Returns whether a framework's build step is evaluating the application, unless the option says otherwise. */
export function isBuildStep({ buildStep }: { readonly buildStep?: boolean | undefined }): boolean {
  // oxlint-disable-next-line node/no-process-env -- Next.js announces its build step only here
  return buildStep ?? process.env["NEXT_PHASE"] === "phase-production-build";
}

/** Ends the process with status 1. Only for one that would otherwise look healthy, and do nothing. */
export function exitWithFailure(message: string): never {
  printAtExit(message);
  // oxlint-disable-next-line no-restricted-properties -- docs/lifecycle.md#what-d-engine-adds-to-your-process lists the callers
  process.exit(1);
}

/** A child that has been unreferenced does not count. Other runtimes do not list their resources. */
export function mayHaveChildProcesses(): boolean {
  return RUNTIME !== "Node.js" || process.getActiveResourcesInfo().includes("ProcessWrap");
}
