/** Maps settings to the `backup` option of Engine.open. */
import type { BackupOptions } from "../../backup/options.ts";
import { SettingError } from "./setting.ts";
import type { SettingsReader } from "./settings-reader.ts";

/** Returns undefined unless backup-url is set. Throws SettingError. */
export function parseBackupOptions(settings: SettingsReader): BackupOptions | undefined {
  const url = settings.text("backup-url");
  const options = {
    encryptionKey: settings.secret("backup-encryption-key"),
    intervalMs: settings.number("backup-interval"),
    baseIntervalMs: settings.number("backup-base-interval"),
    retentionMs: settings.durationOrNever("backup-retention"),
  };
  if (url !== undefined) return { url, ...options };
  // An operator could otherwise assume that backups are on.
  if (Object.values(options).some((value) => value !== undefined)) throw new SettingError("backup settings require backup-url");
  return undefined;
}
