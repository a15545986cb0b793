/**
 * The public types of Engine.restore and Engine.recover. They are separate from the implementations
 * so that the package's declarations do not include the node's internals.
 */
import type { BackupLocation } from "../backup/options.ts";
import type { ClusterId, Revision } from "../client/kv.ts";

export interface RestoreOptions {
  /**
   * A backup of d-engine or a snapshot of etcd 3.4 to 3.7: the path of a file, or a stream in chunks of
   * any size. A stream of more than 32 MiB is spooled to a temporary file next to `dataDir`.
   */
  readonly from: AsyncIterable<Uint8Array> | string | URL;
  /** The new data directory, which must be empty or not exist. */
  readonly dataDir: string | URL;
  /**
   * The initial members of the new cluster. Restore the same file with the same list on each; the
   * cluster bootstraps once all are open. Defaults to a single-member cluster.
   */
  readonly bootstrap?: Readonly<Record<string, string>> | undefined;
  /** This member's name. Required with `bootstrap`, and otherwise defaults to the hostname. */
  readonly name?: string | undefined;
  /**
   * Advances the revision by this amount and discards all history. It must exceed the number of writes
   * since the backup, and any earlier restore's amount plus its writes, so that no fencing token is reissued.
   * With 0, the backup's history is kept and new revisions continue from it.
   *
   * By default, the revision advances to the current time in microseconds, which is above those of all
   * earlier clusters if the clocks are right. For a snapshot that etcd wrote, the default is 0, as in etcdutl.
   *
   * Even with 0, the fencing tokens of jobs advance.
   */
  readonly bumpRevision?: number | undefined;
  /** Accepts a snapshot whose trailing SHA-256 is missing or wrong, such as a copy of etcd's `member/snap/db`. */
  readonly skipHashCheck?: boolean | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface RestoreResult {
  /** The new cluster's initial revision. If its members report different ones, it starts at the highest. */
  readonly revision: Revision;
  readonly keys: number;
  /**
   * Describes what could not be restored from an etcd snapshot, or a clock that is behind the data.
   * Absent if there is nothing to report.
   */
  readonly warnings?: readonly string[];
}

/**
 * Restores a continuous backup. The new cluster starts `bumpRevision` above every revision in the bucket and
 * above every earlier restore, which it records there. The default is 1,000,000,000, or more to reach the
 * current time in microseconds. With 0, it keeps the history and writes nothing to the bucket.
 *
 * @example
 * await Engine.restore({ from: { url: "s3://backups/app", encryptionKey }, dataDir: "./data", toTime: "10 minutes ago" });
 */
export interface BucketRestoreOptions extends Pick<RestoreOptions, "dataDir" | "bootstrap" | "name" | "bumpRevision" | "signal"> {
  readonly from: BackupLocation;
  /** The revision to restore, with the jobs as they were when it was written. Defaults to the newest state. */
  readonly toRevision?: Revision | undefined;
  /**
   * Restores the keys and jobs as they were at this time: a Date, ISO 8601, or text such as "10 minutes ago".
   * It must not be in the future.
   */
  readonly toTime?: Date | string | undefined;
  /** Restores the state before this log entry, which an INTERNAL error has named, and leaves out all later ones. */
  readonly beforeEntry?: number | undefined;
  /** The timeline to restore, if the bucket has several that could be meant. */
  readonly timeline?: string | undefined;
  /** Downloads and replays the backup, but writes nothing. */
  readonly dryRun?: boolean | undefined;
  /** Called after each downloaded object. */
  readonly onProgress?: ((progress: { readonly doneBytes: number; readonly totalBytes: number }) => void) | undefined;
}

export interface BucketRestoreResult extends Pick<RestoreResult, "revision" | "keys"> {
  /**
   * What was restored: the revision in the old cluster, the time of the last write to a key or job, and the
   * base and increments that it took.
   */
  readonly source: {
    readonly timeline: string;
    readonly revision: Revision;
    readonly writtenAt: Date | undefined;
    readonly baseRevision: Revision;
    readonly increments: number;
    readonly bytes: number;
  };
  /** With `beforeEntry`, the log entries that were not restored. The old cluster may have had later ones too. */
  readonly leftOut?: { readonly firstEntry: number; readonly lastEntry: number };
}

export interface RecoverOptions {
  /** A surviving member's data directory. It must not be open in any process. */
  readonly from: string | URL;
  /**
   * The new member's directory, which must be empty or not exist. By default the new member
   * replaces the old one in `from`, and the old files are moved to a subdirectory.
   */
  readonly dataDir?: string | URL | undefined;
  /** Recovers the state before this log entry, which an INTERNAL error has named, and leaves out all later ones. */
  readonly beforeEntry?: number | undefined;
  /**
   * Declares that `from` was copied while its member was running, as by tar or rsync. Recovers the newest consistent state in
   * the copy, and ignores the rest. It temporarily needs disk space for a second copy. Default: false.
   */
  readonly hotCopy?: boolean | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface RecoverResult {
  /** The new cluster's initial revision. */
  readonly revision: Revision;
  readonly keys: number;
  readonly clusterId: ClusterId;
  /** The directory containing the old member's files. */
  readonly oldDataDir: string;
  /** The time of the last recovered log entry, on the old leader's clock. Undefined if the data does not record it. */
  readonly writtenAt: Date | undefined;
  /** With `beforeEntry`, the log entries that were not recovered, and the number of commands in them. */
  readonly leftOut?: { readonly firstEntry: number; readonly lastEntry: number; readonly commands: number };
  /** Present if this machine's clock is behind the data, so that a second recovery could issue the same fencing tokens. */
  readonly warnings?: readonly string[];
}
