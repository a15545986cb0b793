/** What the commands that read a continuous backup share: its location, and a progress bar. */
import { Option } from "commander";
import type { BackupLocation } from "../backup/options.ts";
import { messageOf } from "../errors.ts";
import type { ProcessIo } from "./command.ts";
import { usageError } from "./exit.ts";
import { formatSize } from "./output.ts";
import { readFileSync } from "../host/node-files.ts";
import type { CommandLine } from "./command-line.ts";

export const BACKUP_LOCATION_OPTIONS: readonly Option[] = [
  new Option("--encryption-key-file <file>", "File with the key that the continuous backup is encrypted with"),
  new Option("--timeline <id>", "Timeline of the backup, as backup list shows it. Default: the newest"),
];

export function isBackupUrl(text: string): boolean {
  return /^(?:s3|file):\/\//.test(text);
}

export function readBackupLocation(url: string, line: CommandLine): BackupLocation {
  const file = line.text("encryption-key-file");
  try {
    return { url, encryptionKey: file === undefined ? undefined : readFileSync(file, "utf8") };
  } catch (error) {
    throw usageError(`failed to read --encryption-key-file: ${messageOf(error)}`);
  }
}

const BAR_WIDTH = 30;

/** Runs `work` with a callback that draws a bar on standard error, if that is a terminal. */
export async function withProgressBar<T>(
  label: string,
  io: ProcessIo,
  work: (onProgress: (progress: { readonly doneBytes: number; readonly totalBytes: number }) => void) => Promise<T>,
): Promise<T> {
  let shown: number | undefined;
  try {
    return await work(({ doneBytes, totalBytes }) => {
      const percent = Math.min(100, Math.floor((100 * doneBytes) / Math.max(1, totalBytes)));
      if (io.redrawStderr === undefined || percent === shown) return;
      shown = percent;
      const bar = "#".repeat(Math.floor((BAR_WIDTH * percent) / 100)).padEnd(BAR_WIDTH, "-");
      io.redrawStderr(`${label} [${bar}] ${percent}% of ${formatSize(totalBytes)}`);
    });
  } finally {
    if (shown !== undefined) io.printStderr("");
  }
}
