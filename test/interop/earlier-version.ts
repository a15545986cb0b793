/** Builds a test program against engine version 0.1, taken from Git history. */
import { execFileSync, spawnSync } from "node:child_process";
import { cpSync, mkdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import { pathToFileURL } from "node:url";
import { build } from "esbuild";
import { ROOT, repoPath } from "../support/paths.ts";

/** The commit tagged v0.1.0, given by hash so that it works in a clone without tags. */
const COMMIT = "24bfc6aaafd5a13c685d98152367ec154480b351";

/** The reason that the earlier version cannot be built here, or false if it can. */
export const LACKS_HISTORY: string | false =
  spawnSync("git", ["cat-file", "-e", COMMIT], { cwd: ROOT }).status !== 0 && "this copy of the sources lacks the commit v0.1.0";

/** Builds `program` (relative to the repository root) and the engine's workers into an empty directory. */
export async function buildEarlier(program: string, directory: string): Promise<URL> {
  const archive = path.join(directory, "sources.tar");
  execFileSync("git", ["archive", "--output", archive, COMMIT, "src"], { cwd: ROOT });
  execFileSync("tar", ["-xf", archive], { cwd: directory });
  cpSync(repoPath(program), path.join(directory, program));
  // The earlier version has its process helper in a different directory.
  mkdirSync(path.join(directory, "test/support"));
  writeFileSync(
    path.join(directory, "test/support/process-cluster.ts"),
    'export * from "../../src/end-to-end/process-cluster.ts";',
  );
  await build({
    absWorkingDir: directory,
    entryPoints: { program, worker: "src/worker.mts", "disk-worker": "src/disk-worker.mts" },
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
