/** Chooses the data directory if no option or variable names one: the same for all processes of a project. */
// oxlint-disable-next-line no-restricted-imports -- runs once, before the disk thread starts
import { existsSync, readFileSync, realpathSync, statSync } from "node:fs";
import { dirname, isAbsolute, join, sep } from "node:path";
import type { LogOption } from "../client/logger.ts";
import { callLogger } from "../client/settings.ts";
import { bestEffort } from "../host/best-effort.ts";
import { locateProcess, printNotice, type ProcessLocation } from "../host/process/node-process.ts";

/** Hidden, because `pm2 --watch` restarts the application whenever another file of the project changes. */
const DATA_DIR_DEFAULT = ".d-engine-data";
const LOCKFILES: readonly string[] = ["package-lock.json", "pnpm-lock.yaml", "yarn.lock", "bun.lock", "bun.lockb", "deno.lock"];
const STICKY = 0o1000;

/** Returns an absolute path. */
export function defaultDataDir({ script, cwd, home }: ProcessLocation = locateProcess()): string {
  // The script may have been named without its extension.
  const file = script !== undefined && isAbsolute(script) ? (bestEffort(() => realpathSync(script)) ?? script) : undefined;
  // A tool, such as a test runner, may be installed anywhere, and works on the project in which it is started.
  const ofScript = file === undefined || file.split(sep).includes("node_modules") ? undefined : findProject(file, home);
  return join(ofScript ?? findProject(cwd, home) ?? cwd, DATA_DIR_DEFAULT);
}

/** Nobody has chosen this location, so a second store in an unexpected one must be noticed. */
export function announceNewStore(directory: string, log: LogOption | undefined): void {
  const message = `created a store in ${directory}`;
  if (log === undefined) printNotice(`d-engine: ${message}`);
  else callLogger(log, { level: "info", message, fields: {} });
}

/** The nearest package.json is not enough, because a build's output often has one, and the next build deletes it. */
function findProject(start: string, home: string | undefined): string | undefined {
  const packages: string[] = [];
  for (let directory = start; ; directory = dirname(directory)) {
    // Anybody can put a manifest into a directory like /tmp.
    if (((bestEffort(() => statSync(directory).mode) ?? 0) & STICKY) !== 0) break;
    if (isWorkspace(directory)) return directory;
    const isTop = directory === home || directory === dirname(directory);
    // A stray `npm install` there must not join unrelated projects.
    if (has(directory, "package.json") && !(isTop && packages.length > 0)) packages.push(directory);
    if (isTop || has(directory, ".git")) break;
  }
  return packages.find((directory) => LOCKFILES.some((name) => has(directory, name))) ?? packages.at(-1);
}

function isWorkspace(directory: string): boolean {
  const readManifest = (): object => JSON.parse(readFileSync(join(directory, "package.json"), "utf8")) as object;
  return has(directory, "pnpm-workspace.yaml") || bestEffort(() => "workspaces" in readManifest()) === true;
}

function has(directory: string, name: string): boolean {
  // Deno throws without the permission.
  return bestEffort(() => existsSync(join(directory, name))) === true;
}
