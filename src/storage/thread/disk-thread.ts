/**
 * Starts a member's disk server in a dedicated thread or, for tests and bundles, in the caller's
 * thread. The directory is locked first and unlocked last.
 */
import { MessageChannel, Worker } from "node:worker_threads";
import { threadEnvironment } from "../../host/threads/node-thread-environment.ts";
import { StandbyThread } from "../../host/threads/node-standby-thread.ts";
import { EngineError, fromWire, toWire } from "../../errors.ts";
import type { FileSystem } from "../../host/files/file-system.ts";
import { createNodeFileSystem } from "../../host/files/node-file-system.ts";
import type { DataDirectoryLock } from "../data-directory-lock.ts";
import { createRingMemory, RequestSender, unpackReply, type DiskMessage, type PackedReply } from "./request-ring.ts";
import type { DiskPort, DiskReply, DiskRequest } from "./disk-protocol.ts";
import { DiskQueue } from "./disk-queue.ts";
import { DISK_IDLE_CHECK_MS, DISK_THREAD_OPTIONS } from "../limits.ts";
import type { DiskServer } from "./disk-server.ts";
import { openDiskServer, type DiskOptions } from "./open-disk-server.ts";
import type { DiskWorkerData, DiskWorkerStartup } from "./disk-worker.ts";
import { checkThreadFile, diskThreadFile } from "../../thread-files.ts";
import { VERSION } from "../../version.ts";
import { resolverEnvironment } from "../../host/threads/node-package-resolver.ts";
import { raceTimer } from "../../host/time/clock.ts";
import { createNodeClock } from "../../host/time/node-clock.ts";
import { realTime } from "../../host/time/node-timers.ts";

/** How long close() waits for the disk thread, which may be stuck in a system call, before abandoning it. */
const DISK_THREAD_CLOSE_TIMEOUT_MS = 5000;
/**
 * Idle time after which a disk in the caller's thread starts background work, and the pause between
 * slices, in which the application runs.
 */
const INLINE_DISK_IDLE_MS = 5;

/**
 * Starts the disk thread and locks the directory, creating it if needed. Rejects with IN_USE,
 * NO_SPACE, DISK_FAILED or INVALID_ARGUMENT.
 */
export async function openDiskThread(
  options: DiskOptions & { readonly workerUrl?: URL | string | undefined },
  standby?: StandbyThread,
): Promise<DiskPort> {
  const { directory, unsafeNoFsync, waitForDirMs, segmentBytes, store, keepsBackend, workerUrl } = options;
  const file = workerUrl === undefined ? diskThreadFile() : new URL(workerUrl);
  checkThreadFile(file);
  const memory = createRingMemory();
  const { port1: requestPort, port2: requests } = new MessageChannel();
  const disk = { directory, unsafeNoFsync, waitForDirMs, segmentBytes, store, keepsBackend };
  const workerData = { ...disk, version: VERSION, memory, requests };
  const worker = standby?.activate(workerData, [requests]) ?? spawnDiskThread(file, workerData);
  worker.once("exit", () => requestPort.close());
  const sender = new RequestSender(memory, (message) => requestPort.postMessage(message, getTransferList(message)));
  return new Promise((resolve, reject) => {
    // These listeners have no effect once the thread is ready. From then on, the port reports the thread's exit.
    worker.on("error", (error: Error) => reject(threadExitedError(directory, error)));
    worker.once("exit", () => reject(threadExitedError(directory, undefined)));
    worker.once("message", (startup: DiskWorkerStartup) => {
      if (startup.kind === "failed") reject(fromWire(startup.error));
      else resolve(new ThreadPort(worker, directory, sender, startup.hasFallbackLock));
    });
  });
}

/** Loads the disk thread for a later openDiskThread(), unless it has been `started` already. */
export function preloadDiskThread(file: URL, started?: Worker): StandbyThread {
  return new StandbyThread(file, () => started ?? spawnDiskThread(file, undefined));
}

/** The thread inherits neither the application's loaders and agents nor its environment. */
function spawnDiskThread(file: URL, workerData: DiskWorkerData | undefined): Worker {
  return new Worker(file, {
    workerData,
    transferList: workerData === undefined ? [] : [workerData.requests],
    ...DISK_THREAD_OPTIONS,
    execArgv: [],
    env: { ...threadEnvironment(), ...resolverEnvironment() },
  });
}

class ThreadPort implements DiskPort {
  readonly hasFallbackLock: boolean;
  readonly #worker: Worker;
  readonly #sender: RequestSender;
  readonly #exited: Promise<void>;
  #callback: ((reply: DiskReply) => void) | undefined;
  #isClosing = false;
  #hasExited = false;

  constructor(worker: Worker, directory: string, sender: RequestSender, hasFallbackLock: boolean) {
    this.hasFallbackLock = hasFallbackLock;
    this.#worker = worker;
    this.#sender = sender;
    let cause: Error | undefined;
    worker.on("error", (error: Error) => {
      cause = error;
    });
    worker.on("message", (reply: PackedReply) => this.#callback?.(unpackReply(reply)));
    this.#exited = new Promise((resolve) => {
      worker.once("exit", () => {
        this.#hasExited = true;
        const error = threadExitedError(directory, cause);
        if (!this.#isClosing) this.#callback?.({ id: 0, error: toWire(error), fatal: true });
        resolve();
      });
    });
  }

  onReply(callback: (reply: DiskReply) => void): void {
    this.#callback = callback;
  }

  post(request: DiskRequest): void {
    if (!this.#hasExited) this.#sender.send(request);
  }

  async close(): Promise<void> {
    this.#isClosing = true;
    // Send "close" in case the storage has failed and never sent it. A duplicate is harmless.
    this.post({ id: 0, kind: "close" });
    await raceTimer(createNodeClock(), DISK_THREAD_CLOSE_TIMEOUT_MS, this.#exited);
    if (this.#hasExited) return;
    this.#worker.unref();
    void this.#worker.terminate();
  }
}

/** Returns the buffers to transfer to the thread instead of copying. */
function getTransferList(request: DiskMessage): ArrayBuffer[] {
  return request?.kind === "readStore" && request.into !== undefined ? [request.into.buffer as ArrayBuffer] : [];
}

function threadExitedError(directory: string, cause: Error | undefined): EngineError<"DISK_FAILED"> {
  const message = `disk thread for ${directory} exited${cause === undefined ? "" : `: ${cause.message}`}`;
  const details = { operation: "thread", path: directory, errno: (cause as NodeJS.ErrnoException | undefined)?.code ?? "EXIT" };
  return new EngineError("DISK_FAILED", message, details, { mayHaveApplied: true, cause });
}

/**
 * Starts the disk server in the caller's thread, which blocks on each sync. Rejects with the same
 * errors as openDiskThread(). `isLocked` means that the caller has already locked the directory.
 */
export async function openInlineDisk(
  options: DiskOptions & { readonly fileSystem?: FileSystem | undefined; readonly isLocked?: boolean | undefined },
): Promise<DiskPort> {
  const fileSystem = options.fileSystem ?? createNodeFileSystem({ sync: !options.unsafeNoFsync });
  const { server, lock } = await openDiskServer(options, fileSystem, (progress) => port.deliver({ id: 0, progress }));
  const port = new InlinePort(lock, server);
  return port;
}

class InlinePort implements DiskPort {
  readonly hasFallbackLock: boolean;
  readonly #lock: DataDirectoryLock;
  readonly #queue: DiskQueue;
  #callback: ((reply: DiskReply) => void) | undefined;
  #scheduled = false;
  #idleTimer: NodeJS.Timeout | undefined;
  /** Set by close(). */
  #onEmpty: (() => void) | undefined;

  constructor(lock: DataDirectoryLock, server: DiskServer) {
    this.hasFallbackLock = lock.isFallback === true;
    this.#lock = lock;
    this.#queue = new DiskQueue(
      server,
      (reply) => this.deliver(reply),
      () => this.#schedule(),
    );
  }

  deliver(reply: DiskReply): void {
    this.#callback?.(reply);
  }

  onReply(callback: (reply: DiskReply) => void): void {
    this.#callback = callback;
  }

  post(request: DiskRequest): void {
    this.#queue.push(request);
    this.#schedule();
  }

  async close(): Promise<void> {
    this.post({ id: 0, kind: "close" });
    await new Promise<void>((resolve) => (this.#onEmpty = resolve));
    realTime.clearTimeout(this.#idleTimer);
    this.#lock.release();
  }

  #schedule(): void {
    realTime.clearTimeout(this.#idleTimer);
    // Run one unit of work per event-loop iteration, so that the application can run in between.
    if (this.#scheduled) return;
    this.#scheduled = true;
    realTime.setImmediate(() => {
      this.#scheduled = false;
      if (this.#runGuarded(() => this.#queue.runOne())) this.#schedule();
      else if (this.#queue.isWaiting) return;
      else if (this.#onEmpty !== undefined) this.#onEmpty();
      else this.#scheduleIdleWork();
    });
  }

  #scheduleIdleWork(afterMs = INLINE_DISK_IDLE_MS): void {
    this.#idleTimer = realTime
      .setTimeout(() => {
        const hasMore = this.#runGuarded(() => this.#queue.runIdle());
        if (!hasMore) this.#queue.reportSize();
        this.#scheduleIdleWork(hasMore ? INLINE_DISK_IDLE_MS : DISK_IDLE_CHECK_MS);
      }, afterMs)
      .unref();
  }

  /** Runs disk code. If a bug makes it throw, the storage fails but the application keeps running. */
  #runGuarded(run: () => boolean): boolean {
    try {
      return run();
    } catch (error) {
      const invariant = `unexpected exception in disk code: ${String(error)}`;
      const failure = new EngineError("INTERNAL", invariant, { invariant }, { mayHaveApplied: true });
      this.deliver({ id: 0, error: toWire(failure), fatal: true });
      return true;
    }
  }
}
