/** What the application's thread and the backup thread (engine/backup-worker.ts) exchange. */
import type { MessagePort } from "node:worker_threads";
import type { LogRecord } from "../../client/settings.ts";
import type { WireError } from "../../errors.ts";
import type { BucketAddress } from "../buckets/open-bucket.ts";
import type { ThreadAddress } from "../buckets/thread-address.ts";
import type { S3Credentials } from "../options.ts";
import type { UploadTarget } from "./create-uploader.ts";
import type { ForwardedBucket } from "./forwarded-bucket.ts";
import type { FlushOptions } from "./upload-term.ts";

export interface BackupWorkerStart {
  readonly version: string;
  /** From NodePort.attach(). */
  readonly nodePort: MessagePort;
  /** Undefined if the thread is started only for the exit of a replica that has no backup. */
  readonly target: (Omit<UploadTarget, "bucket"> & { readonly address: BucketAddress | ForwardedBucket }) | undefined;
}

/** Sent from the exit listener, after which the application's thread responds to nothing. */
export interface ExitNotice {
  readonly kind: "exit";
  /** `ledger` is undefined if it is in the backup's store. A string says why this thread cannot reach the stores. */
  readonly stores: { readonly backup: ThreadAddress; readonly ledger: ThreadAddress | undefined } | string;
  /** Discovery's DeparturePlan, or undefined if the member stays in its cluster. */
  readonly plan: unknown;
  /** Delivers a deadline on the monotonic clock once the thread may leave or flush. The response is a warning, or undefined. */
  readonly port: MessagePort;
}

export type ToBackupWorker =
  | ExitNotice
  | { readonly kind: "flush"; readonly options: FlushOptions }
  | { readonly kind: "credentials"; readonly credentials: S3Credentials }
  | { readonly kind: "noCredentials"; readonly error: WireError };

export type FromBackupWorker =
  | { readonly kind: "log"; readonly record: LogRecord }
  | { readonly kind: "getCredentials" }
  | { readonly kind: "flushed"; readonly isComplete: boolean };

export function describeUnflushedExit(reason: string): string {
  return `exiting before the backup is known to have the latest writes (${reason}). The data directory has them`;
}
