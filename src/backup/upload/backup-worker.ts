/**
 * Entry point of the backup thread, which compresses, encrypts and uploads. It has its own port to the node,
 * and needs the application's thread only for logging, new credentials and a forwarded bucket.
 */
import { parentPort, workerData, type MessagePort } from "node:worker_threads";
import { Calls } from "../../client/calls/calls.ts";
import { PENDING_CALLS_DEFAULT } from "../../client/limits.ts";
import type { LogRecord } from "../../client/settings.ts";
import { REQUEST_BYTES_MAX } from "../../core/limits.ts";
import { EngineError, fromWire, messageOf, type WireError } from "../../errors.ts";
import { createNodeClock } from "../../host/time/node-clock.ts";
import { openAttachedPort } from "../../node/threads/attached-port.ts";
import { checkThreadVersion } from "../../thread-files.ts";
import type { S3Credentials } from "../options.ts";
import { createUploader, type UploadTarget } from "./create-uploader.ts";
import type { FlushOptions } from "./upload-term.ts";
import type { Uploader } from "./uploader.ts";
import { createBufferCollector } from "../../host/memory/buffer-collector.ts";
import { openBucket, type BucketAddress } from "../buckets/open-bucket.ts";
import { forwardBucket, openForwardedBucket, type ForwardedBucket, type RedirectableBucket } from "./forwarded-bucket.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Bucket } from "../buckets/bucket.ts";
import type { ThreadAddress } from "../buckets/thread-address.ts";
import { sealFromBackupThread, type SealTemplate } from "./exit-seal.ts";
import { closeParentPort } from "../../host/node-runtime.ts";

export interface BackupWorkerStart extends Omit<UploadTarget, "bucket"> {
  readonly address: BucketAddress | ForwardedBucket;
  readonly version: string;
  /** From NodePort.attach(). */
  readonly nodePort: MessagePort;
}

/** Sent from the exit listener, after which the application's thread responds to nothing. */
interface SealRequest {
  readonly kind: "seal";
  readonly id: MemberId;
  readonly template: SealTemplate;
  readonly timeoutMs: number;
  readonly backup: ThreadAddress;
  /** Undefined if it is the backup's. */
  readonly ledger: ThreadAddress | undefined;
  /** Gets the reason of a failure, or undefined, before the futex word is set. */
  readonly result: MessagePort;
  readonly isDone: Int32Array;
}

export type ToBackupWorker =
  | SealRequest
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
  let lastCredentials: S3Credentials | undefined;
  let isExiting = false;
  const loadCredentials = (): Promise<S3Credentials> => {
    if (isExiting && lastCredentials !== undefined) return Promise.resolve(lastCredentials);
    post({ kind: "getCredentials" });
    return (credentials ??= new Promise((resolve, reject) => (pending = { resolve, reject })));
  };

  const bucket: Bucket | RedirectableBucket =
    address.kind === "forwarded" ? openForwardedBucket(address) : openBucket(address, loadCredentials, clock);
  let isSealed = false;
  const port = openAttachedPort(nodePort);
  const collectGarbage = createBufferCollector();
  let calls: Calls | undefined;
  const opened = new Promise<Uploader>((resolve) => {
    port.onMessages((messages) => {
      collectGarbage?.();
      for (const message of messages) {
        if (message.kind === "opened" || message.kind === "status") isSealed = message.status.isSealed === true;
        if (message.kind === "closed") closeParentPort(parent);
        if (message.kind === "closed") calls?.close(() => new EngineError("CLOSED", "engine is closed", {}));
        else if (message.kind === "openFailed") throw fromWire(message.error);
        else if (message.kind !== "opened") calls?.receive(message);
        else {
          const limits = { maxPendingCalls: PENDING_CALLS_DEFAULT, maxRequestBytes: REQUEST_BYTES_MAX };
          calls = new Calls({ clock, ...limits, firstCall: message.firstCall! + 1, post: port.post });
          const log = (record: LogRecord): void => post({ kind: "log", record });
          resolve(createUploader({ bucket, encryptionKey, policy }, { calls, clock, log }));
        }
      }
    });
  });
  port.onExit(() => {});

  async function openDirectly(store: ThreadAddress): Promise<Bucket> {
    if (store.kind !== "postgres") return openBucket(store, loadCredentials, clock);
    // oxlint-disable-next-line node/no-process-env -- the drivers complete the URL from this thread's variables
    Object.assign(process.env, store.variables);
    return new (await import("../buckets/postgres-bucket.ts")).PostgresBucket(store.url, "backup.url");
  }

  async function seal(request: SealRequest): Promise<void> {
    isExiting = true;
    if (lastCredentials !== undefined) pending?.resolve(lastCredentials);
    const direct = "redirect" in bucket ? await openDirectly(request.backup) : bucket;
    const ledgerBucket = request.ledger === undefined ? direct : await openDirectly(request.ledger);
    const onVerified = (): void => ("redirect" in bucket ? bucket.redirect(forwardBucket(direct)) : undefined);
    const uploader = await opened;
    await sealFromBackupThread({ calls: calls!, clock, uploader, ledgerBucket, onVerified, isSealed: () => isSealed }, request);
  }

  parent.on("message", (message: ToBackupWorker) => {
    if (message.kind === "seal") {
      const respond = (failure: string | void): void => {
        message.result.postMessage(failure, []);
        Atomics.store(message.isDone, 0, 1);
        Atomics.notify(message.isDone, 0);
      };
      return void seal(message).catch(messageOf).then(respond);
    }
    if (message.kind === "flush") {
      void opened.then((uploader) => uploader.flush(message.options)).then((isComplete) => post({ kind: "flushed", isComplete }));
      return;
    }
    if (message.kind === "credentials") lastCredentials = message.credentials;
    if (message.kind === "credentials") pending?.resolve(message.credentials);
    else pending?.reject(fromWire(message.error));
    credentials = undefined;
  });
}
