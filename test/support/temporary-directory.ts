import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";

const directories: string[] = [];
// `after` hooks run in the order of registration, so a hook would remove a directory before the
// engine or process that writes to it has stopped.
process.on("exit", () => {
  for (const directory of directories) {
    try {
      rmSync(directory, { recursive: true, force: true });
    } catch (error) {
      // A child process is still writing. The test runner kills it, and then removes what is left.
      if ((error as NodeJS.ErrnoException).code !== "ENOTEMPTY") throw error;
    }
  }
});

/** Creates a directory that is removed when the process exits. */
export function temporaryDirectory(): string {
  const directory = mkdtempSync(path.join(tmpdir(), "d-engine-"));
  directories.push(directory);
  return directory;
}
