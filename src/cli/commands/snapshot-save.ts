/** `snapshot save` writes a server's backup to a file. */
import { REQUEST_OPTIONS, createRemote } from "../remote.ts";
import { closeSync, fsyncSync, writeSync } from "node:fs";
import path from "node:path";
import { printResult, type CliCommand, defineCommand } from "../command.ts";
import { EXIT, ExitError } from "../exit.ts";
import { formatSize } from "../output.ts";
import { SNAPSHOT_SAVE_PROGRESS_MS } from "../limits.ts";
import { createNodeFileSystem } from "../../host/node-file-system.ts";
import { messageOf } from "../../errors.ts";
import { openSync, renameSync, rmSync } from "../../host/node-files.ts";

export const snapshotSave: CliCommand = defineCommand("snapshot save <file>", REQUEST_OPTIONS)
  .description("Save a backup of all data to FILE. FILE appears only once it is complete and synced to disk.")
  .runs(async (line, io) => {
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
    } catch (error) {
      rmSync(partial, { force: true });
      throw error;
    } finally {
      closeSync(fd);
      await remote.close();
    }
    try {
      createNodeFileSystem().syncDirectory(path.dirname(file));
    } catch (cause) {
      throw new ExitError(
        EXIT.rejected,
        `${file} may not survive a power failure (${messageOf(cause)}); save it to another disk`,
        { cause },
      );
    }
    await printResult(line, io, { file, bytes }, `saved ${formatSize(bytes)} to ${file}\n`);
    return EXIT.ok;
  });
