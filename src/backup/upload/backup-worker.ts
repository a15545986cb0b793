/**
 * Entry point of the backup thread, which compresses, encrypts and uploads. It has its own port to the node,
 * and needs the application's thread only for logging, new credentials and a forwarded bucket.
 */
import { parentPort, workerData, type MessagePort } from "node:worker_threads";
import { Calls } from "../../client/calls/calls.ts";
import { PENDING_CALLS_DEFAULT } from "../../client/limits.ts";
import type { LogRecord } from "../../client/settings.ts";
import { REQUEST_BYTES_MAX } from "../../core/limits.ts";
import { EngineError, fromWire, type WireError } from "../../errors.ts";
import { createNodeClock } from "../../host/node-clock.ts";
import { openAttachedPort } from "../../node/threads/attached-port.ts";
import { checkThreadVersion } from "../../thread-files.ts";
import type { S3Credentials } from "../options.ts";
import { createUploader, type UploadTarget } from "./create-uploader.ts";
import type { FlushOptions } from "./upload-term.ts";
import type { Uploader } from "./uploader.ts";
import { createBufferCollector } from "../../host/buffer-collector.ts";
import { openBucket, type BucketAddress } from "../buckets/open-bucket.ts";
import { openForwardedBucket, type ForwardedBucket } from "./forwarded-bucket.ts";
import { closeParentPort } from "../../host/node-runtime.ts";

export interface BackupWorkerStart extends Omit<UploadTarget, "bucket"> {
  readonly address: BucketAddress | ForwardedBucket;
  readonly version: string;
  /** From NodePort.attach(). */
  readonly nodePort: MessagePort;
}

export type ToBackupWorker =
  | { readonly kind: "flush"; readonly options: FlushOptions }
  | { readonly kind: "credentials"; readonly credentials: S3Credentials }
  | { readonly kind: "noCredentials"; readonly error: WireError };

export type FromBackupWorker =
  | { readonly kind: "log"; readonly record: LogRecord }
  | { readonly kind: "getCredentials" }
  | { readonly kind: "flushed"; readonly isComplete: boolean };

if (parentPort !== null) run(parentPort, workerData as BackupWorkerStart);

function run(parent: MessagePort, { version, nodePort, address, encryptionKey, policy }: BackupWorkerStart): void {
  checkThreadVersion(version);
  const post = (message: FromBackupWorker): void => parent.postMessage(message, []);
  const clock = createNodeClock();
  // One response settles all requests, so a callback that never returns does not hold up later ones.
  let credentials: Promise<S3Credentials> | undefined;
  let pending: { resolve(value: S3Credentials): void; reject(error: EngineError): void } | undefined;
  const loadCredentials = (): Promise<S3Credentials> => {
    post({ kind: "getCredentials" });
    return (credentials ??= new Promise((resolve, reject) => (pending = { resolve, reject })));
  };

  const port = openAttachedPort(nodePort);
  const collectGarbage = createBufferCollector();
  let calls: Calls | undefined;
  const opened = new Promise<Uploader>((resolve) => {
    port.onMessages((messages) => {
      collectGarbage?.();
      for (const message of messages) {
        if (message.kind === "closed") closeParentPort(parent);
        if (message.kind === "closed") calls?.close(() => new EngineError("CLOSED", "engine is closed", {}));
        else if (message.kind === "openFailed") throw fromWire(message.error);
        else if (message.kind !== "opened") calls?.receive(message);
        else {
          const limits = { maxPendingCalls: PENDING_CALLS_DEFAULT, maxRequestBytes: REQUEST_BYTES_MAX };
          calls = new Calls({ clock, ...limits, firstCall: message.firstCall! + 1, post: port.post });
          const log = (record: LogRecord): void => post({ kind: "log", record });
          const bucket =
            address.kind === "forwarded" ? openForwardedBucket(address) : openBucket(address, loadCredentials, clock);
          resolve(createUploader({ bucket, encryptionKey, policy }, { calls, clock, log }));
        }
      }
    });
  });
  port.onExit(() => {});

  parent.on("message", (message: ToBackupWorker) => {
    if (message.kind === "flush") {
      void opened.then((uploader) => uploader.flush(message.options)).then((isComplete) => post({ kind: "flushed", isComplete }));
      return;
    }
    if (message.kind === "credentials") pending?.resolve(message.credentials);
    else pending?.reject(fromWire(message.error));
    credentials = undefined;
  });
}
