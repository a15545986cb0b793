/** Starts the thread that runs an engine's backup and its ledger agent. If the node runs inline, so does the backup. */
import { MessageChannel, Worker, type MessagePort } from "node:worker_threads";
import type { CallSender } from "../../client/calls/call-sender.ts";
import type { LogRecord } from "../../client/settings.ts";
import { asEngineError, messageOf, toWire } from "../../errors.ts";
import type { Clock, Timer } from "../../host/time/clock.ts";
import { threadEnvironment } from "../../host/threads/node-thread-environment.ts";
import { unencryptedBackupWarning } from "../../protocol/backup-messages.ts";
import type { NodePort } from "../../protocol/messages.ts";
import { backupThreadFile, checkThreadFile, hasThreadFile } from "../../thread-files.ts";
import { VERSION } from "../../version.ts";
import { createCredentialsLoader } from "../buckets/bucket-environment.ts";
import type { ResolvedBackup } from "../options.ts";
import type { BackupWorkerStart, ExitNotice, ExitTask, FromBackupWorker, ToBackupWorker } from "./backup-thread-messages.ts";
import { threadHeapLimits } from "../../host/memory/node-memory.ts";
import type { UploadTarget } from "./create-uploader.ts";
import type { FlushOptions } from "./upload-term.ts";
import { prepareBucket } from "../buckets/bucket-source.ts";
import type { Bucket } from "../buckets/bucket.ts";
import { CLOSE_ADVICE, type StoreRole, type ThreadStore } from "./backup-thread-messages.ts";
import { forwardBucket, type ForwardedBucket } from "./forwarded-bucket.ts";
import type { S3Credentials, StoreSource } from "../../client/backup-access.ts";
import { prepareThreadAddress, type ThreadAddressResolver } from "../buckets/thread-address.ts";

/** Delay before a backup thread that has crashed is replaced. */
const BACKUP_THREAD_RESTART_MS = 5_000;
/** The thread cannot ask for credentials during an exit, so it gets them this often. AWS renews them five minutes early. */
const CREDENTIALS_PUSH_MS = 240_000;

export interface ExitWorker {
  /** Sends an ExitNotice, and returns the other end of its port, or the reason why no thread can do the work. */
  beginExit(task: ExitTask): MessagePort | string;
}

export interface StoreThread extends ExitWorker {
  /** Called when the thread has its own connections to a database, and with undefined just before it is stopped. */
  onLent: ((role: StoreRole, bucket: ForwardedBucket | undefined) => void) | undefined;
  /** Calls `onPort` with a channel to the thread's ledger agent, now and whenever the thread has been replaced. */
  connectAgent(onPort: (port: MessagePort) => void): void;
}

interface ThreadOptions {
  readonly backup?: ResolvedBackup | undefined;
  readonly thread: "worker" | "inline";
  /** That of the node's thread, if it was moved. */
  readonly workerUrl: URL | undefined;
  readonly discovery?: { readonly storeSource: StoreSource | undefined } | undefined;
}

export interface RunningBackup {
  /** Absent if the backup has no thread. */
  readonly thread?: StoreThread;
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
 * starts the backup, or undefined if there is nothing to start. Rejects with INVALID_ARGUMENT.
 */
export async function prepareBackup(options: ThreadOptions): Promise<((host: BackupHost) => RunningBackup) | undefined> {
  const { backup, thread, workerUrl, discovery } = options;
  const { source: backupSource, encryptionKey, credentials } = backup?.location ?? {};
  const ledgerSource = discovery?.storeSource === backupSource ? undefined : discovery?.storeSource;
  const file = thread === "worker" ? locateThreadFile(workerUrl) : undefined;
  if (backup === undefined && (typeof ledgerSource !== "string" || file === undefined || !hasThreadFile(file))) return undefined;
  // An engine that rejoins starts its backup again, so each start needs buckets of its own.
  const prepare = async (source: StoreSource, argument: string): Promise<(host: BackupHost) => OpenStore> => {
    const open = await prepareBucket(source, argument, credentials);
    const resolveAddress = await prepareThreadAddress(source);
    return ({ clock }) => {
      const bucket = open(clock);
      bucket.unref?.();
      return { source, bucket, resolveAddress };
    };
  };
  const openBackup = backup && (await prepare(backup.location.source, backup.location.argument));
  const openTarget = (host: BackupHost): UploadTarget & OpenStore => {
    const store = openBackup!(host);
    const warning = unencryptedBackupWarning({ url: store.bucket.url, isEncrypted: encryptionKey !== undefined });
    if (warning !== undefined) host.log({ level: "warn", message: warning, fields: {} });
    return { ...store, encryptionKey, policy: backup!.policy };
  };
  if (file === undefined) {
    const { createUploader } = await import("./create-uploader.ts");
    return (host) => createUploader(openTarget(host), host);
  }
  checkThreadFile(file);
  const openLedger = ledgerSource === undefined ? undefined : await prepare(ledgerSource, "discovery");
  const loadCredentials = createCredentialsLoader(credentials);
  return (host) =>
    new BackupThread(file, { backup: backup && openTarget(host), ledger: openLedger?.(host), loadCredentials }, host);
}

/** For an engine without a backup thread. It starts one only at the exit, and only to hand over the vote. */
export function createExitWorker({ workerUrl }: ThreadOptions, { attach }: NodePort): ExitWorker {
  const beginExit: ExitWorker["beginExit"] = (task) => {
    if (attach === undefined) return `it runs with thread: "inline"; ${CLOSE_ADVICE}`;
    const file = locateThreadFile(workerUrl);
    if (!hasThreadFile(file)) return `${file.href} is missing`;
    return sendExitNotice(spawnBackupThread(file, attach(), {}), task);
  };
  return { beginExit };
}

function locateThreadFile(workerUrl: URL | undefined): URL {
  if (workerUrl === undefined) return backupThreadFile();
  return new URL(`backup-worker${/\.\w+$/.exec(workerUrl.pathname)?.[0] ?? ""}`, workerUrl);
}

function spawnBackupThread(file: URL, nodePort: MessagePort, stores: Pick<BackupWorkerStart, "target" | "ledger">): Worker {
  const transferList = [nodePort, ...[stores.target?.store, stores.ledger].flatMap((store) => store?.forwarded.port ?? [])];
  const workerData: BackupWorkerStart = { version: VERSION, nodePort, ...stores };
  const options = { workerData, transferList, execArgv: [], env: threadEnvironment(), name: "d-engine backup" };
  return new Worker(file, { ...options, resourceLimits: threadHeapLimits() });
}

function sendExitNotice(worker: Worker, task: ExitTask): MessagePort {
  const { port1, port2: port } = new MessageChannel();
  worker.postMessage({ kind: "exit", ...task, port } satisfies ExitNotice, [port]);
  return port1;
}

interface OpenStore {
  readonly source: StoreSource;
  readonly bucket: Bucket;
  readonly resolveAddress: ThreadAddressResolver;
}

interface ThreadTarget {
  readonly backup: (UploadTarget & OpenStore) | undefined;
  readonly ledger: OpenStore | undefined;
  readonly loadCredentials: () => Promise<S3Credentials>;
}

/** Keeps a backup thread running until it is stopped. It does not keep the process alive. */
class BackupThread implements RunningBackup, StoreThread {
  readonly thread: StoreThread = this;
  onLent: StoreThread["onLent"];
  readonly #file: URL;
  readonly #target: ThreadTarget;
  readonly #host: BackupHost;
  #worker: Worker | undefined;
  #onAgentPort: ((port: MessagePort) => void) | undefined;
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
    if (this.#worker === undefined || this.#target.backup === undefined) return Promise.resolve(false);
    this.#post({ kind: "flush", options });
    return new Promise((resolve) => this.#flushes.push(resolve));
  }

  beginExit(task: ExitTask): MessagePort | string {
    if (this.#worker === undefined) return "its backup has stopped";
    return sendExitNotice(this.#worker, task);
  }

  connectAgent(onPort: (port: MessagePort) => void): void {
    this.#onAgentPort = onPort;
    if (this.#worker === undefined) return;
    const { port1, port2: port } = new MessageChannel();
    this.#worker.postMessage({ kind: "agent", port } satisfies ToBackupWorker, [port]);
    onPort(port1);
  }

  stop(): void {
    this.#restart?.cancel();
    this.#credentialsPush?.cancel();
    void this.#worker?.terminate();
    this.#worker = undefined;
    for (const role of ["backup", "ledger"] as const) {
      this.onLent?.(role, undefined);
      this.#target[role]?.bucket.close();
    }
    this.onLent = undefined;
  }

  #spawn(): void {
    try {
      const nodePort = this.#host.attach!();
      const { backup, ledger } = this.#target;
      const toThreadStore = ({ bucket, resolveAddress }: OpenStore): ThreadStore => ({
        address: resolveAddress((record) => this.#host.log(record)),
        forwarded: forwardBucket(bucket),
      });
      const target = backup && { store: toThreadStore(backup), encryptionKey: backup.encryptionKey, policy: backup.policy };
      const worker = spawnBackupThread(this.#file, nodePort, { target, ledger: ledger && toThreadStore(ledger) });
      this.#worker = worker;
      worker.on("message", (message: FromBackupWorker) => this.#onMessage(message));
      worker.on("error", (error) => this.#worker === worker && this.#onFailed(error));
      worker.on("exit", () => {
        if (this.#worker === worker) this.#worker = undefined;
        for (const resolve of this.#flushes.splice(0)) resolve(false);
      });
      worker.unref();
      if (this.#onAgentPort !== undefined) this.connectAgent(this.#onAgentPort);
      // The process may exit before the thread has asked for them.
      if ([backup?.source, ledger?.source].some((url) => typeof url === "string" && url.startsWith("s3:")))
        this.#sendCredentials();
    } catch (error) {
      this.#onFailed(error);
    }
  }

  #onFailed(error: unknown): void {
    /**
     * @message backup thread failed; restarting it
     * @message server thread exited; restarting
     * @message lease renewal thread exited
     * An internal thread has failed. d-engine recovers by itself.
     */
    this.#host.log({ level: "error", message: "backup thread failed; restarting it", fields: { reason: messageOf(error) } });
    this.#restart = this.#host.clock.setTimer(BACKUP_THREAD_RESTART_MS, () => this.#spawn());
    this.#restart.unref?.();
  }

  #onMessage(message: FromBackupWorker): void {
    if (message.kind === "log") return this.#host.log(message.record);
    if (message.kind === "ping") return this.#post({ kind: "pong" });
    if (message.kind === "lent") return this.onLent?.(message.role, message.bucket);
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
