/** What a node and its continuous backup (src/backup) exchange. */
import type { EncodedBackupStatus } from "./diagnostics-messages.ts";

/** The last entry that a leader has applied. */
export interface BackupPosition {
  readonly clusterId: string;
  readonly term: number;
  readonly index: number;
  readonly clockMs: number;
  readonly revision: number;
  /** The sequence of the unversioned records. */
  readonly sequence: number;
  /** The timestamp of the last write, or the current time if it has none. */
  readonly timeMs: number;
  readonly featureLevel: number;
  /** Changes with the membership. */
  readonly configurationIndex: number;
  /** The last index of the latest snapshot that this member has sent to a follower, or 0. */
  readonly snapshotIndex: number;
  /** Whether the leader commits through the tail. */
  readonly isSynchronous: boolean;
  /** Identifies discovery's store. It changes at a failover, which may lose whatever was uploaded before. */
  readonly ledgerId: string | undefined;
}

/** The next entries that a leader with a synchronous backup waits to commit (backup/log-tail.ts). */
export interface BackupTail {
  readonly clusterId: string;
  readonly term: number;
  readonly termStartIndex: number;
  readonly first: number;
  readonly last: number;
  readonly featureLevel: number;
  /** As in BackupPosition. */
  readonly ledgerId: string | undefined;
  /** Their records. */
  readonly bytes: Uint8Array;
}

/** The last BackupTail that was stored. */
export type StoredTail = Pick<BackupTail, "term" | "first" | "last" | "ledgerId">;

/** The entry after which the next increment starts. */
export interface BackupCursor {
  readonly index: number;
  readonly fingerprint: string;
  readonly revision: number;
  readonly sequence: number;
}

/** The uploader's progress. Every member keeps the latest, and a new leader continues from it. */
export interface BackupReport {
  readonly term: number;
  readonly keyId: string;
  readonly branch: number;
  readonly cursor: BackupCursor | undefined;
  /** The sequence that goes with the status's `restorableRevision`. */
  readonly restorableSequence: number | undefined;
  /** The last entry of the newest chain. Unlike the cursor, it never skips a gap. */
  readonly restorableIndex: number | undefined;
  /** The position's `ledgerId` before that chain was last seen to be complete. */
  readonly ledgerId: string | undefined;
  /** Whether the increments fail or lag. The status also has errors that endanger no write, such as those of pruning. */
  readonly isBehind: boolean;
  readonly status: EncodedBackupStatus;
}

/** Returns a warning if the backup leaves the machine unencrypted. */
export function unencryptedBackupWarning({
  url,
  isEncrypted,
}: Pick<EncodedBackupStatus, "url" | "isEncrypted">): string | undefined {
  if (isEncrypted || url.startsWith("file:")) return undefined;
  /**
   * @message is not encrypted, although it contains every value
   * Anyone who can read the store can read your data. Set `backup.encryptionKey`.
   */
  return `the backup to ${url} is not encrypted, although it contains every value and password hash; set an encryption key`;
}
