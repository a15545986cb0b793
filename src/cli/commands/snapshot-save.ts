/** `snapshot save` writes a server's backup to a file. */
import { ASKING_OPTIONS, remoteOf } from "../remote.ts";
import { closeSync, fsyncSync, openSync, renameSync, rmSync, writeSync } from "node:fs";
import path from "node:path";
import { printAnswer, type ProgramCommand } from "../command.ts";
import { EXIT, ExitError } from "../exit.ts";
import { size } from "../output.ts";

const TOLD_EVERY_MS = 1_000;

export const snapshotSave: ProgramCommand = {
  spec: {
    name: "snapshot save",
    summary: "Save a backup of all data to FILE. FILE appears only once it is complete and synced to disk.",
    words: [{ name: "file" }],
    options: ASKING_OPTIONS,
  },
  run: async (line, world) => {
    const file = line.word("file");
    const partial = `${file}.partial`;
    const remote = remoteOf(line, world);
    let bytes = 0;
    let toldAt = performance.now();
    let descriptor: number;
    try {
      descriptor = openSync(partial, "w", 0o600);
    } catch (error) {
      await remote.close();
      throw new ExitError(EXIT.usage, `failed to write ${partial}: ${(error as NodeJS.ErrnoException).code ?? String(error)}`, {
        cause: error,
      });
    }
    try {
      for await (const { blob, remaining_bytes: left } of remote.stream(
        "etcdserverpb.Maintenance",
        "Snapshot",
        {},
        { signal: world.signal },
      )) {
        for (let at = 0; at < blob.length;) at += writeSync(descriptor, blob, at);
        bytes += blob.length;
        if (world.isTerminal.stderr && left > 0 && performance.now() - toldAt > TOLD_EVERY_MS) {
          toldAt = performance.now();
          world.say(`${size(bytes)} of ${size(bytes + left)}`);
        }
      }
      fsyncSync(descriptor);
      renameSync(partial, file);
      syncDirectory(path.dirname(file));
    } catch (error) {
      rmSync(partial, { force: true });
      throw error;
    } finally {
      closeSync(descriptor);
      await remote.close();
    }
    await printAnswer(line, world, { file, bytes }, `saved ${size(bytes)} to ${file}\n`);
    return EXIT.done;
  },
};

/**
 * Syncs the directory so that the file's name also survives a power failure. Windows cannot open
 * directories and does not need this.
 */
function syncDirectory(directory: string): void {
  try {
    const descriptor = openSync(directory, "r");
    try {
      fsyncSync(descriptor);
    } finally {
      closeSync(descriptor);
    }
  } catch {
    // Windows cannot open directories.
  }
}
