/** The options that locate a continuous backup. */
import { Option } from "commander";
import type { BackupLocation } from "../backup/options.ts";
import { messageOf } from "../errors.ts";
import { usageError } from "./exit.ts";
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
