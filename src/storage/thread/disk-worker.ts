/**
 * The disk thread: runs a disk server on the real file system, and holds the data directory's lock.
 * Its file I/O is synchronous, so it never queues behind the application's work in libuv's thread
 * pool, and a slow disk blocks only this thread.
 *
 * While requests keep coming, the thread waits on the request ring's futex word (request-ring.ts). After
 * a short idle period it returns to its event loop, where it can respond to other processes that
 * find the directory locked.
 */
import { parentPort, receiveMessageOnPort, workerData, type MessagePort, type Transferable } from "node:worker_threads";
import { flushCompileCache } from "../../host/threads/node-compile-cache.ts";
import { EngineError, toWire, type WireError, asEngineError } from "../../errors.ts";
import { createNodeFileSystem } from "../../host/files/node-file-system.ts";
import { assert, InvariantError } from "../../core/assert.ts";
import { packReply, RequestReceiver, type DiskMessage } from "./request-ring.ts";
import type { DiskReply, DiskRequest, DiskValue } from "./disk-protocol.ts";
import { DiskQueue } from "./disk-queue.ts";
import { DISK_IDLE_CHECK_MS, DISK_THREAD_IDLE_RECHECK_MS } from "../limits.ts";
import { openDiskServer, type DiskOptions } from "./open-disk-server.ts";
import { checkThreadVersion } from "../../thread-files.ts";
import { withPatience } from "../../host/files/node-busy-files.ts";

/**
 * How long the idle disk thread waits on the futex word, which wakes it sooner than a message,
 * before it returns to its event loop.
 */
const DISK_FUTEX_WAIT_MS = 20;
/**
 * The disk thread yields to its event loop at least this often, so that it can respond to processes
 * that probe the directory lock.
 */
const DISK_THREAD_BUSY_MS_MAX = 100;
/**
 * How long the disk waits for a free file descriptor. To the node this looks like a slow disk, and
 * everything resumes once a descriptor is free.
 */
const DISK_DESCRIPTOR_WAIT_MS = 60_000;
/** How long the disk thread retries a file that another program holds. That suffices to scan or upload a whole segment. */
const DISK_BUSY_FILE_WAIT_MS = 60_000;
/** Idle time after which the disk thread starts background work. */
const DISK_THREAD_IDLE_MS = 2;

export interface DiskWorkerData extends DiskOptions {
  /** The version of the package that starts the thread. */
  readonly version: string;
  readonly memory: SharedArrayBuffer;
  /** Carries the other requests. It is not the parent port, which Deno cannot read synchronously. */
  readonly requests: MessagePort;
}

/** The thread's first message, which reports whether the directory could be locked. */
export type DiskWorkerStartup =
  | { readonly kind: "ready"; readonly hasFallbackLock: boolean }
  | { readonly kind: "failed"; readonly error: WireError };

// If serve() rejects, the thread exits with that error. A standby thread receives its data later.
if (workerData === undefined) parentPort?.once("message", (data: DiskWorkerData) => void serve(parentPort!, data));
else if (parentPort !== null) void serve(parentPort, workerData as DiskWorkerData);

async function serve(port: NonNullable<typeof parentPort>, data: DiskWorkerData): Promise<void> {
  flushCompileCache();
  const fileSystem = createNodeFileSystem({ sync: !data.unsafeNoFsync, descriptorWaitMs: DISK_DESCRIPTOR_WAIT_MS });
  let opened: Awaited<ReturnType<typeof openDiskServer>>;
  try {
    checkThreadVersion(data.version);
    opened = await openDiskServer(data, fileSystem, (progress) => port.postMessage({ id: 0, progress } satisfies DiskReply));
  } catch (error) {
    if (!EngineError.is(error) && !(error instanceof InvariantError)) throw error;
    port.postMessage({ kind: "failed", error: toWire(asEngineError(error)) } satisfies DiskWorkerStartup);
    return;
  }
  const { server, lock } = opened;
  const respond = (reply: DiskReply): void => port.postMessage(packReply(reply), getTransferList(reply.value));
  const queue = new DiskQueue(server, respond, () => {
    if (!scheduled) resume();
  });
  let closed = false;
  let scheduled = false;
  let idleWorkAt = 0;
  let yieldAt = 0;

  const requests = new RequestReceiver({
    memory: data.memory,
    nextMessage: () => receiveMessageOnPort(data.requests)!.message as DiskMessage,
    onRequest: (request: DiskRequest) => {
      queue.push(request);
      if (request.kind !== "append") idleWorkAt = 0;
      closed ||= request.kind === "close";
    },
  });
  server.serveLog = (ms: number): void => {
    for (const deadline = performance.now() + ms; performance.now() < deadline;) {
      requests.receive();
      if (!queue.runLogRequest()) requests.wait(ms);
    }
  };
  const run = (): void => {
    yieldAt = performance.now() + DISK_THREAD_BUSY_MS_MAX;
    resume();
  };
  // A synchronous backend settles in a microtask, so the event loop may not have run since the last call.
  const resume = (): void => withPatience({ waitMs: DISK_BUSY_FILE_WAIT_MS }, runRequests);
  const runRequests = (): void => {
    scheduled = false;
    for (let idle = false; ;) {
      requests.receive();
      if (queue.runOne()) {
        idle = false;
      } else if (queue.isWaiting) {
        // A backend needs the event loop to make progress. The next message wakes this loop
        // again.
        if (requests.tryStopWaiting()) return;
      } else if (closed) {
        lock.release();
        data.requests.close();
        return;
      } else if (!idle) {
        idle = !requests.wait(Math.max(DISK_THREAD_IDLE_MS, idleWorkAt - performance.now()));
      } else if (!queue.runIdle() && queue.isEmpty) {
        queue.reportSize();
        idleWorkAt = performance.now() + DISK_THREAD_IDLE_RECHECK_MS;
        if (!requests.wait(DISK_FUTEX_WAIT_MS) && requests.tryStopWaiting()) return;
      }
      if (performance.now() > yieldAt) {
        scheduled = true;
        setImmediate(run);
        return;
      }
    }
  };
  setInterval(() => {
    if (closed || scheduled || queue.isWaiting) return;
    // In a timer's callback, Deno may have set the next message aside for the port's listener.
    scheduled = true;
    setImmediate(run);
  }, DISK_IDLE_CHECK_MS).unref();
  data.requests.on("message", (message: DiskMessage) => {
    requests.onMessage(message);
    if (!scheduled) run();
  });
  port.postMessage({ kind: "ready", hasFallbackLock: lock.isFallback === true } satisfies DiskWorkerStartup);
}

/** Returns the buffers that a reply transfers instead of copying. */
function getTransferList(value: DiskValue): Transferable[] {
  if (value instanceof Uint8Array) return [ownedBuffer(value)];
  if (typeof value === "object" && value !== null && "log" in value && value.log !== undefined)
    return value.log.tail.map(ownedBuffer);
  return [];
}

function ownedBuffer(bytes: Uint8Array): ArrayBuffer {
  const { buffer } = bytes;
  // The buffer may be larger than the page. All of it is reused for a later page.
  assert(buffer instanceof ArrayBuffer && bytes.byteOffset === 0, "a response owns its buffer");
  return buffer;
}
