/**
 * The hop floor: the bare cost of fetching 256-byte values from another thread in the same process.
 * All reads of an event-loop iteration share one request buffer and one response buffer, and each
 * value is copied out for its caller.
 *
 * Given the ports of the floor's followers, each buffer also takes a quorum round trip. That is the
 * minimum cost of a linearizable read in an engine that runs on its own thread.
 */
import net from "node:net";
import { isMainThread, parentPort, Worker, workerData } from "node:worker_threads";
import { countFrame, onFrames, ROUND } from "./floor-frame.ts";
import { keyIndex, createKeys, runLoad, type LoadResult } from "./load.ts";
import { VALUE_BYTES } from "./protocol.ts";

const KEY_BYTES = 8;

interface Setup {
  readonly keys: number;
  readonly ports: readonly number[];
}

export async function measureHop(
  load: { readonly clients: number; readonly seconds: number; readonly keys: number },
  ports: readonly number[] = [],
): Promise<LoadResult> {
  const worker = new Worker(new URL(import.meta.url), { workerData: { keys: load.keys, ports } satisfies Setup, execArgv: [] });
  const keys = createKeys(load.keys).map((key) => Buffer.from(key, "latin1"));
  const inFlight: ((value: Uint8Array) => void)[][] = [];
  let waiting: ((value: Uint8Array) => void)[] = [];
  let requestedKeys: Buffer[] = [];
  await new Promise((resolve) => worker.once("message", resolve));
  worker.on("message", (reply: ArrayBuffer) => {
    let offset = 0;
    for (const resolve of inFlight.shift() ?? []) {
      resolve(new Uint8Array(reply.slice(offset, offset + VALUE_BYTES)));
      offset += VALUE_BYTES;
    }
  });
  const flush = (): void => {
    const bytes = new Uint8Array(requestedKeys.length * KEY_BYTES);
    requestedKeys.forEach((key, i) => bytes.set(key, i * KEY_BYTES));
    inFlight.push(waiting);
    waiting = [];
    requestedKeys = [];
    worker.postMessage(bytes.buffer, [bytes.buffer]);
  };
  const get = (key: Buffer): Promise<Uint8Array> =>
    new Promise((resolve) => {
      if (requestedKeys.length === 0) setImmediate(flush);
      requestedKeys.push(key);
      waiting.push(resolve);
    });
  const fallbackKey = Buffer.alloc(KEY_BYTES);
  const result = await runLoad(load, (client, count) => get(keys[keyIndex(client, count, load.keys)] ?? fallbackKey));
  await worker.terminate();
  return result;
}

async function serveReads(port: NonNullable<typeof parentPort>): Promise<void> {
  const { keys, ports } = workerData as Setup;
  const state = new Map<string, Uint8Array>();
  for (const key of createKeys(keys)) state.set(key, new Uint8Array(VALUE_BYTES).fill(3));
  const respond = (buffer: ArrayBuffer): void => {
    const requestedKeys = Buffer.from(buffer);
    const reply = new Uint8Array((requestedKeys.length / KEY_BYTES) * VALUE_BYTES);
    for (let offset = 0; offset < requestedKeys.length; offset += KEY_BYTES) {
      const value = state.get(requestedKeys.toString("latin1", offset, offset + KEY_BYTES));
      if (value !== undefined) reply.set(value, (offset / KEY_BYTES) * VALUE_BYTES);
    }
    port.postMessage(reply.buffer, [reply.buffer]);
  };
  const rounds: ArrayBuffer[] = [];
  const reached = ports.map(() => 0);
  let confirmed = 0;
  const sockets = await Promise.all(
    ports.map(
      (followerPort, i) =>
        new Promise<net.Socket>((resolve) => {
          const socket = net.connect({ port: followerPort, host: "127.0.0.1", noDelay: true }, () => resolve(socket));
          onFrames(socket, () => {
            reached[i] = (reached[i] ?? 0) + 1;
            // This process plus one follower is a quorum.
            for (const highest = Math.max(...reached); confirmed < highest; confirmed += 1) {
              const buffer = rounds.shift();
              if (buffer !== undefined) respond(buffer);
            }
          });
        }),
    ),
  );
  port.on("message", (buffer: ArrayBuffer) => {
    if (sockets.length === 0) return respond(buffer);
    rounds.push(buffer);
    for (const socket of sockets) socket.write(countFrame(ROUND, 1));
  });
  port.postMessage("ready");
}

if (!isMainThread && parentPort !== null) await serveReads(parentPort);
