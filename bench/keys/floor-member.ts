/**
 * One process of the floor, a baseline that does only the work that no replicated store can avoid.
 *
 * Writes are batched per event-loop iteration. Each batch is sent to two followers, and all three
 * processes write and sync it with group commit. A write is acknowledged once it is durable on two
 * of the three. Linearizable reads are batched the same way and served after one quorum round trip,
 * without disk I/O. There are no terms, elections, threads, history or recovery.
 *
 *   node floor-member.ts DIRECTORY follower
 *   node floor-member.ts DIRECTORY leader PORT PORT
 */
import { once } from "node:events";
import fs from "node:fs";
import net from "node:net";
import path from "node:path";
import { crc32 } from "node:zlib";
import { serveCommands } from "../../test/support/process-cluster.ts";
import { APPEND, countFrame, onFrames, ROUND } from "./floor-frame.ts";
import { keyIndex, createKeys, runLoad } from "../harness/load.ts";
import { cpuUs, VALUE_BYTES, type Request } from "../harness/protocol.ts";

const LOG_BYTES = 64 << 20;
const KEY_BYTES = 8;
const RECORD_BYTES = 4 + KEY_BYTES + VALUE_BYTES;

const isFollower = process.argv[3] === "follower";
const directory = process.argv[2] ?? ".";
const state = new Map<string, Buffer>();

/**
 * Opens a log with group commit: all buffers that arrive during a sync share the next one.
 * `onDurable` is called with the number of buffers that have reached the disk.
 */
function openLog(name: string, onDurable: (buffers: number) => void): (bytes: Buffer) => void {
  const file = fs.openSync(path.join(directory, name), "w");
  fs.writeSync(file, Buffer.alloc(LOG_BYTES));
  fs.fsyncSync(file);
  let pending: Buffer[] = [];
  let busy = false;
  let position = 0;
  const commit = (): void => {
    if (busy || pending.length === 0) return;
    busy = true;
    const group = pending;
    pending = [];
    let bytes = 0;
    for (const buffer of group) {
      crc32(buffer);
      bytes += buffer.length;
    }
    if (position + bytes > LOG_BYTES) position = 0;
    fs.writev(file, group, position, (writeError) => {
      if (writeError !== null) throw writeError;
      fs.fdatasync(file, (syncError) => {
        if (syncError !== null) throw syncError;
        busy = false;
        onDurable(group.length);
        commit();
      });
    });
    position += bytes;
  };
  return (bytes) => {
    pending.push(bytes);
    commit();
  };
}

async function follow(): Promise<void> {
  const server = net.createServer({ noDelay: true }, (socket) => {
    // Opened on the first append, since a read-only connection needs no log.
    let append: ((bytes: Buffer) => void) | undefined;
    onFrames(socket, (kind, body) => {
      if (kind === ROUND) {
        socket.write(countFrame(ROUND, 1));
        return;
      }
      const batch = Buffer.from(body);
      append ??= openLog(`log-${process.pid}`, (buffers) => socket.write(countFrame(APPEND, buffers)));
      append(batch);
      for (let offset = 0; offset < batch.length; offset += RECORD_BYTES) {
        state.set(
          batch.toString("latin1", offset + 4, offset + 4 + KEY_BYTES),
          batch.subarray(offset + 4 + KEY_BYTES, offset + RECORD_BYTES),
        );
      }
    });
  });
  const listen = (): Promise<unknown> => once(server.listen(0, "127.0.0.1"), "listening");
  await serveCommands(listen, async (request: Request) => {
    if (request.kind === "port") return (server.address() as net.AddressInfo).port;
    return request.kind === "cpu" ? { cpuUs: cpuUs() } : { isLeader: false };
  });
}

interface Write {
  readonly key: string;
  readonly value: Buffer;
  readonly resolve: () => void;
}

interface Read {
  readonly key: string;
  readonly resolve: (value: Buffer | undefined) => void;
}

async function lead(ports: readonly number[]): Promise<void> {
  const sockets = await Promise.all(
    ports.map(
      (port) =>
        new Promise<net.Socket>((resolve, reject) => {
          const socket = net.connect({ port, host: "127.0.0.1", noDelay: true }, () => resolve(socket));
          socket.on("error", reject);
        }),
    ),
  );

  /** Placeholders that replace completed write and read batches so that those can be garbage collected. */
  const releasedWrites: Write[] = [];
  const releasedReads: Read[] = [];

  const durableOn = [0, 0, 0];
  const batches: Write[][] = [];
  let committed = 0;
  const commit = (): void => {
    const majority = durableOn.toSorted((a, b) => b - a)[1] ?? 0;
    for (; committed < majority; committed += 1) {
      for (const write of batches[committed] ?? []) {
        state.set(write.key, write.value);
        write.resolve();
      }
      batches[committed] = releasedWrites;
    }
  };

  const rounds: Read[][] = [];
  const roundsByFollower = [0, 0];
  let confirmed = 0;
  const confirm = (): void => {
    // This process plus one follower is a quorum.
    for (const reached = Math.max(...roundsByFollower); confirmed < reached; confirmed += 1) {
      for (const read of rounds[confirmed] ?? []) read.resolve(state.get(read.key));
      rounds[confirmed] = releasedReads;
    }
  };

  sockets.forEach((socket, i) => {
    onFrames(socket, (kind, body) => {
      if (kind === ROUND) {
        roundsByFollower[i] = (roundsByFollower[i] ?? 0) + 1;
        confirm();
      } else {
        durableOn[i + 1] = (durableOn[i + 1] ?? 0) + body.readUInt32LE(0);
        commit();
      }
    });
  });
  const append = openLog("log-leader", (buffers) => {
    durableOn[0] = (durableOn[0] ?? 0) + buffers;
    commit();
  });

  let writes: Write[] = [];
  let reads: Read[] = [];
  let scheduled = false;
  const flush = (): void => {
    scheduled = false;
    if (writes.length > 0) {
      const batch = writes;
      writes = [];
      const bytes = Buffer.allocUnsafe(5 + batch.length * RECORD_BYTES);
      bytes.writeUInt32LE(bytes.length - 4, 0);
      bytes.writeUInt8(APPEND, 4);
      let offset = 5;
      for (const { key, value } of batch) {
        bytes.writeUInt32LE(RECORD_BYTES - 4, offset);
        bytes.write(key, offset + 4, "latin1");
        value.copy(bytes, offset + 4 + KEY_BYTES);
        offset += RECORD_BYTES;
      }
      batches.push(batch);
      for (const socket of sockets) socket.write(bytes);
      append(bytes.subarray(5));
    }
    if (reads.length > 0) {
      rounds.push(reads);
      reads = [];
      for (const socket of sockets) socket.write(countFrame(ROUND, 1));
    }
  };
  const schedule = (): void => {
    if (scheduled) return;
    scheduled = true;
    setImmediate(flush);
  };
  const put = (key: string, value: Buffer): Promise<void> =>
    new Promise((resolve) => {
      writes.push({ key, value, resolve });
      schedule();
    });
  const get = (key: string): Promise<Buffer | undefined> =>
    new Promise((resolve) => {
      reads.push({ key, resolve });
      schedule();
    });

  const value = Buffer.alloc(VALUE_BYTES, 3);
  let keys = createKeys(1);
  const handleRequest = async (request: Request): Promise<unknown> => {
    switch (request.kind) {
      case "cpu":
        return { cpuUs: cpuUs() };
      case "leader":
        return { isLeader: true };
      case "fill":
        keys = createKeys(request.keys);
        await Promise.all(keys.map((key) => put(key, value)));
        return {};
      case "load": {
        const key = (client: number, count: number): string => keys[keyIndex(client, count, request.keys)] ?? "";
        return runLoad(
          request,
          request.operation === "put"
            ? (client, count) => put(key(client, count), value)
            : (client, count) => get(key(client, count)),
        );
      }
      default:
        return {};
    }
  };
  await serveCommands(async () => {}, handleRequest);
}

if (isFollower) await follow();
else await lead(process.argv.slice(4).map(Number));
