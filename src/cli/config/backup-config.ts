/** Maps settings to the `backup` option of Engine.open. */
import { readFileSync } from "node:fs";
import { messageOf } from "../../errors.ts";
import type { BackupOptions } from "../../index.ts";
import { usageError } from "../exit.ts";
import type { SettingsReader } from "./settings-reader.ts";

/** Returns undefined unless backup-url is set. Throws ExitError (usage). */
export function parseBackupOptions(settings: SettingsReader): BackupOptions | undefined {
  const url = settings.text("backup-url");
  const keyFile = settings.text("backup-encryption-key-file");
  const intervalMs = settings.number("backup-interval");
  const baseIntervalMs = settings.number("backup-base-interval");
  const retentionMs = settings.number("backup-retention");
  if (url === undefined) {
    // An operator could otherwise assume that backups are on.
    if ((keyFile ?? intervalMs ?? baseIntervalMs ?? retentionMs) !== undefined)
      throw usageError("backup settings require backup-url");
    return undefined;
  }
  try {
    const encryptionKey = keyFile === undefined ? undefined : readFileSync(keyFile, "utf8");
    return {
      url,
      encryptionKey,
      intervalMs,
      baseIntervalMs,
      retentionMs: retentionMs === 0 ? Number.POSITIVE_INFINITY : retentionMs,
    };
  } catch (error) {
    throw usageError(`failed to read backup-encryption-key-file: ${messageOf(error)}`);
  }
}
