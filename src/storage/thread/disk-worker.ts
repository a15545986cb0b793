/**
 * The disk thread: runs a disk server on the real file system, and holds the data directory's lock.
 * Its file I/O is synchronous, so it never queues behind the application's work in libuv's thread
 * pool, and a slow disk blocks only this thread.
 *
 * While requests keep coming, the thread waits on its channel's futex word (disk-channel.ts). After
 * a short idle period it returns to its event loop, where it can respond to other processes that
 * find the directory locked.
 */
import { parentPort, receiveMessageOnPort, workerData, type Transferable } from "node:worker_threads";
import { EngineError, toWire, type WireError, asEngineError } from "../../errors.ts";
import { createNodeFileSystem } from "../../host/node-file-system.ts";
import { assert, InvariantError } from "../../core/assert.ts";
import { packReply, RequestReceiver, type DiskMessage } from "./disk-channel.ts";
import type { DiskReply, DiskRequest, DiskValue } from "./disk-protocol.ts";
import { DiskQueue, LOOK_MS } from "./disk-queue.ts";
import { openDiskServer, type DiskOptions } from "./open-disk-server.ts";
import { checkThreadVersion } from "../../thread-files.ts";

export interface DiskWorkerData extends DiskOptions {
  /** The version of the package that starts the thread. */
  readonly version: string;
  /** Shared memory of the request channel. */
  readonly memory: SharedArrayBuffer;
}

/** The thread's first message, which reports whether the directory could be locked. */
export type DiskWorkerGreeting = { readonly kind: "ready" } | { readonly kind: "refused"; readonly error: WireError };

/** How long the thread waits on the futex word before it returns to its event loop. */
const BELL_WAIT_MS = 20;
/** The thread yields to its event loop at least this often. */
const BUSY_MS_MAX = 100;
/**
 * How long the disk waits for a free file descriptor. To the node this looks like a slow disk: a
 * leader transfers leadership, and calls wait until they time out. Everything resumes once a
 * descriptor is free.
 */
const PATIENCE_MS = 60_000;
/** Idle time after which the thread starts background work. */
const IDLE_MS = 2;
/**
 * Delay before checking for background work again, if there was none and only appends have arrived
 * since. Otherwise each write on a quiet node would wake the thread twice.
 */
const IDLE_AGAIN_MS = 50;

// If this rejects, the thread exits with that error.
if (parentPort !== null) void serve(parentPort, workerData as DiskWorkerData);

async function serve(port: NonNullable<typeof parentPort>, data: DiskWorkerData): Promise<void> {
  const fileSystem = createNodeFileSystem({ sync: !data.unsafeNoFsync, patienceMs: PATIENCE_MS });
  let opened: Awaited<ReturnType<typeof openDiskServer>>;
  try {
    checkThreadVersion(data.version);
    opened = await openDiskServer(data, fileSystem, (progress) => port.postMessage({ id: 0, progress } satisfies DiskReply));
  } catch (error) {
    if (!EngineError.is(error) && !(error instanceof InvariantError)) throw error;
    port.postMessage({ kind: "refused", error: toWire(asEngineError(error)) } satisfies DiskWorkerGreeting);
    return;
  }
  const { server, lock } = opened;
  const answer = (reply: DiskReply): void => port.postMessage(packReply(reply), transferable(reply.value));
  const queue = new DiskQueue(server, answer, () => {
    if (!scheduled) run();
  });
  let closed = false;
  let scheduled = false;
  let idleWorkAt = 0;

  const requests = new RequestReceiver({
    memory: data.memory,
    nextMessage: () => receiveMessageOnPort(port)!.message as DiskMessage,
    onRequest: (request: DiskRequest) => {
      queue.push(request);
      if (request.kind !== "append") idleWorkAt = 0;
      closed ||= request.kind === "close";
    },
  });
  const run = (): void => {
    scheduled = false;
    const until = performance.now() + BUSY_MS_MAX;
    for (let idle = false; ;) {
      requests.receive();
      if (queue.runOne()) {
        idle = false;
      } else if (queue.isWaiting) {
        // A custom store needs the event loop to make progress. The next message wakes this loop
        // again.
        if (requests.leave()) return;
      } else if (closed) {
        lock.release();
        port.close();
        return;
      } else if (!idle) {
        idle = !requests.wait(Math.max(IDLE_MS, idleWorkAt - performance.now()));
      } else if (!queue.runIdle()) {
        queue.tellSize();
        idleWorkAt = performance.now() + IDLE_AGAIN_MS;
        if (!requests.wait(BELL_WAIT_MS) && requests.leave()) return;
      }
      if (performance.now() > until) {
        scheduled = true;
        setImmediate(run);
        return;
      }
    }
  };
  setInterval(() => {
    if (!closed && !scheduled && !queue.isWaiting) queue.runIdle();
  }, LOOK_MS).unref();
  port.on("message", (message: DiskMessage) => {
    requests.onMessage(message);
    if (!scheduled) run();
  });
  port.postMessage({ kind: "ready" } satisfies DiskWorkerGreeting);
}

/** Returns the buffers that a reply transfers instead of copying. */
function transferable(value: DiskValue): Transferable[] {
  if (value instanceof Uint8Array) return [whole(value)];
  if (typeof value === "object" && value !== null && "log" in value && value.log !== undefined) return value.log.tail.map(whole);
  return [];
}

function whole(bytes: Uint8Array): ArrayBuffer {
  const { buffer } = bytes;
  // The buffer may be larger than the page. All of it is reused for a later page.
  assert(buffer instanceof ArrayBuffer && bytes.byteOffset === 0, "a response owns its buffer");
  return buffer;
}
