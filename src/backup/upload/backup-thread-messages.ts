/** What the application's thread and the backup thread (open/backup-worker.ts) exchange. */
import type { MessagePort } from "node:worker_threads";
import type { LogRecord } from "../../client/settings.ts";
import type { WireError } from "../../errors.ts";
import type { ThreadAddress } from "../buckets/thread-address.ts";
import type { S3Credentials } from "../options.ts";
import type { UploadTarget } from "./create-uploader.ts";
import type { ForwardedBucket } from "./forwarded-bucket.ts";
import type { FlushOptions } from "./upload-term.ts";

/** The thread opens the store itself if it can, and otherwise uses that of the application's thread. */
export interface ThreadStore {
  readonly address: ThreadAddress | undefined;
  readonly forwarded: ForwardedBucket;
}

export type StoreRole = "backup" | "ledger";

export interface BackupWorkerStart {
  readonly version: string;
  /** From NodePort.attach(). */
  readonly nodePort: MessagePort;
  /** Absent without a backup. */
  readonly target?: (Omit<UploadTarget, "bucket"> & { readonly store: ThreadStore }) | undefined;
  /** Absent unless the ledger has another store than the backup. */
  readonly ledger?: ThreadStore | undefined;
}

export interface ExitTask {
  /** Discovery's DeparturePlan, or undefined if the member stays in its cluster. */
  readonly plan: unknown;
  /** On the monotonic clock. */
  readonly deadline: number;
}

/** Sent from the exit listener, after which the application's thread responds to nothing. */
export interface ExitNotice extends ExitTask {
  readonly kind: "exit";
  /** Gets a warning, or undefined. */
  readonly port: MessagePort;
}

export type ToBackupWorker =
  | ExitNotice
  /** As in StoreThread.connectAgent(). */
  | { readonly kind: "agent"; readonly port: MessagePort }
  | { readonly kind: "pong" }
  | { readonly kind: "flush"; readonly options: FlushOptions }
  | { readonly kind: "credentials"; readonly credentials: S3Credentials }
  | { readonly kind: "noCredentials"; readonly error: WireError };

export type FromBackupWorker =
  | { readonly kind: "log"; readonly record: LogRecord }
  | { readonly kind: "getCredentials" | "ping" }
  /** The thread has its own connections to a database. */
  | { readonly kind: "lent"; readonly role: StoreRole; readonly bucket: ForwardedBucket }
  | { readonly kind: "flushed"; readonly isComplete: boolean };

export const CLOSE_ADVICE = "await engine.close() before exiting";

export function describeUnflushedExit(reason: string): string {
  return `exiting before the backup is known to have the latest writes (${reason}). The data directory has them`;
}
