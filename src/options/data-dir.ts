/** Checks and resolves the `dataDir` option. */
import { existsSync, statSync } from "node:fs";
import { dirname, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { invalidArgument } from "../errors.ts";
import { bestEffort } from "../host/best-effort.ts";
import { checkDenoPermissions } from "../host/node-runtime.ts";
import { findPathProblem } from "./setting-values.ts";

/** Returns an absolute path, or undefined for "memory:". Throws INVALID_ARGUMENT. */
export function resolveDirectory(dataDir: string | URL): string | undefined {
  if (dataDir === "memory:") return undefined;
  if (!(dataDir instanceof URL) && (typeof dataDir !== "string" || dataDir === "" || dataDir === ":memory:"))
    throw invalidArgument("dataDir", 'must be a path, a file: URL or "memory:"');
  // As a relative path, the text of a URL would create a store in the working directory.
  if (dataDir instanceof URL || /^[a-z][a-z\d]+:\/\//i.test(dataDir)) {
    const path = bestEffort(() => fileURLToPath(dataDir));
    if (path === undefined) throw invalidArgument("dataDir", "must be a path or a file: URL, but is another URL");
    return checkDirectory(path);
  }
  const problem = findPathProblem(dataDir);
  if (problem !== undefined) throw invalidArgument("dataDir", problem);
  return checkDirectory(resolve(dataDir));
}

/**
 * Throws INVALID_ARGUMENT if the path cannot be a data directory. The disk thread detects all
 * other problems.
 */
function checkDirectory(path: string): string {
  checkDenoPermissions(path);
  // Windows reports a path under a file as missing, so look for the nearest ancestor that exists.
  for (let ancestor = path; ; ancestor = dirname(ancestor)) {
    try {
      if (statSync(ancestor).isDirectory()) break;
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException;
      if (code !== "ENOTDIR" && (code !== "ENOENT" || process.platform !== "win32")) return path;
      if (dirname(ancestor) !== ancestor) continue;
      throw invalidArgument("dataDir", `${path} is on a drive that does not exist`);
    }
    const problem =
      ancestor === path ? "is a file, not a directory" : "cannot be a directory because one of its parents is a file";
    throw invalidArgument("dataDir", `${path} ${problem}`);
  }
  if (!existsSync(resolve(path, "package.json"))) return path;
  const advice = `give the engine a directory of its own, such as ${resolve(path, "data")}`;
  throw invalidArgument("dataDir", `${path} is a project's directory, because it has a package.json; ${advice}`);
}
