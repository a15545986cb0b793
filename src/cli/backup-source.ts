/** Locates a continuous backup, and reads a backup file. */
import { Option } from "commander";
import type { BackupLocation } from "../backup/options.ts";
import { ExitError, EXIT, errnoOf, blameUsage } from "./exit.ts";
import { readFileSync } from "../host/node-files.ts";
import type { CommandLine } from "./command.ts";

export const BACKUP_LOCATION_OPTIONS: readonly Option[] = [
  new Option("--encryption-key-file <file>", "File with the key that the continuous backup is encrypted with"),
  new Option("--timeline <id>", "Timeline of the backup, as backup list shows it. Default: the newest"),
];

export function isBackupUrl(text: string): boolean {
  return /^(?:s3|file|postgres|postgresql):\/\//.test(text);
}

export function readBackupLocation(url: string, line: CommandLine): BackupLocation {
  const file = line.text("encryption-key-file");
  if (file === undefined) return { url, encryptionKey: undefined };
  return { url, encryptionKey: blameUsage("failed to read --encryption-key-file", () => readFileSync(file, "utf8")) };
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
