/**
 * The disk thread. It runs a disk server on the real file system: it answers the requests that have
 * come, and then waits for more. Its file calls are synchronous. So they never wait behind the
 * application's calls in libuv's thread pool, and a slow disk blocks only this thread. The thread
 * also holds the lock of the data directory.
 *
 * While requests keep coming, the thread waits for a counter in shared memory (the bell), because
 * that wakes it sooner than a message. After a short time without requests, it returns to its event
 * loop. There it can answer other processes that find the directory locked.
 */
import { parentPort, receiveMessageOnPort, workerData, type Transferable } from "node:worker_threads";
import { EngineError, assertInvariant, toWire, type WireError } from "../../errors.ts";
import { createNodeFileSystem } from "../../host/node-file-system.ts";
import type { DiskReply, DiskRequest, DiskValue } from "./disk-protocol.ts";
import { DiskQueue, LOOK_MS } from "./disk-queue.ts";
import { openDiskServer, type DiskOptions } from "./open-disk-server.ts";
import { checkThreadVersion } from "../../thread-files.ts";

export interface DiskWorkerData extends DiskOptions {
  /** The version of the package that starts the thread. */
  readonly version: string;
  /** Counts the requests that were sent. */
  readonly bell: Int32Array;
}

/** The first message of the thread. It says whether the directory could be locked. */
export type DiskWorkerGreeting = { readonly kind: "ready" } | { readonly kind: "refused"; readonly error: WireError };

/** How long the thread waits for the bell before it returns to its event loop. */
const BELL_WAIT_MS = 20;
/** The event loop gets a turn at least this often. */
const BUSY_MS_MAX = 100;
/**
 * How long the disk waits for a free file descriptor. To the node this looks like a slow disk. A
 * leader hands over, and calls wait until their timeout. Everything goes on when a descriptor is
 * free.
 */
const PATIENCE_MS = 60_000;
/** After this time without requests, the thread does work for which nobody waits. */
const IDLE_MS = 2;

// If this rejects, the thread ends with that error.
if (parentPort !== null) void serve(parentPort, workerData as DiskWorkerData);

async function serve(port: NonNullable<typeof parentPort>, data: DiskWorkerData): Promise<void> {
  const fileSystem = createNodeFileSystem({ sync: !data.unsafeNoFsync, patienceMs: PATIENCE_MS });
  const { bell } = data;
  let opened: Awaited<ReturnType<typeof openDiskServer>>;
  try {
    checkThreadVersion(data.version);
    opened = await openDiskServer(data, fileSystem, (progress) => port.postMessage({ id: 0, progress } satisfies DiskReply));
  } catch (error) {
    if (!EngineError.is(error)) throw error;
    port.postMessage({ kind: "refused", error: toWire(error) } satisfies DiskWorkerGreeting);
    return;
  }
  const { server, lock } = opened;
  const answer = (reply: DiskReply): void => port.postMessage(reply, transferable(reply.value));
  const queue = new DiskQueue(server, answer, () => {
    if (!scheduled) run();
  });
  let closed = false;
  let scheduled = false;

  const push = (request: DiskRequest): void => {
    queue.push(request);
    closed ||= request.kind === "close";
  };
  const run = (): void => {
    scheduled = false;
    const until = performance.now() + BUSY_MS_MAX;
    for (let idle = false; ;) {
      const seen = Atomics.load(bell, 0);
      for (let got = receiveMessageOnPort(port); got !== undefined; got = receiveMessageOnPort(port))
        push(got.message as DiskRequest);
      if (queue.runOne()) {
        idle = false;
      } else if (queue.isWaiting) {
        // A user's own store needs the event loop to go on. The next message wakes this loop again.
        return;
      } else if (closed) {
        lock.release();
        port.close();
        return;
      } else if (!idle) {
        idle = Atomics.wait(bell, 0, seen, IDLE_MS) === "timed-out";
      } else if (!queue.runIdle()) {
        queue.tellSize();
        if (Atomics.wait(bell, 0, seen, BELL_WAIT_MS) === "timed-out") return;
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
  port.on("message", (request: DiskRequest) => {
    push(request);
    if (!scheduled) run();
  });
  port.postMessage({ kind: "ready" } satisfies DiskWorkerGreeting);
}

/** Returns the buffers that a reply hands over instead of copying them. */
function transferable(value: DiskValue): Transferable[] {
  if (value instanceof Uint8Array) return [whole(value)];
  if (typeof value === "object" && value !== null && "log" in value && value.log !== undefined) return value.log.tail.map(whole);
  return [];
}

function whole(bytes: Uint8Array): ArrayBuffer {
  const { buffer } = bytes;
  // The buffer may be longer than the page. Its whole memory is used again for a later page.
  assertInvariant(buffer instanceof ArrayBuffer && bytes.byteOffset === 0, "an answer has a buffer of its own");
  return buffer;
}
