/** Starts and stops the commands that `lock`, `watch` and `queue work` run. */
import { spawnSync, type ChildProcess, type SpawnOptions } from "node:child_process";
import path from "node:path";
import type * as crossSpawn from "cross-spawn";
import { messageOf } from "../errors.ts";
import { usageError } from "./exit.ts";
import loadPackage from "./load-package.cts";

/** Timeout for terminating a process tree on Windows, which blocks the CLI and normally takes a fraction of a second. */
const TASKKILL_TIMEOUT_MS = 10_000;

/** Like Node.js's spawn(), but on Windows also runs batch files, such as npm. */
export function spawnCommand(file: string, args: readonly string[], options: SpawnOptions): ChildProcess {
  const { spawn } = (loadPackage as (name: string) => unknown)("cross-spawn") as typeof crossSpawn;
  try {
    return spawn(file, args, options);
  } catch (error) {
    throw usageError(describeSpawnError(file, error));
  }
}

/**
 * Windows has no signals, so there the command is terminated with its descendants. Terminating only
 * the shell of a batch file would leave the actual program running.
 */
export function signalCommand(child: ChildProcess, signal: NodeJS.Signals): void {
  if (process.platform === "win32") {
    // oxlint-disable-next-line node/no-process-env -- Windows announces its directory only here
    const taskkill = path.join(process.env["SystemRoot"] ?? "C:\\Windows", "System32", "taskkill.exe");
    // Synchronous, so that the shell's exit cannot release a lock while a descendant still runs.
    spawnSync(taskkill, ["/f", "/t", "/pid", String(child.pid)], { stdio: "ignore", timeout: TASKKILL_TIMEOUT_MS });
  }
  child.kill(signal);
}

export function describeSpawnError(file: string, error: unknown): string {
  const { code } = error as NodeJS.ErrnoException;
  const failure = `cannot run ${JSON.stringify(file)}`;
  if (code === "ENOENT")
    return `${failure}: command not found; check PATH, and pass each argument separately, as no shell is used`;
  return `${failure}: ${code === "EACCES" ? "permission denied; check that it is an executable file" : messageOf(error)}`;
}
