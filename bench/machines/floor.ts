/**
 * What one caller's call costs at best with our threads, as a member of comparison.ts. It passes through the same threads,
 * sockets and syncs as ours, but has no Raft, encoding or data. The first member leads, and the third stays idle.
 *
 *   read    caller -> node -> follower's node -> node -> caller
 *   write   the same, but each node also waits for its disk thread to write and sync a block
 */
import { once } from "node:events";
import { fdatasyncSync, mkdirSync, openSync, writeSync } from "node:fs";
import { connect, createServer, type Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { isMainThread, parentPort, Worker, workerData } from "node:worker_threads";
import { serveLoads } from "./load.ts";

const [READ, WRITE] = [0, 1];
const MESSAGES = [Buffer.alloc(64, READ), Buffer.alloc(128, WRITE)] as const;
const BLOCK = Buffer.alloc(512, 1);
const LOG_BYTES = 16 << 20;

interface NodeStart {
  readonly directory: string;
  readonly isLeader: boolean;
  /** The second member's, on which it listens. */
  readonly port: number;
}

interface DiskStart {
  readonly directory: string;
  /** Counts the writes, and is the futex word. */
  readonly requests: Int32Array;
}

async function runCaller(): Promise<void> {
  const [directory, address, list] = process.argv.slice(2) as [string, string, string];
  const [leader, follower] = list.split(",");
  const start: NodeStart = { directory, isLeader: address === leader, port: Number(follower!.split(":")[1]) };
  const node =
    address === leader || address === follower ? new Worker(new URL(import.meta.url), { workerData: start }) : undefined;
  if (node !== undefined) await once(node, "message");
  let respond: () => void;
  node?.on("message", () => respond());
  await serveLoads({
    isLeader: () => start.isLeader,
    createCall: (operation) => () =>
      new Promise<void>((resolve) => {
        respond = resolve;
        node!.postMessage(operation === "write" ? WRITE : READ, []);
      }),
  });
  await node?.terminate();
}

async function runNode({ directory, isLeader, port }: NodeStart): Promise<void> {
  const requests = new Int32Array(new SharedArrayBuffer(4));
  const disk = new Worker(new URL(import.meta.url), { workerData: { directory, requests } satisfies DiskStart });
  const startSync = (): void => {
    Atomics.add(requests, 0, 1);
    Atomics.notify(requests, 0);
  };
  await once(disk, "message");
  if (isLeader) {
    const socket = await dial(port);
    let pending = 0;
    const onDone = (): void => void (--pending === 0 && parentPort!.postMessage(0, []));
    socket.on("data", onDone);
    disk.on("message", onDone);
    parentPort!.on("message", (operation: 0 | 1) => {
      pending = operation === WRITE ? 2 : 1;
      socket.write(MESSAGES[operation]);
      if (operation === WRITE) startSync();
    });
  } else {
    const server = createServer({ noDelay: true }, (socket) => {
      const acknowledge = (): void => void socket.write(MESSAGES[0]);
      socket.on("data", (message: Buffer) => (message[0] === WRITE ? startSync() : acknowledge()));
      socket.on("error", () => {}); // The leader has been killed.
      disk.on("message", acknowledge);
    });
    await once(server.listen(port, "127.0.0.1"), "listening");
  }
  parentPort!.postMessage(0, []);
}

async function dial(port: number): Promise<Socket> {
  for (;;) {
    const socket = connect({ port, host: "127.0.0.1", noDelay: true });
    try {
      await once(socket, "connect");
      return socket;
    } catch {
      await sleep(50); // The follower is not listening yet.
    }
  }
}

function runDisk({ directory, requests }: DiskStart): void {
  mkdirSync(directory);
  const log = openSync(`${directory}/log`, "w");
  writeSync(log, Buffer.alloc(LOG_BYTES));
  fdatasyncSync(log);
  for (let done = 0; ; done++) {
    parentPort!.postMessage(0, []);
    Atomics.wait(requests, 0, done);
    writeSync(log, BLOCK, 0, BLOCK.length, (done * BLOCK.length) % LOG_BYTES);
    fdatasyncSync(log);
  }
}

if (isMainThread) await runCaller();
else if ("requests" in workerData) runDisk(workerData as DiskStart);
else await runNode(workerData as NodeStart);
