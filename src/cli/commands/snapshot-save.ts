/** `snapshot save` writes a server's backup to a file. */
import { REQUEST_OPTIONS, createRemote } from "../remote.ts";
import { closeSync, fsyncSync, openSync, renameSync, rmSync, writeSync } from "node:fs";
import path from "node:path";
import { printResult, type CliCommand } from "../command.ts";
import { EXIT, ExitError } from "../exit.ts";
import { formatSize } from "../output.ts";
import { SNAPSHOT_SAVE_PROGRESS_MS } from "../limits.ts";

export const snapshotSave: CliCommand = {
  spec: {
    name: "snapshot save",
    summary: "Save a backup of all data to FILE. FILE appears only once it is complete and synced to disk.",
    positionals: [{ name: "file" }],
    options: REQUEST_OPTIONS,
  },
  run: async (line, io) => {
    const file = line.positional("file");
    const partial = `${file}.partial`;
    const remote = createRemote(line, io);
    let bytes = 0;
    let reportedAt = performance.now();
    let fd: number;
    try {
      fd = openSync(partial, "w", 0o600);
    } catch (error) {
      await remote.close();
      throw new ExitError(EXIT.usage, `failed to write ${partial}: ${(error as NodeJS.ErrnoException).code ?? String(error)}`, {
        cause: error,
      });
    }
    try {
      for await (const { blob, remaining_bytes: remainingBytes } of remote.stream(
        "etcdserverpb.Maintenance",
        "Snapshot",
        {},
        { signal: io.signal },
      )) {
        for (let offset = 0; offset < blob.length;) offset += writeSync(fd, blob, offset);
        bytes += blob.length;
        if (io.isTerminal.stderr && remainingBytes > 0 && performance.now() - reportedAt > SNAPSHOT_SAVE_PROGRESS_MS) {
          reportedAt = performance.now();
          io.printStderr(`${formatSize(bytes)} of ${formatSize(bytes + remainingBytes)}`);
        }
      }
      fsyncSync(fd);
      renameSync(partial, file);
      syncDirectory(path.dirname(file));
    } catch (error) {
      rmSync(partial, { force: true });
      throw error;
    } finally {
      closeSync(fd);
      await remote.close();
    }
    await printResult(line, io, { file, bytes }, `saved ${formatSize(bytes)} to ${file}\n`);
    return EXIT.ok;
  },
};

/**
 * Syncs the directory so that the file's name also survives a power failure. Windows cannot open
 * directories and does not need this.
 */
function syncDirectory(directory: string): void {
  try {
    const fd = openSync(directory, "r");
    try {
      fsyncSync(fd);
    } finally {
      closeSync(fd);
    }
  } catch {
    // Windows cannot open directories.
  }
}
