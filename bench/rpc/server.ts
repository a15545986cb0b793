/**
 * The benchmark's server process. It serves an empty unary method and a stream of 64-byte messages,
 * using our stack, grpc-js or node:http2. It reports its port at startup and its memory usage on
 * request.
 */
import * as http2 from "node:http2";
import type { AddressInfo } from "node:net";
import * as grpc from "@grpc/grpc-js";
import type { Method } from "../../src/rpc/grpc/method.ts";
import { ListeningServer } from "../../src/rpc/test/listening-server.ts";

/** A unary method with an empty request and response. */
export const EMPTY_PATH = "/bench.Bench/Empty";
/** A method that streams `STREAM_MESSAGES` messages of 64 bytes. */
export const STREAM_PATH = "/bench.Bench/Stream";
export const STREAM_MESSAGES = 200_000;

/** The server implementations under test. */
export const SERVERS = ["ours", "grpc-js", "node-http2"] as const;
export type ServerName = (typeof SERVERS)[number];

const EMPTY = new Uint8Array(0);
const MESSAGE: Buffer = Buffer.alloc(64, 7);

/** The method descriptor for our stack. */
export function emptyMethod(): Method<Uint8Array, Uint8Array, "unary"> {
  const identity = (bytes: Uint8Array): Uint8Array => bytes;
  return {
    path: EMPTY_PATH,
    kind: "unary",
    encodeRequest: identity,
    decodeRequest: identity,
    encodeResponse: identity,
    decodeResponse: identity,
  };
}

async function serveOurs(): Promise<number> {
  const server = new ListeningServer();
  server.add(emptyMethod(), () => EMPTY);
  server.add({ ...emptyMethod(), path: STREAM_PATH, kind: "serverStream" }, async (_request, call) => {
    for (let i = 0; i < STREAM_MESSAGES; i++) if (!call.send(MESSAGE)) await call.writable();
  });
  return server.listen();
}

async function serveGrpcJs(): Promise<number> {
  const toBuffer = (bytes: Uint8Array): Buffer => Buffer.from(bytes);
  const codec = {
    requestStream: false,
    requestSerialize: toBuffer,
    requestDeserialize: toBuffer,
    responseSerialize: toBuffer,
    responseDeserialize: toBuffer,
  };
  const server = new grpc.Server();
  const unary: grpc.handleUnaryCall<Uint8Array, Uint8Array> = (_call, callback) => callback(null, EMPTY);
  const stream: grpc.handleServerStreamingCall<Uint8Array, Uint8Array> = (call) => {
    let i = 0;
    const send = (): void => {
      while (i++ < STREAM_MESSAGES) {
        if (!call.write(MESSAGE)) {
          call.once("drain", send);
          return;
        }
      }
      call.end();
    };
    send();
  };
  server.addService(
    {
      Empty: { path: EMPTY_PATH, responseStream: false, ...codec },
      Stream: { path: STREAM_PATH, responseStream: true, ...codec },
    },
    { Empty: unary, Stream: stream },
  );
  return new Promise((resolve, reject) => {
    server.bindAsync("127.0.0.1:0", grpc.ServerCredentials.createInsecure(), (error, port) =>
      error === null ? resolve(port) : reject(error),
    );
  });
}

async function serveNodeHttp2(): Promise<number> {
  const server = http2.createServer();
  const frame = Buffer.alloc(5);
  server.on("stream", (stream: http2.ServerHttp2Stream) => {
    stream.on("data", () => {});
    stream.on("end", () => {
      stream.respond({ ":status": 200, "content-type": "application/grpc" }, { waitForTrailers: true });
      stream.on("wantTrailers", () => stream.sendTrailers({ "grpc-status": "0" }));
      stream.end(frame);
    });
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  return (server.address() as AddressInfo).port;
}

if (process.send !== undefined) {
  const name = process.argv[2];
  const port = await (name === "ours" ? serveOurs() : name === "grpc-js" ? serveGrpcJs() : serveNodeHttp2());
  process.send({ port });
  process.on("message", () => {
    const collect = (globalThis as { gc?: () => void }).gc;
    collect?.();
    collect?.();
    const { rss, heapUsed, external } = process.memoryUsage();
    process.send!({ rss, used: heapUsed + external });
  });
  process.on("disconnect", () => process.exit());
}
