// Locates the instrumented copies of the sources, which coverage.ts writes.
import { existsSync, readFileSync } from "node:fs";
import path from "node:path";
import { root } from "./prepare.ts";

export const COVERAGE_DIRECTORY: string = path.join(root, "coverage");

export const instrumentedPath = (file: string): string => path.join(COVERAGE_DIRECTORY, path.relative(root, file));

/** Returns undefined for a file that has no copy. */
export function readInstrumented(file: string): string | undefined {
  const hasCopy = file.startsWith(path.join(root, "src")) && existsSync(instrumentedPath(file));
  return hasCopy ? readFileSync(instrumentedPath(file), "utf8") : undefined;
}
