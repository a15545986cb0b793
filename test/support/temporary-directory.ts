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
      // A child process is still writing or, on Windows, a file is still open. The test runner removes what is left.
      if (!["ENOTEMPTY", "EBUSY", "EPERM"].includes((error as NodeJS.ErrnoException).code ?? "")) throw error;
    }
  }
});

/** Creates a directory that is removed when the process exits. */
export function temporaryDirectory(parent: string = tmpdir()): string {
  const directory = mkdtempSync(path.join(parent, "d-engine-"));
  directories.push(directory);
  return directory;
}
