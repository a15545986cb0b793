/** What a node and its continuous backup (src/backup) exchange. */

/** The state of the cluster's continuous backup, as its leader last reported it. */
export interface BackupStatus {
  /** The URL, without its parameters. */
  readonly url: string;
  readonly isEncrypted: boolean;
  /** The history in the bucket that this cluster extends, as `d-engine backup list` shows it. */
  readonly timeline: string;
  /** The newest revision that can be restored. Undefined until the first base is stored. */
  readonly restorableRevision: number | undefined;
  /** When the backup last advanced, in milliseconds since the Unix epoch. It does not advance in an idle cluster. */
  readonly lastSuccessAtMs: number | undefined;
  /** Why the backup is failing, or undefined if it is not. */
  readonly error: string | undefined;
}

/** The last entry that a leader has applied. */
export interface BackupPosition {
  readonly clusterId: string;
  readonly term: number;
  readonly index: number;
  readonly clockMs: number;
  readonly revision: number;
  /** The revision's timestamp, or the current time if it has none. */
  readonly timeMs: number;
  readonly featureLevel: number;
}

/** The entry after which the next increment starts. */
export interface BackupCursor {
  readonly index: number;
  readonly fingerprint: string;
  readonly revision: number;
}

/** The uploader's progress. Every member keeps the latest, and a new leader continues from it. */
export interface BackupReport {
  readonly term: number;
  readonly keyId: string;
  readonly branch: number;
  readonly cursor: BackupCursor | undefined;
  readonly status: BackupStatus;
}

/** Returns a warning if the backup leaves the machine unencrypted. */
export function unencryptedBackupWarning({ url, isEncrypted }: Pick<BackupStatus, "url" | "isEncrypted">): string | undefined {
  if (isEncrypted || url.startsWith("file:")) return undefined;
  return `the backup to ${url} is not encrypted, although it contains every value and password hash; set an encryption key`;
}
