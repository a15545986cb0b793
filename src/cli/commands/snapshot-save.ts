/** `snapshot save` writes a server's backup to a file. */
import { closeSync, fsyncSync, writeSync } from "node:fs";
import path from "node:path";
import type { CliCommand } from "../command.ts";
import { EXIT, ExitError } from "../exit.ts";
import { formatSize } from "../output.ts";
import { createNodeFileSystem } from "../../host/node-file-system.ts";
import { messageOf } from "../../errors.ts";
import { openSync, renameSync, rmSync } from "../../host/node-files.ts";
import { remoteCommand } from "../result-command.ts";
import { withProgressBar } from "../progress-bar.ts";

export const snapshotSave: CliCommand = remoteCommand("snapshot save <file>")
  .description("Save a backup of all data to FILE. FILE appears only once it is complete and synced to disk.")
  .runs(async (remote, line, io) => {
    const file = line.positional("file");
    const partial = `${file}.partial`;
    let bytes = 0;
    let fd: number;
    try {
      fd = openSync(partial, "w", 0o600);
    } catch (error) {
      throw new ExitError(EXIT.usage, `failed to write ${partial}: ${(error as NodeJS.ErrnoException).code ?? String(error)}`, {
        cause: error,
      });
    }
    try {
      await withProgressBar("saving", io, async (onProgress) => {
        const chunks = remote.stream("etcdserverpb.Maintenance", "Snapshot", {}, { signal: io.signal });
        for await (const { blob, remaining_bytes: remainingBytes } of chunks) {
          for (let offset = 0; offset < blob.length;) offset += writeSync(fd, blob, offset);
          bytes += blob.length;
          onProgress({ doneBytes: bytes, totalBytes: bytes + remainingBytes });
        }
      });
      fsyncSync(fd);
      renameSync(partial, file);
    } catch (error) {
      rmSync(partial, { force: true });
      throw error;
    } finally {
      closeSync(fd);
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
    return { json: { file, bytes }, text: `saved ${formatSize(bytes)} to ${file}\n` };
  });
