/**
 * Ends calls at every point and in every way. Nothing may leak on either side, and the connection's
 * other calls must continue.
 */
import assert from "node:assert/strict";
import { connect, createServer, type Socket } from "node:net";
import { test } from "node:test";
import type { ClientCall } from "./grpc/client-call.ts";
import type { RpcClient } from "./grpc/client.ts";
import { RpcError, GrpcStatus } from "./grpc/status.ts";
import { listen } from "./test/raw-server.ts";
import { Chat, Count, Echo, Flood, Hang, Ignore, startClient, startServer } from "./test/server.ts";
import { until } from "../host/test/until.ts";

const ITERATIONS_MAX = 14;
const MESSAGE = Buffer.alloc(3000, 1);
/** The first four bytes give the number of messages that Flood sends. */
const FLOOD_REQUEST = Buffer.concat([Buffer.from([0, 0, 0, 50]), Buffer.alloc(3000)]);

interface RunningCall {
  readonly done: Promise<unknown>;
  cancel(): void;
}

type CancelMode = "signal" | "cancel" | "deadline" | "leave";

/** Starts a call of one kind that would outlast the test. */
type StartCall = (
  client: RpcClient,
  options: { signal?: AbortSignal; timeoutMs?: number },
) => { call?: ClientCall<Uint8Array, Uint8Array>; done: Promise<unknown> };

async function readAll(call: AsyncIterable<Uint8Array>): Promise<void> {
  for await (const _ of call);
}

const CALL_KINDS: readonly (readonly [string, StartCall])[] = [
  ["unary", (client, options) => ({ done: client.unary(Hang, MESSAGE, options) })],
  [
    "serverStream",
    (client, options) => {
      const call = client.serverStream(Flood, FLOOD_REQUEST, options);
      return { call, done: readAll(call) };
    },
  ],
  [
    "counting",
    (client, options) => {
      const call = client.stream(Count, options);
      for (let i = 0; i < 50; i++) call.send(MESSAGE);
      return { call, done: readAll(call) };
    },
  ],
  [
    "bidi",
    (client, options) => {
      const call = client.stream(Chat, options);
      for (let i = 0; i < 50; i++) call.send(MESSAGE);
      return { call, done: readAll(call) };
    },
  ],
  [
    "silent bidi",
    (client, options) => {
      const call = client.stream(Ignore, options);
      call.send(MESSAGE);
      return { call, done: readAll(call) };
    },
  ],
];

function startCancelable(mode: CancelMode, client: RpcClient, start: StartCall): RunningCall {
  const controller = new AbortController();
  const { call, done } = start(
    client,
    mode === "signal" ? { signal: controller.signal } : mode === "deadline" ? { timeoutMs: 1 } : {},
  );
  return {
    done,
    cancel: () => {
      if (mode === "signal") controller.abort();
      else if (mode === "cancel") call?.cancel();
      else if (mode === "leave") void call?.[Symbol.asyncIterator]().return?.();
    },
  };
}

for (const [kind, start] of CALL_KINDS) {
  test(`a ${kind} call can be canceled after any number of iterations, in any way, connected or not`, async (context) => {
    const { server, port } = await startServer(context);
    for (const mode of ["signal", "cancel", "deadline", "leave"] as const) {
      // A unary call has no handle, and no iterator to leave early.
      if (mode === "cancel" && kind === "unary") continue;
      if (mode === "leave" && kind === "unary") continue;
      for (let iterations = 0; iterations <= ITERATIONS_MAX; iterations++) {
        const client = startClient(context, port);
        // In half of the cases, the call must wait for its connection.
        if (iterations % 2 === 0) await client.unary(Echo, MESSAGE);
        const running = startCancelable(mode, client, start);
        const outcome = running.done.then(
          () => undefined,
          (error: unknown) => error,
        );
        for (let iteration = 0; iteration < iterations; iteration++) await new Promise((resolve) => setImmediate(resolve));
        running.cancel();
        const error = await outcome;
        if (error !== undefined) {
          assert.ok(RpcError.is(error), String(error));
          assert.equal(error.code, mode === "deadline" ? GrpcStatus.DEADLINE_EXCEEDED : GrpcStatus.CANCELLED);
        }
        assert.equal((await client.unary(Echo, MESSAGE)).length, MESSAGE.length);
        await until(() => client.calls === 0 && server.runningCalls === 0 && server.memoryBytes === 0);
        assert.equal(client.connections, 1);
        await client.close();
      }
    }
    await until(() => server.connections === 0);
  });

  test(`the connection of a ${kind} call can break after any number of iterations`, async (context) => {
    const { server, port } = await startServer(context);
    let downstream: Socket | undefined;
    const proxyPort = await listen(
      context,
      createServer((socket) => {
        const upstream = connect(port, "127.0.0.1");
        downstream = socket;
        socket.pipe(upstream).pipe(socket);
        for (const side of [socket, upstream]) {
          side.on("error", () => {});
          side.on("close", () => {
            socket.destroy();
            upstream.destroy();
          });
        }
      }),
    );
    for (let iterations = 0; iterations <= ITERATIONS_MAX; iterations++) {
      const client = startClient(context, proxyPort);
      await client.unary(Echo, MESSAGE);
      const outcome = startCancelable("cancel", client, start).done.then(
        () => undefined,
        (error: unknown) => error,
      );
      for (let iteration = 0; iteration < iterations; iteration++) await new Promise((resolve) => setImmediate(resolve));
      downstream!.resetAndDestroy();
      const error = await outcome;
      if (error !== undefined) assert.equal((error as RpcError).code, GrpcStatus.UNAVAILABLE);
      await until(() => client.calls === 0 && server.runningCalls === 0 && server.memoryBytes === 0 && server.connections === 0);
      await client.close();
    }
  });
}
