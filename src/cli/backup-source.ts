/** Locates a continuous backup, and reads a backup file. */
import { Option } from "commander";
import type { BackupLocation } from "../backup/options.ts";
import { ExitError, EXIT, errnoOf, blameUsage } from "./exit.ts";
import { readTextFile } from "../host/files/node-text-file.ts";
import type { CommandLine, ProcessIo } from "./command.ts";

export const BACKUP_LOCATION_OPTIONS: readonly Option[] = [
  new Option("--encryption-key-file <file>", "File with the backup's key. Default: D_ENGINE_BACKUP_ENCRYPTION_KEY or its _FILE"),
  new Option("--timeline <id>", "Timeline, as in backup list. Default: the one with the time or revision, else the newest"),
];

export function isBackupUrl(text: string): boolean {
  return /^(?:s3|file|postgres|postgresql):\/\//.test(text);
}

export function readBackupLocation(url: string, line: CommandLine, { environment }: ProcessIo): BackupLocation {
  const file = line.text("encryption-key-file") ?? (environment["D_ENGINE_BACKUP_ENCRYPTION_KEY_FILE"] || undefined);
  if (file === undefined) return { url, encryptionKey: environment["D_ENGINE_BACKUP_ENCRYPTION_KEY"] || undefined };
  return { url, encryptionKey: blameUsage("failed to read --encryption-key-file", () => readTextFile(file)) };
}

/** Reports a system error of `use` as a usage error that names the file. */
export async function withBackupFile<T>(file: string, use: (file: string) => Promise<T>): Promise<T> {
  try {
    return await use(file);
  } catch (error) {
    const { syscall, code } = error as NodeJS.ErrnoException;
    if (syscall === undefined) throw error;
    const hint =
      code === "EISDIR" || file.includes("://")
        ? "; a continuous backup is specified as s3://BUCKET/PREFIX, postgres://HOST/DATABASE or file:///DIRECTORY"
        : "";
    throw new ExitError(EXIT.usage, `failed to read ${file}: ${errnoOf(error)}${hint}`, { cause: error });
  }
}
