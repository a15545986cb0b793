/** Builds a test program against engine version 0.1, taken from Git history. */
import { execFileSync, spawnSync } from "node:child_process";
import { copyFileSync } from "node:fs";
import path from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { build } from "esbuild";

/** The commit tagged v0.1.0, given by hash so that it works in a clone without tags. */
const COMMIT = "24bfc6aaafd5a13c685d98152367ec154480b351";
const ROOT = fileURLToPath(new URL("../../..", import.meta.url));

/** The reason that the earlier version cannot be built here, or false if it can. */
export const LACKS_HISTORY: string | false =
  spawnSync("git", ["cat-file", "-e", COMMIT], { cwd: ROOT }).status !== 0 && "this copy of the sources lacks the commit v0.1.0";

/** Builds `program` (a path relative to src/) and the engine's workers into an empty directory. */
export async function buildEarlier(program: string, directory: string): Promise<URL> {
  const archive = path.join(directory, "sources.tar");
  execFileSync("git", ["archive", "--output", archive, COMMIT, "src"], { cwd: ROOT });
  execFileSync("tar", ["-xf", archive], { cwd: directory });
  copyFileSync(path.join(ROOT, "src", program), path.join(directory, "src", program));
  await build({
    absWorkingDir: directory,
    entryPoints: { program: `src/${program}`, worker: "src/worker.mts", "disk-worker": "src/disk-worker.mts" },
    outdir: ".",
    outExtension: { ".js": ".mjs" },
    bundle: true,
    platform: "node",
    format: "esm",
    target: "node20",
    tsconfigRaw: {},
    logLevel: "silent",
  });
  return pathToFileURL(path.join(directory, "program.mjs"));
}
