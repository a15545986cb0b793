/**
 * Tests client connections: endpoints, failures, backoff, closing, TLS, and other protocols on a
 * gRPC port.
 */
import assert from "node:assert/strict";
import { createServer as createHttp1Server, request as httpRequest } from "node:http";
import { connect as connectHttp2 } from "node:http2";
import { request as httpsRequest } from "node:https";
import { connect, createServer, type Socket } from "node:net";
import { join } from "node:path";
import { test } from "node:test";
import { RpcClient } from "./client.ts";
import { GrpcStatus, type RpcError } from "./status.ts";
import { Http2ErrorCode, FrameType, Http2Setting } from "../http2/protocol.ts";
import { CERTIFICATE, KEY } from "../test/certificate.ts";
import { frame, number32 } from "../test/raw-peer.ts";
import { ListeningServer } from "../test/listening-server.ts";
import { unusedPort, listen, startRawServer } from "../test/raw-server.ts";
import { onlyResponse } from "../test/streams.ts";
import { Chat, Count, Echo, Hang, startClient, startServer } from "../test/server.ts";
import { until } from "../../host/test/until.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

const EMPTY = new Uint8Array(0);
const { headers, rstStream, goaway } = FrameType;

test("calls fail fast without a server, and succeed soon after it starts", async (context) => {
  const port = await unusedPort();
  const client = startClient(context, port);
  await assert.rejects(client.unary(Echo, EMPTY), { code: GrpcStatus.UNAVAILABLE, mayHaveRun: false });
  const server = new ListeningServer().add(Echo, (request) => request);
  context.after(() => server.close());
  await server.listen({ port, host: "127.0.0.1" });
  await waitUntilReady(client);
});

test("a client uses the next endpoint when one is down, and recovers when the server returns", async (context) => {
  const { server, port } = await startServer(context);
  const client = startClient(context, port, {
    endpoints: [`127.0.0.1:${await unusedPort()}`, `http://127.0.0.1:${port}`],
  });
  assert.equal((await client.unary(Echo, EMPTY)).length, 0);
  await server.close();
  await assert.rejects(client.unary(Echo, EMPTY), { code: GrpcStatus.UNAVAILABLE });
  const restarted = new ListeningServer().add(Echo, (request) => request);
  context.after(() => restarted.close());
  await restarted.listen({ port, host: "127.0.0.1" });
  await waitUntilReady(client);
});

test("an unresponsive endpoint delays a call by a few tenths of a second, not by connectTimeoutMs", async (context) => {
  const silent = createServer(() => {});
  const silentPort = await listen(context, silent);
  const { port } = await startServer(context);
  const client = startClient(context, port, {
    endpoints: [`127.0.0.1:${silentPort}`, `127.0.0.1:${port}`],
    connectTimeoutMs: 60_000,
  });
  assert.equal((await client.unary(Echo, EMPTY)).length, 0);
  // The slower attempt is canceled.
  await until(() => client.connections === 1);
  assert.equal((await client.unary(Echo, EMPTY)).length, 0);
});

test("calls beyond the server's stream limit are queued, up to a limit", async (context) => {
  const { server, port } = await startServer(context, { limits: { maxConcurrentStreams: 3 } });
  const client = startClient(context, port);
  await client.unary(Echo, EMPTY);
  const calls = Array.from({ length: 100_003 }, () => client.unary(Echo, EMPTY));
  await assert.rejects(client.unary(Echo, EMPTY), { code: GrpcStatus.RESOURCE_EXHAUSTED, mayHaveRun: false });
  await Promise.all(calls);
  const hanging = Array.from({ length: 10 }, () => client.unary(Hang, EMPTY, { timeoutMs: 60 }));
  await Promise.allSettled(hanging);
  assert.equal(client.calls, 0);
  await until(() => server.runningCalls === 0);
});

test("a call is retried only if the server guarantees that it was not processed", async (context) => {
  let attempts = 0;
  const port = await startRawServer(context, (peer) => {
    void (async () => {
      for (;;) {
        const request = await peer.next((candidate) => candidate.type === headers);
        if (request === undefined) return;
        attempts++;
        const code = attempts <= 2 ? Http2ErrorCode.REFUSED_STREAM : Http2ErrorCode.INTERNAL_ERROR;
        peer.send(frame(rstStream, 0, request.streamId, number32(code)));
      }
    })();
  });
  const client = startClient(context, port);
  await assert.rejects(client.unary(Echo, EMPTY), { code: GrpcStatus.INTERNAL, mayHaveRun: true });
  assert.equal(attempts, 3);
  // The server refuses the stream every time, so the client stops after a few attempts.
  attempts = -100;
  await assert.rejects(client.unary(Echo, EMPTY), { code: GrpcStatus.UNAVAILABLE, mayHaveRun: false });
  assert.equal(attempts, -96);
});

test("after a GOAWAY, calls beyond its last stream are retried on a new connection, and the others finish", async (context) => {
  const { port: livePort } = await startServer(context);
  let peers = 0;
  const port = await startRawServer(context, (peer) => {
    peers++;
    void (async () => {
      const first = await peer.next((candidate) => candidate.type === headers && candidate.streamId === 3);
      // The second connection receives one call and then closes.
      if (first === undefined) return;
      peer.send(frame(goaway, 0, 0, Buffer.concat([number32(1), number32(0)])));
      const block = peer.block(
        ":status",
        "200",
        "content-type",
        "application/grpc",
        "grpc-status",
        "9",
        "grpc-message",
        "served",
      );
      peer.send(frame(headers, 5, 1, block));
    })();
  });
  const client = startClient(context, port, { endpoints: [`127.0.0.1:${port}`, `127.0.0.1:${livePort}`] });
  const controller = new AbortController();
  const calls = [client.unary(Echo, Buffer.from("a")), client.unary(Echo, Buffer.from("b"), { signal: controller.signal })];
  await assert.rejects(calls[0]!, { code: 9, message: "served" });
  // The second call returns to the first endpoint, whose new connection never responds.
  await until(() => peers === 2);
  controller.abort();
  await assert.rejects(calls[1]!, { code: GrpcStatus.CANCELLED });
});

test("a lost connection fails its calls with UNAVAILABLE, and the next call opens a new one", async (context) => {
  const { server, port } = await startServer(context);
  const sockets: Socket[] = [];
  // A proxy that can break the connection.
  const proxy = createServer((socket) => {
    const upstream = connect(port, "127.0.0.1");
    sockets.push(socket);
    socket.pipe(upstream);
    upstream.pipe(socket);
    socket.on("error", () => {});
    upstream.on("error", () => {});
    socket.on("close", () => upstream.destroy());
  });
  const proxyPort = await listen(context, proxy);
  const client = startClient(context, proxyPort);
  const hanging = client.unary(Hang, EMPTY);
  hanging.catch(() => {});
  const chat = client.stream(Chat);
  await until(() => server.runningCalls === 2);
  sockets[0]!.resetAndDestroy();
  await assert.rejects(hanging, { code: GrpcStatus.UNAVAILABLE, mayHaveRun: true });
  await assert.rejects(chat[Symbol.asyncIterator]().next(), { code: GrpcStatus.UNAVAILABLE });
  assert.equal((await client.unary(Echo, EMPTY)).length, 0);
  await until(() => server.runningCalls === 0);
});

test("client keepalive detects a vanished server", async (context) => {
  const port = await startRawServer(context, () => {});
  const client = startClient(context, port, { limits: { keepaliveTimeMs: 40, keepAliveTimeoutMs: 40 } });
  await assert.rejects(client.unary(Echo, EMPTY), { code: GrpcStatus.UNAVAILABLE });
});

test("the server's stream limit and windows are respected, even when they change", async (context) => {
  let open = 0;
  let maxOpen = 0;
  const port = await startRawServer(
    context,
    (peer) => {
      void (async () => {
        for (;;) {
          const request = await peer.next((candidate) => candidate.type === headers);
          if (request === undefined) return;
          maxOpen = Math.max(maxOpen, ++open);
          setImmediate(() => {
            open--;
            const block = peer.block(":status", "200", "content-type", "application/grpc", "grpc-status", "5");
            peer.send(frame(headers, 5, request.streamId, block));
          });
        }
      })();
    },
    Http2Setting.maxConcurrentStreams,
    2,
  );
  const client = startClient(context, port);
  const results = await Promise.allSettled(Array.from({ length: 20 }, () => client.unary(Echo, EMPTY)));
  assert.ok(results.every((result) => result.status === "rejected" && (result.reason as RpcError).code === 5));
  assert.ok(maxOpen <= 2, String(maxOpen));
});

test("TLS with ALPN, with and without a client certificate", async (context) => {
  const tls = { cert: CERTIFICATE, key: KEY, ca: CERTIFICATE, requestCert: true, rejectUnauthorized: false };
  const { port } = await startServer(context, { tls });
  const authenticated = startClient(context, 0, {
    endpoints: [`https://localhost:${port}`],
    tls: { ca: CERTIFICATE, cert: CERTIFICATE, key: KEY },
  });
  assert.equal((await authenticated.unary(Echo, EMPTY)).length, 0);
  const anonymous = startClient(context, 0, { endpoints: [`127.0.0.1:${port}`], tls: { ca: CERTIFICATE } });
  const big = Buffer.alloc(1_000_000, 3);
  assert.deepEqual(Buffer.from(await anonymous.unary(Echo, big)), big);
  const untrusting = startClient(context, 0, { endpoints: [`https://127.0.0.1:${port}`] });
  await assert.rejects(untrusting.unary(Echo, EMPTY), { code: GrpcStatus.UNAVAILABLE, mayHaveRun: false });
  const plaintext = startClient(context, port);
  await assert.rejects(plaintext.unary(Echo, EMPTY), { code: GrpcStatus.UNAVAILABLE });
});

/** Retries until a call succeeds, because a client backs off before redialing a lost endpoint. */
async function waitUntilReady(client: RpcClient): Promise<void> {
  let isReady = false;
  await until(() => {
    client.unary(Echo, EMPTY).then(
      () => (isReady = true),
      () => {},
    );
    return isReady;
  });
}

for (const tls of [undefined, { cert: CERTIFICATE, key: KEY }]) {
  test(`HTTP/1.1 and plain HTTP/2 requests are served on the same port${tls === undefined ? "" : ", under TLS"}`, async (context) => {
    const http1 = createHttp1Server((request, response) => {
      const chunks: Buffer[] = [];
      request.on("data", (chunk: Buffer) => chunks.push(chunk));
      request.on("end", () => response.end(`1.1 ${request.method} ${request.url} ${Buffer.concat(chunks).length}`));
    });
    const { port } = await startServer(context, {
      ...(tls === undefined ? {} : { tls }),
      http1,
      onHttpRequest: (exchange) => {
        const text = `2 ${exchange.method} ${exchange.path} ${exchange.body.length} ${exchange.header("X-A")}`;
        exchange.respond(200, { "Content-Type": "text/plain" }, Buffer.from(text));
      },
    });
    const post = (path: string, body: string): Promise<string> =>
      new Promise((resolve, reject) => {
        const options = { port, host: "127.0.0.1", path, method: "POST" };
        const request = tls === undefined ? httpRequest(options) : httpsRequest({ ...options, ca: CERTIFICATE });
        request.on("response", (response) => {
          let text = "";
          response.on("data", (chunk: Buffer) => (text += chunk.toString()));
          response.on("end", () => resolve(text));
        });
        request.on("error", reject);
        request.end(body);
      });
    assert.equal(await post("/one", "hello"), "1.1 POST /one 5");
    assert.equal(await post("/large", "x".repeat(500_000)), "1.1 POST /large 500000");
    const session = connectHttp2(`${tls === undefined ? "http" : "https"}://127.0.0.1:${port}`, { ca: CERTIFICATE });
    context.after(() => session.destroy());
    const stream = session.request({ ":method": "POST", ":path": "/two", "x-a": "b" });
    stream.end("x".repeat(300_000));
    let text = "";
    for await (const chunk of stream) text += String(chunk);
    assert.equal(text, "2 POST /two 300000 b");
    const client = startClient(context, port, tls === undefined ? {} : { tls: { ca: CERTIFICATE } });
    assert.equal((await client.unary(Echo, EMPTY)).length, 0);
  });
}

test("a plain HTTP/2 response can be streamed, and reports when its client disconnects", async (context) => {
  let cancelled = 0;
  const { port } = await startServer(context, {
    maxMessageBytes: 1000,
    onHttpRequest: (exchange) => {
      exchange.onCancel = () => cancelled++;
      exchange.respond(200, {});
      const writeMore = (): void => {
        while (exchange.write(Buffer.alloc(10_000)));
      };
      exchange.onDrain = writeMore;
      writeMore();
    },
  });
  const session = connectHttp2(`http://127.0.0.1:${port}`);
  context.after(() => session.destroy());
  const stream = session.request({ ":path": "/endless" });
  let bytes = 0;
  for await (const chunk of stream) {
    bytes += (chunk as Buffer).length;
    if (bytes > 1_000_000) break;
  }
  await until(() => cancelled === 1);
  const tooLarge = session.request({ ":method": "POST", ":path": "/" });
  tooLarge.on("error", () => {});
  tooLarge.end(Buffer.alloc(2000));
  const status = await new Promise((resolve) =>
    tooLarge.on("response", (responseHeaders) => resolve(responseHeaders[":status"])),
  );
  assert.equal(status, 413);
});

test("a Unix socket works like a port", async (context) => {
  const directory = temporaryDirectory();
  const path = join(directory, "socket");
  const server = new ListeningServer().add(Echo, (request) => request);
  context.after(() => server.close());
  await server.listen({ path });
  const client = startClient(context, 0, { endpoints: [`unix:${path}`] });
  assert.equal((await client.unary(Echo, Buffer.alloc(5))).length, 5);
});

test("invalid endpoints are rejected", () => {
  for (const endpoint of ["", "host", "host:0", "host:99999", "ftp://x:1", "a b:1"])
    assert.throws(() => new RpcClient({ endpoints: [endpoint] }), TypeError, endpoint);
  assert.throws(() => new RpcClient({ endpoints: [] }), TypeError);
});

test("a stream that never starts can still be used and canceled", async (context) => {
  const client = startClient(context, await unusedPort());
  const call = client.stream(Count);
  call.send(new Uint8Array(10));
  await assert.rejects(onlyResponse(call), { code: GrpcStatus.UNAVAILABLE });
  call.send(EMPTY);
  call.end();
  call.cancel();
});
