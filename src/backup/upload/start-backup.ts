/** Starts an engine's continuous backup: on its own thread, or on this one if the node runs inline. */
import { MessageChannel, receiveMessageOnPort, Worker } from "node:worker_threads";
import type { CallSender } from "../../client/calls/call-sender.ts";
import type { LogRecord } from "../../client/settings.ts";
import { asEngineError, messageOf, toWire } from "../../errors.ts";
import type { Clock, Timer } from "../../host/time/clock.ts";
import { threadEnvironment } from "../../host/threads/node-compile-cache.ts";
import { unencryptedBackupWarning } from "../../protocol/backup-messages.ts";
import type { NodePort } from "../../protocol/messages.ts";
import { backupThreadFile, checkThreadFile } from "../../thread-files.ts";
import { VERSION } from "../../version.ts";
import { createCredentialsLoader, resolveBucketAddress } from "../buckets/bucket-environment.ts";
import { isPortableBucket, type ResolvedBackup } from "../options.ts";
import type { BackupWorkerStart, FromBackupWorker, ToBackupWorker } from "./backup-worker.ts";
import { threadHeapLimits } from "../../host/memory/node-memory.ts";
import type { UploadTarget } from "./create-uploader.ts";
import type { FlushOptions } from "./upload-term.ts";
import { prepareBucket } from "../buckets/bucket-source.ts";
import type { Bucket } from "../buckets/bucket.ts";
import type { BucketAddress } from "../buckets/open-bucket.ts";
import { forwardBucket } from "./forwarded-bucket.ts";
import type { S3Credentials, StoreSource } from "../../client/backup-access.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import { toThreadAddress } from "../buckets/thread-address.ts";
import type { SealTemplate } from "./exit-seal.ts";

/** Delay before a backup thread that has crashed is replaced. */
const BACKUP_THREAD_RESTART_MS = 5_000;

export interface ExitSealOptions {
  readonly id: MemberId;
  readonly template: SealTemplate;
  /** Undefined if the ledger is in the backup's store. */
  readonly ledgerSource: StoreSource | undefined;
  readonly timeoutMs: number;
}

export interface RunningBackup {
  /** Blocks while the backup thread seals the cluster. Returns why it has not, or undefined. Nothing may run afterward. */
  sealAtExit?(options: ExitSealOptions): string | undefined;
  /** See Uploader.flush(). */
  flush(options?: FlushOptions): Promise<boolean>;
  stop(): void;
}

/** What a backup needs from its engine. */
export interface BackupHost {
  readonly calls: CallSender;
  readonly attach: NodePort["attach"];
  readonly clock: Clock;
  log(record: LogRecord): void;
}

/**
 * Does everything that can fail, so that it can run before the node opens, and returns the function that
 * starts the backup. `workerUrl` is that of the node's thread, if it was moved. Rejects with INVALID_ARGUMENT.
 */
export async function prepareBackup(
  { location, policy }: ResolvedBackup,
  { thread, workerUrl }: { readonly thread: "worker" | "inline"; readonly workerUrl: URL | undefined },
): Promise<(host: BackupHost) => RunningBackup> {
  const { url, encryptionKey, credentials } = location;
  // An engine that rejoins starts its backup again, so each start needs a bucket of its own.
  const open = await prepareBucket(url, "backup.url", credentials);
  let start: (bucket: Bucket, host: BackupHost) => RunningBackup;
  if (thread === "worker") {
    const file =
      workerUrl === undefined
        ? backupThreadFile()
        : new URL(`backup-worker${/\.\w+$/.exec(workerUrl.pathname)?.[0] ?? ""}`, workerUrl);
    checkThreadFile(file);
    const address = isPortableBucket(url) ? resolveBucketAddress(url) : undefined;
    const loadCredentials = createCredentialsLoader(credentials);
    const target = { source: url, address, loadCredentials, encryptionKey, policy };
    start = (bucket, host) => new BackupThread(file, { ...target, bucket }, host);
  } else {
    const { createUploader } = await import("./create-uploader.ts");
    start = (bucket, host) => createUploader({ bucket, encryptionKey, policy }, host);
  }
  return (host) => {
    const bucket = open(host.clock);
    const warning = unencryptedBackupWarning({ url: bucket.url, isEncrypted: encryptionKey !== undefined });
    if (warning !== undefined) host.log({ level: "warn", message: warning, fields: {} });
    return start(bucket, host);
  };
}

interface ThreadTarget extends UploadTarget {
  readonly source: StoreSource;
  /** With an address, the thread opens the bucket itself. */
  readonly address: BucketAddress | undefined;
  readonly loadCredentials: () => Promise<S3Credentials>;
}

/** Keeps a backup thread running until it is stopped. It does not keep the process alive. */
class BackupThread implements RunningBackup {
  readonly #file: URL;
  readonly #target: ThreadTarget;
  readonly #host: BackupHost;
  #worker: Worker | undefined;
  #restart: Timer | undefined;
  readonly #flushes: ((isComplete: boolean) => void)[] = [];

  constructor(file: URL, target: ThreadTarget, host: BackupHost) {
    this.#file = file;
    this.#target = target;
    this.#host = host;
    this.#spawn();
  }

  flush(options: FlushOptions = {}): Promise<boolean> {
    if (this.#worker === undefined) return Promise.resolve(false);
    this.#post({ kind: "flush", options });
    return new Promise((resolve) => this.#flushes.push(resolve));
  }

  sealAtExit({ ledgerSource = this.#target.source, ...request }: ExitSealOptions): string | undefined {
    if (this.#worker === undefined) return "its backup has stopped";
    const [backup, ledger] = [toThreadAddress(this.#target.source), toThreadAddress(ledgerSource)];
    if (backup === undefined || ledger === undefined) return "its store is usable only on the application's thread";
    const { port1, port2: result } = new MessageChannel();
    const isDone = new Int32Array(new SharedArrayBuffer(4));
    const addresses = { backup, ledger: ledgerSource === this.#target.source ? undefined : ledger };
    this.#worker.postMessage({ kind: "seal", ...request, ...addresses, result, isDone } satisfies ToBackupWorker, [result]);
    Atomics.wait(isDone, 0, 0, request.timeoutMs);
    const response = receiveMessageOnPort(port1);
    return response === undefined ? "that takes more than half a second" : (response.message as string | undefined);
  }

  stop(): void {
    this.#restart?.cancel();
    void this.#worker?.terminate();
    this.#worker = undefined;
    this.#target.bucket.close();
  }

  #spawn(): void {
    try {
      const nodePort = this.#host.attach!();
      const { bucket, address = forwardBucket(bucket), encryptionKey, policy } = this.#target;
      const transferList = address.kind === "forwarded" ? [nodePort, address.port] : [nodePort];
      const workerData: BackupWorkerStart = { version: VERSION, nodePort, address, encryptionKey, policy };
      const options = { workerData, transferList, execArgv: [], env: threadEnvironment(), name: "d-engine backup" };
      const worker = new Worker(this.#file, { ...options, resourceLimits: threadHeapLimits() });
      this.#worker = worker;
      worker.on("message", (message: FromBackupWorker) => this.#onMessage(message));
      worker.on("error", (error) => this.#worker === worker && this.#onFailed(error));
      worker.on("exit", () => {
        if (this.#worker === worker) this.#worker = undefined;
        for (const resolve of this.#flushes.splice(0)) resolve(false);
      });
      worker.unref();
      // The process may exit before the thread has asked for them.
      if (address.kind === "s3") this.#sendCredentials();
    } catch (error) {
      this.#onFailed(error);
    }
  }

  #onFailed(error: unknown): void {
    this.#host.log({ level: "error", message: "backup thread failed; restarting it", fields: { reason: messageOf(error) } });
    this.#restart = this.#host.clock.setTimer(BACKUP_THREAD_RESTART_MS, () => this.#spawn());
    this.#restart.unref?.();
  }

  #onMessage(message: FromBackupWorker): void {
    if (message.kind === "log") return this.#host.log(message.record);
    if (message.kind === "flushed") return this.#flushes.shift()?.(message.isComplete);
    this.#sendCredentials();
  }

  #sendCredentials(): void {
    this.#target.loadCredentials().then(
      (credentials) => this.#post({ kind: "credentials", credentials }),
      (error: unknown) => this.#post({ kind: "noCredentials", error: toWire(asEngineError(error)) }),
    );
  }

  #post(message: ToBackupWorker): void {
    this.#worker?.postMessage(message, []);
  }
}
