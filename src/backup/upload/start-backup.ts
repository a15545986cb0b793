/** Starts an engine's continuous backup: on its own thread, or on this one if the node runs inline. */
import { MessageChannel, Worker, type MessagePort } from "node:worker_threads";
import type { CallSender } from "../../client/calls/call-sender.ts";
import type { LogRecord } from "../../client/settings.ts";
import { asEngineError, messageOf, toWire } from "../../errors.ts";
import type { Clock, Timer } from "../../host/time/clock.ts";
import { threadEnvironment } from "../../host/threads/node-compile-cache.ts";
import { unencryptedBackupWarning } from "../../protocol/backup-messages.ts";
import type { NodePort } from "../../protocol/messages.ts";
import { backupThreadFile, checkThreadFile, hasThreadFile } from "../../thread-files.ts";
import { VERSION } from "../../version.ts";
import { createCredentialsLoader, resolveBucketAddress } from "../buckets/bucket-environment.ts";
import { isPortableBucket, type ResolvedBackup } from "../options.ts";
import type { BackupWorkerStart, ExitNotice, FromBackupWorker, ToBackupWorker } from "./backup-thread-messages.ts";
import { threadHeapLimits } from "../../host/memory/node-memory.ts";
import type { UploadTarget } from "./create-uploader.ts";
import type { FlushOptions } from "./upload-term.ts";
import { prepareBucket } from "../buckets/bucket-source.ts";
import type { Bucket } from "../buckets/bucket.ts";
import type { BucketAddress } from "../buckets/open-bucket.ts";
import { forwardBucket } from "./forwarded-bucket.ts";
import type { S3Credentials, StoreSource } from "../../client/backup-access.ts";
import { toThreadAddress } from "../buckets/thread-address.ts";

/** Delay before a backup thread that has crashed is replaced. */
const BACKUP_THREAD_RESTART_MS = 5_000;
/** The thread cannot ask for credentials during an exit, so it gets them this often. AWS renews them five minutes early. */
const CREDENTIALS_PUSH_MS = 240_000;
const CLOSE_ADVICE = "await engine.close() before exiting";

export interface ExitWorker {
  /** Sends an ExitNotice, and returns the other end of its port, or the reason why no thread can do the work. */
  beginExit(plan: unknown): MessagePort | string;
}

interface ThreadOptions {
  readonly thread: "worker" | "inline";
  /** That of the node's thread, if it was moved. */
  readonly workerUrl: URL | undefined;
  readonly discovery?: { readonly storeSource: StoreSource | undefined } | undefined;
}

export interface RunningBackup {
  /** Absent if the backup has no thread. */
  readonly exitWorker?: ExitWorker;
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
 * starts the backup. Rejects with INVALID_ARGUMENT.
 */
export async function prepareBackup(
  { location, policy }: ResolvedBackup,
  { thread, workerUrl, discovery }: ThreadOptions,
): Promise<(host: BackupHost) => RunningBackup> {
  const { url, encryptionKey, credentials } = location;
  // An engine that rejoins starts its backup again, so each start needs a bucket of its own.
  const open = await prepareBucket(url, "backup.url", credentials);
  let start: (bucket: Bucket, host: BackupHost) => RunningBackup;
  if (thread === "worker") {
    const file = locateThreadFile(workerUrl);
    checkThreadFile(file);
    const address = isPortableBucket(url) ? resolveBucketAddress(url) : undefined;
    const loadCredentials = createCredentialsLoader(credentials);
    const target = { source: url, ledgerSource: discovery?.storeSource ?? url, address, loadCredentials, encryptionKey, policy };
    start = (bucket, host) => new BackupThread(file, { ...target, bucket }, host);
  } else {
    const { createUploader } = await import("./create-uploader.ts");
    start = (bucket, host) => createUploader({ bucket, encryptionKey, policy }, host);
  }
  return (host) => {
    const bucket = open(host.clock);
    bucket.unref?.();
    const warning = unencryptedBackupWarning({ url: bucket.url, isEncrypted: encryptionKey !== undefined });
    if (warning !== undefined) host.log({ level: "warn", message: warning, fields: {} });
    return start(bucket, host);
  };
}

/** For an engine without a backup thread. It starts one only at the exit, and only to hand over the vote. */
export function createExitWorker({ workerUrl }: ThreadOptions, { attach }: NodePort): ExitWorker {
  const beginExit: ExitWorker["beginExit"] = (plan) => {
    if (attach === undefined) return `it runs with thread: "inline"; ${CLOSE_ADVICE}`;
    const file = locateThreadFile(workerUrl);
    if (!hasThreadFile(file)) return `${file.href} is missing`;
    return sendExitNotice(spawnBackupThread(file, attach(), undefined), plan, "it has no backup");
  };
  return { beginExit };
}

function locateThreadFile(workerUrl: URL | undefined): URL {
  if (workerUrl === undefined) return backupThreadFile();
  return new URL(`backup-worker${/\.\w+$/.exec(workerUrl.pathname)?.[0] ?? ""}`, workerUrl);
}

function spawnBackupThread(file: URL, nodePort: MessagePort, target: BackupWorkerStart["target"]): Worker {
  const transferList = target?.address.kind === "forwarded" ? [nodePort, target.address.port] : [nodePort];
  const workerData: BackupWorkerStart = { version: VERSION, nodePort, target };
  const options = { workerData, transferList, execArgv: [], env: threadEnvironment(), name: "d-engine backup" };
  return new Worker(file, { ...options, resourceLimits: threadHeapLimits() });
}

function sendExitNotice(worker: Worker, plan: unknown, stores: ExitNotice["stores"]): MessagePort {
  const { port1, port2: port } = new MessageChannel();
  worker.postMessage({ kind: "exit", plan, stores, port } satisfies ExitNotice, [port]);
  return port1;
}

interface ThreadTarget extends UploadTarget {
  readonly ledgerSource: StoreSource;
  readonly source: StoreSource;
  /** With an address, the thread opens the bucket itself. */
  readonly address: BucketAddress | undefined;
  readonly loadCredentials: () => Promise<S3Credentials>;
}

/** Keeps a backup thread running until it is stopped. It does not keep the process alive. */
class BackupThread implements RunningBackup, ExitWorker {
  readonly exitWorker: ExitWorker = this;
  readonly #file: URL;
  readonly #target: ThreadTarget;
  readonly #host: BackupHost;
  #worker: Worker | undefined;
  #restart: Timer | undefined;
  #credentialsPush: Timer | undefined;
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

  beginExit(plan: unknown): MessagePort | string {
    if (this.#worker === undefined) return "its backup has stopped";
    const { source, ledgerSource } = this.#target;
    const [backup, ledger] = [toThreadAddress(source), toThreadAddress(ledgerSource)];
    const stores =
      backup === undefined || ledger === undefined
        ? `its store is usable only on the application's thread; pass a URL, or ${CLOSE_ADVICE}`
        : { backup, ledger: ledgerSource === source ? undefined : ledger };
    return sendExitNotice(this.#worker, plan, stores);
  }

  stop(): void {
    this.#restart?.cancel();
    this.#credentialsPush?.cancel();
    void this.#worker?.terminate();
    this.#worker = undefined;
    this.#target.bucket.close();
  }

  #spawn(): void {
    try {
      const nodePort = this.#host.attach!();
      const { bucket, address = forwardBucket(bucket), encryptionKey, policy } = this.#target;
      const worker = spawnBackupThread(this.#file, nodePort, { address, encryptionKey, policy });
      this.#worker = worker;
      worker.on("message", (message: FromBackupWorker) => this.#onMessage(message));
      worker.on("error", (error) => this.#worker === worker && this.#onFailed(error));
      worker.on("exit", () => {
        if (this.#worker === worker) this.#worker = undefined;
        for (const resolve of this.#flushes.splice(0)) resolve(false);
      });
      worker.unref();
      // The process may exit before the thread has asked for them.
      const { source, ledgerSource } = this.#target;
      if ([source, ledgerSource].some((url) => typeof url === "string" && url.startsWith("s3:"))) this.#sendCredentials();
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
    if (this.#worker === undefined) return;
    this.#credentialsPush?.cancel();
    this.#credentialsPush = this.#host.clock.setTimer(CREDENTIALS_PUSH_MS, () => this.#sendCredentials());
    this.#credentialsPush.unref?.();
    this.#target.loadCredentials().then(
      (credentials) => this.#post({ kind: "credentials", credentials }),
      (error: unknown) => this.#post({ kind: "noCredentials", error: toWire(asEngineError(error)) }),
    );
  }

  #post(message: ToBackupWorker): void {
    this.#worker?.postMessage(message, []);
  }
}
