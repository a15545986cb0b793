/** Locates files for tests and benchmarks, so that none of them depends on its own position in the tree. */
import { readFileSync } from "node:fs";
import path from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";

export const ROOT: string = fileURLToPath(new URL("../..", import.meta.url));

/** The bundled CLI, as shipped. */
export const CLI: string = repoPath("dist/cli/main.js");

/** Resolves a path relative to the repository root. */
export function repoPath(file: string): string {
  return path.join(ROOT, file);
}

/** Reads a text file of the repository with LF line endings, even from a CRLF checkout. The path may be relative to the root. */
export function readText(file: string): string {
  return readFileSync(path.resolve(ROOT, file), "utf8").replaceAll("\r\n", "\n");
}

/** Like repoPath(), for import() and workers. */
export function repoUrl(file: string): URL {
  return pathToFileURL(repoPath(file));
}
