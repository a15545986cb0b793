/**
 * Attacks a process limited to 300 MB. Clients make the server buffer as much as they can, and its
 * limits must scale with the available memory. Each attack counts what it observed from the server,
 * so that one rejected outright does not pass as one survived.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { connect as connectHttp2, type ClientHttp2Session } from "node:http2";
import { connect, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import { WebSocket } from "ws";
import { encodeProto } from "../../src/wire/codec/message-codec.ts";
import { BATCH_PREFIX_BYTES } from "../../src/core/batch.ts";
import { CommandBatch } from "../../src/core/kv/commands/command.ts";
import { packTxn } from "../../src/core/kv/commands/txn-codec.ts";
import { firstIfShort, IS_SHORT } from "../support/depth.ts";
import { ROOT } from "../support/paths.ts";
import { strippedProgram } from "../support/stripped-program.ts";

const LIMIT_MB = 300;
const CONNECTIONS = 30;
const CALLS = 8;
/** Number of connections for attacks that make one call per connection. */
const MANY_CONNECTIONS = 1_000;
const skip = process.platform === "linux" ? false : "peak memory usage is only available on Linux";

/** Starts the application and stops it when the test ends. */
async function start(context: TestContext, dataDir = "memory:"): Promise<{ readonly address: string; peakMb(): number }> {
  // The young generation takes three semispaces. By default, their size follows the machine's memory, and not this limit.
  const limits = [`--max-old-space-size=${LIMIT_MB - 48}`, "--max-semi-space-size=16"];
  const child = spawn(process.execPath, [...limits, ...strippedProgram("test/server/low-memory-process.ts"), dataDir], {
    cwd: ROOT,
    stdio: ["ignore", "pipe", "inherit"],
  });
  const closed = once(child, "close");
  context.after(async () => {
    child.kill("SIGKILL");
    await closed;
  });
  const [firstOutput] = (await once(child.stdout, "data")) as [Buffer];
  const status = `/proc/${child.pid}/status`;
  return {
    address: String(firstOutput).trim(),
    peakMb: () => Number(/VmHWM:\s+(\d+) kB/.exec(readFileSync(status, "utf8"))![1]) / 1024,
  };
}

/** Encodes a length-prefixed gRPC message. */
function framed(message: Uint8Array): Buffer {
  const prefix = Buffer.alloc(5);
  prefix.writeUInt32BE(message.length, 1);
  return Buffer.concat([prefix, message]);
}

function open(context: TestContext, address: string, initialWindowSize: number): ClientHttp2Session {
  const session = connectHttp2(`http://${address}`, { settings: { initialWindowSize } });
  session.on("error", () => {});
  context.after(() => session.destroy());
  return session;
}

/** What an attack's clients have observed from the server. */
class Observations {
  /** Number of responses that have started but are unread. */
  responses = 0;
  /** Number of calls and connections that the server rejected or closed to stay within its limits. */
  rejections = 0;
}

/**
 * An attack may return a function, called at the end, that returns how many clients got a response
 * or a rejection.
 */
type Attack = (context: TestContext, address: string, observed: Observations) => (() => Promise<number> | number) | void;

/** Minimum number of pending responses. The server builds only a few large ones at a time. */
const RESPONSES_MIN = 3;
/** How long clients wait for a response once they resume reading, in seconds. */
const READ_SECONDS = 15;
/** Anything smaller is an error or just response headers. */
const RESPONSE_BYTES = 50_000;

/** The gRPC status code for an exceeded limit. */
const RESOURCE_EXHAUSTED = "8";

function sendCall(
  session: ClientHttp2Session,
  path: string,
  bytes: Buffer,
  { observed, isComplete = true }: { readonly observed: Observations; readonly isComplete?: boolean },
): void {
  const stream = session.request({ ":method": "POST", ":path": path, "content-type": "application/grpc", te: "trailers" });
  // The server rejects the stream with ENHANCE_YOUR_CALM.
  stream.on("error", () => observed.rejections++);
  stream.on("response", (headers) => {
    if (headers["grpc-status"] === undefined) observed.responses++;
    else if (headers["grpc-status"] === RESOURCE_EXHAUSTED) observed.rejections++;
  });
  stream.write(bytes);
  if (isComplete) stream.end();
}

interface FloodOptions {
  readonly connections?: number;
  readonly calls?: number;
  readonly isComplete?: boolean;
}

/** Returns an attack whose clients repeat one call and never read the responses. */
function floodGrpc(
  path: string,
  message: readonly number[] | Uint8Array,
  { connections = CONNECTIONS, calls = CALLS, isComplete = true }: FloodOptions = {},
): Attack {
  return (context, address, observed) => {
    for (let i = 0; i < connections; i++) {
      const session = open(context, address, 0);
      for (let call = 0; call < calls; call++) sendCall(session, path, framed(Buffer.from(message)), { observed, isComplete });
    }
  };
}

/** Waits until enough clients have received something, and returns how many. */
async function waitForResponses(count: () => number): Promise<number> {
  for (let seconds = 0; count() < RESPONSES_MIN && seconds < READ_SECONDS; seconds++) await setTimeout(1_000);
  return count();
}

interface Http1FloodOptions extends FloodOptions {
  /** Minimum number of bytes that count as a response. */
  readonly responseBytes?: number;
}

/** Returns an HTTP/1.1 attack whose clients pipeline one request repeatedly and read nothing. */
function floodHttp1(
  request: string,
  { connections = CONNECTIONS, calls = CALLS, responseBytes = RESPONSE_BYTES }: Http1FloodOptions = {},
): Attack {
  return (context, address) => {
    const [host, port] = address.split(":") as [string, string];
    const sockets = Array.from({ length: connections }, (): Socket => {
      const socket = connect(Number(port), host);
      socket.on("error", () => {}).pause();
      context.after(() => socket.destroy());
      socket.write(request.repeat(calls));
      return socket;
    });
    return async () => {
      for (const socket of sockets) socket.resume();
      return waitForResponses(() => sockets.filter(({ bytesRead, destroyed }) => destroyed || bytesRead >= responseBytes).length);
    };
  };
}

const get = (path: string): string => `GET ${path} HTTP/1.1\r\nHost: localhost\r\n\r\n`;
const post = (path: string, body: string): string =>
  `POST ${path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: ${body.length}\r\n\r\n${body}`;

/** The `key` and `range_end` fields that select all keys in most requests. */
const ALL_KEYS = [0x0a, 1, 0, 0x12, 1, 0];
/**
 * The fields for the keys from k1 up to k11. They total 1.2 MB, so several such ranges fit in a
 * write batch's response.
 */
const MANY_KEYS = [0x0a, 2, 0x6b, 0x31, 0x12, 3, 0x6b, 0x31, 0x31];
const ONE_KEY = [0x0a, 2, 0x6b, 0x31];
const READ = [0x12, 2 + MANY_KEYS.length, 0x0a, MANY_KEYS.length, ...MANY_KEYS];
/** These reads total 7 MB, which fills a batch's response. */
const READ_SIX = Array.from({ length: 6 }, () => READ).flat();
const PUT = [0x12, 5, 0x12, 3, 0x0a, 1, 0x78];
const READ_JSON = { request_range: { key: btoa("k1"), range_end: btoa("k11") } };
const TXN_JSON = JSON.stringify({
  success: [{ request_put: { key: btoa("x") } }, ...Array.from({ length: 6 }, () => READ_JSON)],
});
const ALL_JSON = JSON.stringify({ key: "AA==", range_end: "AA==" });

/** Encodes a field. The tag must have the length-delimited wire type. */
function field(tag: number, content: Uint8Array): Buffer {
  const length: number[] = [];
  let rest = content.length;
  for (; rest > 127; rest >>>= 7) length.push((rest & 127) | 128);
  return Buffer.concat([Buffer.from([tag, ...length, rest]), content]);
}

/** A name just under the maximum length. */
const LONG_NAME = Buffer.alloc(32_000, "n");
/** Number of long-name calls per connection. */
const LONG_NAME_CALLS = 70;

/** One lease holds a lock with a long name, and another requests it repeatedly. */
function waitForLock(context: TestContext, address: string, observed: Observations): () => number {
  const lock = (lease: number): Buffer => framed(Buffer.concat([field(0x0a, LONG_NAME), Buffer.from([0x10, lease])]));
  const run = async (): Promise<void> => {
    for (const ID of [7, 8]) {
      await fetch(`http://${address}/v3/lease/grant`, { method: "POST", body: JSON.stringify({ ID, TTL: 10_000 }) });
    }
    for (let i = 0; i < CONNECTIONS; i++) {
      const session = open(context, address, 65_535);
      for (let call = 0; call < LONG_NAME_CALLS; call++)
        sendCall(session, "/v3lockpb.Lock/Lock", lock(call === 0 ? 7 : 8), { observed });
    }
  };
  run().catch(() => {});
  return () => observed.rejections;
}

/**
 * Paces the calls so that the server sees few per event-loop tick. This spreads them over many
 * batches, each of which may have a large response.
 */
function floodPaced(path: string, message: readonly number[]): Attack {
  return (context, address, observed) => {
    const sessions = Array.from({ length: CONNECTIONS }, () => open(context, address, 0));
    const run = async (): Promise<void> => {
      for (let call = 0; call < CONNECTIONS * CALLS; call++) {
        sendCall(sessions[call % CONNECTIONS]!, path, framed(Buffer.from(message)), { observed });
        await setTimeout(1);
      }
    };
    run().catch(() => {});
  };
}

/** Returns operations with large reads inside nested transactions. */
function nested(depth: number): Buffer {
  return depth === 0 ? Buffer.from(READ_SIX) : field(0x12, field(0x22, nested(depth - 1)));
}

/** Attaches 6 MB of keys to a lease and requests them repeatedly. */
function floodLeaseKeys(context: TestContext, address: string, observed: Observations): void {
  const send = (path: string, body: object): Promise<Response> =>
    fetch(`http://${address}/v3/${path}`, { method: "POST", body: JSON.stringify(body) });
  const run = async (): Promise<void> => {
    await send("lease/grant", { ID: 7, TTL: 10_000 });
    for (let i = 0; i < 190; i++) await send("kv/put", { key: btoa(`${i}${LONG_NAME.toString()}`), lease: 7 });
    floodGrpc("/etcdserverpb.Lease/LeaseTimeToLive", [0x08, 7, 0x10, 1])(context, address, observed);
  };
  run().catch(() => {});
}

/** Writes and deletes large values without ever reading the previous values. */
function deleteAll(context: TestContext, address: string, observed: Observations): void {
  const body = new Uint8Array(150_000);
  for (let i = 0; i < CONNECTIONS; i++) {
    const session = open(context, address, 0);
    const key = `d${String.fromCharCode(0x61 + i)}`;
    const [first, last] = [...key].map((c) => c.charCodeAt(0)) as [number, number];
    const deletion = framed(Buffer.from([0x0a, 2, first, last, 0x12, 2, first, last + 1, 0x18, 1]));
    const run = async (): Promise<void> => {
      for (let call = 0; call < CALLS; call++) {
        await fetch(`http://${address}/kv/${key}`, { method: "PUT", body });
        sendCall(session, "/etcdserverpb.KV/DeleteRange", deletion, { observed });
      }
    };
    run().catch(() => {});
  }
}

const ATTACKS: Readonly<Record<string, Attack>> = {
  "requests that lack their last byte": (context, address, observed) => {
    const put = framed(Buffer.alloc(2_000_000)).subarray(0, -1);
    const sessions = Array.from({ length: CONNECTIONS }, () => {
      const session = open(context, address, 65_535);
      for (let call = 0; call < CALLS; call++) sendCall(session, "/etcdserverpb.KV/Put", put, { observed, isComplete: false });
      return session;
    });
    return () => sessions.filter((session) => session.destroyed || session.socket.bytesWritten >= RESPONSE_BYTES).length;
  },
  "requests over HTTP/1.1 that lack their last byte": floodHttp1(
    `POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2000000\r\n\r\n${" ".repeat(1_999_999)}`,
    { connections: CONNECTIONS * CALLS, calls: 1, responseBytes: 1 },
  ),
  "unread responses": floodGrpc("/etcdserverpb.KV/Range", ALL_KEYS),
  "one response on each of very many connections": floodGrpc("/etcdserverpb.KV/Range", ALL_KEYS, {
    connections: MANY_CONNECTIONS,
    calls: 1,
  }),
  "streamed responses on very many connections": floodGrpc("/etcdserverpb.KV/RangeStream", ALL_KEYS, {
    connections: MANY_CONNECTIONS / 2,
    calls: 1,
  }),
  "large values, requested individually": floodGrpc("/etcdserverpb.KV/Range", ONE_KEY, { connections: 10, calls: 1_000 }),
  "transactions with large reads": floodGrpc("/etcdserverpb.KV/Txn", READ),
  "write transactions with large reads": floodGrpc("/etcdserverpb.KV/Txn", [...PUT, ...READ]),
  "transactions that write, each in a batch of its own": floodPaced("/etcdserverpb.KV/Txn", [...PUT, ...READ_SIX]),
  "nested transactions that write": floodPaced("/etcdserverpb.KV/Txn", [...PUT, ...nested(14)]),
  "write transactions with large reads over HTTP/1.1": floodHttp1(post("/v3/kv/txn", TXN_JSON), {
    connections: CONNECTIONS * CALLS,
    calls: 1,
    responseBytes: 1,
  }),
  "connect() batches in which every write reads a value": (context, address, observed) => {
    const key = Uint8Array.of(0x76);
    const batch = new CommandBatch();
    batch.put(key, new Uint8Array(2_900));
    while (batch.count < 1_024) batch.txn(packTxn({ compare: [], success: [{ kind: "get", key }], failure: [] }));
    const write = { commands: batch.finish().subarray(BATCH_PREFIX_BYTES) };
    const requests = Array.from({ length: 20 }, (_, index) =>
      framed(encodeProto("d_engine.remote.Request", { id: index + 1, timeout_ms: 60_000, write })),
    );
    for (let i = 0; i < CONNECTIONS; i++)
      sendCall(open(context, address, 0), "/d_engine.remote.Remote/Calls", Buffer.concat(requests), {
        observed,
        isComplete: false,
      });
  },
  "the keys of a lease": floodLeaseKeys,
  "deletions with all previous values": deleteAll,
  "scans of d-engine's own protocol": floodGrpc("/d_engine.client.RaftClientService/HandleClientScan", [0x12, 1, 0x6b]),
  "pipelined lists over HTTP/1.1": floodHttp1(get("/kv/?prefix")),
  "lists over HTTP/1.1 for very many connections": floodHttp1(get("/kv/?prefix"), { connections: MANY_CONNECTIONS, calls: 1 }),
  "pipelined ranges over HTTP/1.1": floodHttp1(post("/v3/kv/range", ALL_JSON)),
  "watches from a past revision over HTTP/1.1": floodHttp1(get("/kv/?prefix&watch&revision=2")),
  "watches from a past revision": floodGrpc("/etcdserverpb.Watch/Watch", [0x0a, 8, ...ALL_KEYS, 0x18, 2], { isComplete: false }),
  "observers of an election with a long name": floodGrpc("/v3electionpb.Election/Observe", field(0x0a, LONG_NAME), {
    calls: LONG_NAME_CALLS,
  }),
  "calls that wait for a lock with a long name": waitForLock,
  "watches of different ranges, while others write": (context, address, observed) => {
    for (let i = 0; i < CONNECTIONS; i++) {
      const session = open(context, address, 0);
      for (let call = 0; call < CALLS; call++) {
        const create = [0x0a, 6, 0x0a, 1, 0x61, 0x12, 1, 0x6c + (i % 16)];
        sendCall(session, "/etcdserverpb.Watch/Watch", framed(Buffer.from(create)), { observed, isComplete: false });
      }
    }
    const write = async (): Promise<void> => {
      const body = new Uint8Array(100_000);
      for (let i = 0; i < 300; i++) await fetch(`http://${address}/kv/k${i % 200}`, { method: "PUT", body });
    };
    write().catch(() => {});
  },
  "ranges and watches over WebSockets": (context, address) => {
    const all = { key: "AA==", range_end: "AA==" };
    const sockets = Array.from({ length: CONNECTIONS * CALLS }, (_, i) => {
      const isWatch = i % 2 === 0;
      const socket = new WebSocket(`ws://${address}/v3/${isWatch ? "watch" : "kv/range"}`);
      socket.on("error", () => {});
      context.after(() => socket.terminate());
      socket.on("open", () => {
        socket.pause();
        socket.send(JSON.stringify(isWatch ? { create_request: { ...all, start_revision: 2 } } : all));
      });
      return socket;
    });
    return async () => {
      const responded = new Set<WebSocket>();
      for (const socket of sockets) {
        const record = (): void => void responded.add(socket);
        socket.on("message", (data) => String(data).length >= RESPONSE_BYTES && record()).on("close", record);
        if (socket.readyState === WebSocket.OPEN) socket.resume();
        else record();
      }
      return waitForResponses(() => responded.size);
    };
  },
};

/** The short form has the attack that takes the most memory for each way of encoding a response. */
const SHORT_FORM: ReadonlySet<string> = new Set([
  "large values, requested individually",
  "write transactions with large reads over HTTP/1.1",
  "the keys of a lease",
  "lists over HTTP/1.1 for very many connections",
  "ranges and watches over WebSockets",
]);

/** @guarantee bounded-memory */
test(
  "clients that do not read responses or finish requests cannot exhaust a small process's memory",
  // Each attack has its own server and spends most of its time waiting.
  { skip, timeout: 900_000, concurrency: 2 },
  async (suite) => {
    const attacks = Object.entries(ATTACKS).filter(([name]) => !IS_SHORT || SHORT_FORM.has(name));
    const tests = attacks.map(([name, attack]) =>
      suite.test(name, async (context) => {
        const { address, peakMb } = await start(context);
        const observed = new Observations();
        const countResponses = attack(context, address, observed);
        let previousPeak = 0;
        // The server's memory use may take a while to plateau.
        for (
          let tries = 0, peak = peakMb();
          peak > previousPeak || (countResponses === undefined && observed.responses < RESPONSES_MIN && tries < 15);
          tries++
        ) {
          previousPeak = peak;
          await setTimeout(2_000);
          peak = peakMb();
        }
        observed.responses += (await countResponses?.()) ?? 0;
        context.diagnostic(
          `peak RSS ${previousPeak.toFixed(0)} MB; ` +
            `${observed.responses} responses pending, ${observed.rejections} rejected or closed`,
        );
        assert.ok(previousPeak < LIMIT_MB, `${previousPeak.toFixed(0)} MB`);
        assert.ok(observed.responses >= RESPONSES_MIN, "the attack had no effect");
        // The server may still be busy with requests from disconnected clients.
        let status = 0;
        for (let tries = 0; status !== 200 && tries < 60; tries++) {
          ({ status } = await fetch(`http://${address}/health`));
          if (status !== 200) await setTimeout(500);
        }
        assert.equal(status, 200);
      }),
    );
    await Promise.all(tests);
  },
);

/** A gRPC-encoded 1 MB put to one of ten keys. */
function largePut(i: number): Buffer {
  const value = Buffer.alloc(1_000_000, i);
  // 1,000,000 as a varint.
  return framed(Buffer.concat([Buffer.from([0x0a, 2, 0x6c, 0x30 + (i % 10), 0x12, 0xc0, 0x84, 0x3d]), value]));
}

/** Resolves with the call's status once it ends. */
async function callForStatus(session: ClientHttp2Session, path: string, bytes: Buffer): Promise<unknown> {
  const stream = session.request({ ":method": "POST", ":path": path, "content-type": "application/grpc", te: "trailers" });
  let status: unknown;
  const record = (headers: { readonly "grpc-status"?: unknown }): void => void (status ??= headers["grpc-status"]);
  stream.on("response", record).on("trailers", record).resume().end(bytes);
  await once(stream, "close");
  return status;
}

const PUTS = 300;

test(
  "clients that repeatedly overwrite large values cannot exhaust a small process's memory",
  { skip, timeout: 900_000 },
  async (suite) => {
    for (const storage of firstIfShort(["on disk", "in memory"])) {
      for (const clients of firstIfShort([8, 1])) {
        await suite.test(`concurrency ${clients}, data ${storage}`, async (context) => {
          const directory = storage === "on disk" ? mkdtempSync(join(tmpdir(), "d-engine-memory-")) : undefined;
          const { address, peakMb } = await start(context, directory);
          // Runs after the application has exited.
          context.after(() => directory !== undefined && rmSync(directory, { recursive: true, force: true }));
          let next = 0;
          const write = async (): Promise<void> => {
            const session = open(context, address, 65_535);
            while (next < PUTS) assert.equal(await callForStatus(session, "/etcdserverpb.KV/Put", largePut(next++)), "0");
          };
          await Promise.all(Array.from({ length: clients }, write));
          context.diagnostic(`peak RSS ${peakMb().toFixed(0)} MB`);
          assert.ok(peakMb() < LIMIT_MB, `${peakMb().toFixed(0)} MB`);
        });
      }
    }
  },
);

/** @guarantee bounded-memory */
test(
  "a small process returns the results of all applied writes, however large they are together",
  { skip, timeout: 300_000 },
  async (context) => {
    const { address, peakMb } = await start(context);
    const session = open(context, address, 65_535);
    const success = [{ request_put: { key: Buffer.from("count") } }, { request_range: { key: Buffer.from("k1") } }];
    const request = framed(encodeProto("etcdserverpb.TxnRequest", { success }));
    // 50 MB, of which the connection may buffer 8.
    const calls = Array.from({ length: 500 }, () => callForStatus(session, "/etcdserverpb.KV/Txn", request));
    assert.deepEqual(new Set(await Promise.all(calls)), new Set(["0"]));
    assert.ok(peakMb() < LIMIT_MB, `${peakMb().toFixed(0)} MB`);
  },
);
