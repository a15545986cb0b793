/**
 * Recognizes the development tools that restart this process after each edit.
 *
 * A terminal or a missing NODE_ENV would be simpler evidence, but production has both.
 */
import { isAbsolute, relative, sep } from "node:path";
import { bestEffort } from "../best-effort.ts";
import { readFileSync } from "../files/node-files.ts";
import { RUNTIME } from "../node-runtime.ts";

export type FileWatcher = "node" | "nodemon" | "pm2" | "tsx" | "nest";

type Environment = Readonly<Record<string, string | undefined>>;

/** Reaches nodemon from `nodemon --exec "npm start"`, where a shell precedes and follows npm. */
const ANCESTORS_MAX = 4;
const PS_TIMEOUT_MS = 1_000;
/** These tools set no variable. The slash excludes the shells and script runners that merely mention them. */
const COMMANDS: readonly (readonly [FileWatcher, RegExp])[] = [
  ["nodemon", /\/nodemon(?:\.js)?(?: |$)/],
  ["tsx", /\/tsx(?:\/dist\/cli\.mjs)? watch /],
  ["nest", /\/nest(?:\.js)? start(?: .*)? (?:--watch|-w)(?: |$)/],
];
/** The paths that pm2 does not watch by default. */
const IGNORED_BY_PM2 = /[/\\]\.|node_modules/;

/** Call it early, because a tool may end the shell between itself and this process first. */
export function detectFileWatcher(env: Environment): FileWatcher | undefined {
  if (env["WATCH_REPORT_DEPENDENCIES"] !== undefined) return "node";
  // A longer kill_timeout asks for a grace period.
  if (isWatchedByPm2(env) && env["kill_timeout"] === undefined) return "pm2";
  // On Windows, the tools kill the process without a signal.
  if (RUNTIME !== "Node.js" || process.platform === "win32") return undefined;
  for (let pid = process.ppid, depth = 0; pid > 0 && depth < ANCESTORS_MAX; depth++) {
    const ancestor = bestEffort(() => readProcess(pid));
    if (ancestor === undefined) return undefined;
    const watcher = matchFileWatcher(ancestor.command);
    if (watcher !== undefined) return watcher;
    pid = ancestor.parentPid;
  }
  return undefined;
}

export function matchFileWatcher(command: string): FileWatcher | undefined {
  return COMMANDS.find(([, pattern]) => pattern.test(command))?.[0];
}

/** Returns whether a write under this absolute path restarts the process, unless `ignore_watch` is a list, which pm2 hides. */
export function restartsOnWrite(env: Environment, directory: string): boolean {
  if (!isWatchedByPm2(env) || env["ignore_watch"] !== undefined || IGNORED_BY_PM2.test(directory)) return false;
  const path = relative(env["pm_cwd"]!, directory);
  return path.split(sep)[0] !== ".." && !isAbsolute(path);
}

/** pm2 exports its settings as variables. */
function isWatchedByPm2(env: Environment): boolean {
  return env["pm_cwd"] !== undefined && env["watch"] === "true";
}

function readProcess(pid: number): { readonly parentPid: number; readonly command: string } {
  if (process.platform === "linux") {
    const parentPid = Number(/^PPid:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1]);
    return { parentPid, command: readFileSync(`/proc/${pid}/cmdline`, "utf8").replaceAll("\0", " ") };
  }
  const { execFileSync } = process.getBuiltinModule("node:child_process");
  const args = ["-ww", "-o", "ppid=", "-o", "command=", "-p", String(pid)];
  const line = execFileSync("/bin/ps", args, { encoding: "utf8", stdio: "pipe", timeout: PS_TIMEOUT_MS }).trim();
  return { parentPid: Number.parseInt(line, 10), command: line };
}
