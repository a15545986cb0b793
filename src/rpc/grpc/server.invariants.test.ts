/** A failed assertion closes one connection. The process and the other connections continue. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type AddressInfo } from "node:net";
import { test, type TestContext } from "node:test";
import { InvariantError } from "../../core/assert.ts";
import { ByteBudget } from "../../host/memory/byte-budget.ts";
import { until } from "../../host/test/until.ts";
import { Http2Connection } from "../http2/connection.ts";
import { FrameHandler } from "../http2/frame-handler.ts";
import { HTTP2_LIMITS } from "../limits.ts";
import type { Stream } from "../http2/stream.ts";
import { WriteBatcher } from "../http2/write-batcher.ts";
import { Echo, Hang, startClient, startServer } from "../test/server.ts";
import { Deadlines } from "./deadlines.ts";
import type { Registration } from "./handler.ts";
import { sniffProtocol } from "./protocol-sniffer.ts";
import { ServerSession } from "./server-session.ts";
import { ServerCall, type ServerContext } from "./server-call.ts";

const REQUEST = Uint8Array.of(1);

/** The internals of a server with one pending call, which a test may corrupt. */
interface Exposed {
  readonly shared: ServerContext;
  readonly turn: WriteBatcher;
  readonly stream: Stream;
  readonly call: ServerCall;
  /** Makes the handler return. */
  readonly respond: () => void;
}

/** Assembles a server from its parts, because RpcServer hides the state that these tests corrupt. */
async function startExposedServer(context: TestContext): Promise<{ port: number; failures: unknown[]; pending: Exposed[] }> {
  const failures: unknown[] = [];
  const pending: Exposed[] = [];
  const batcher = new WriteBatcher(1 << 20);
  let stream: Stream;
  const hang: Registration["handler"] = (_request, call) =>
    new Promise((resolve) => {
      assert.ok(call instanceof ServerCall);
      pending.push({ shared, turn: batcher, stream, call, respond: () => resolve(REQUEST) });
    });
  const shared: ServerContext = {
    registrations: new Map<string, Registration>([
      [Echo.path, { method: Echo, handler: (request) => request }],
      [Hang.path, { method: Hang, handler: hang }],
    ]),
    deadlines: new Deadlines({ keepsAlive: false }),
    maxMessageBytes: 1 << 20,
    maxBodyBytes: 1 << 20,
    maxConnectionMemoryBytes: 1 << 20,
    memory: new ByteBudget(1 << 20),
    maxCalls: 100,
    requestTimeoutMs: 0,
    maxMemoryBytes: 1 << 20,
    running: 0,
    onHandlerFailure: (error) => failures.push(error),
  };
  const listener = createServer((socket) => {
    context.after(() => socket.destroy());
    const serve = (rest: Buffer): void => {
      const connection = new Http2Connection({
        socket,
        isServer: true,
        limits: HTTP2_LIMITS,
        batcher,
        createFrameSink: (created) => new FrameHandler(created),
        events: {
          onRequest: (opened, block, end) => session.onRequest((stream = opened), block, end),
          onReady() {},
          onGoaway() {},
          onStreamEnd() {},
          onEnd() {},
          onInternalError: (error) => failures.push(error),
        },
      });
      const session: ServerSession = new ServerSession(connection, shared);
      connection.receive(rest);
    };
    sniffProtocol(socket, (_isHttp2, received) => serve(received));
  });
  await once(listener.listen(0, "127.0.0.1"), "listening");
  context.after(() => void listener.close());
  return { port: (listener.address() as AddressInfo).port, failures, pending };
}

const drain = (budget: ByteBudget): void => budget.release(budget.bytes);

const BUGS: Readonly<Record<string, (exposed: Exposed) => void>> = {
  "in a promise callback": ({ shared, respond }) => {
    drain(shared.memory);
    respond();
  },
  "after the call's deadline": ({ shared, call, respond }) => {
    drain(shared.memory);
    call.onDeadline();
    respond();
  },
  "in flow control": ({ stream }) => stream.consumed(1_000),
  "in a stream's state": ({ stream }) => {
    stream.localEnded = true;
    stream.commitEnd();
  },
  "while flushing": ({ stream, turn, call }) => {
    call.sendHeaders();
    stream.write(new Uint8Array(10));
    drain(turn.sendMemory);
  },
  "while the connection closes": ({ stream, turn }) => {
    stream.sendWindow = 0;
    stream.write(new Uint8Array(10));
    drain(turn.sendMemory);
    stream.connection.socket.destroy();
  },
};

for (const [name, bug] of Object.entries(BUGS)) {
  test(`a failed assertion closes only its own connection: ${name}`, async (context) => {
    const { port, failures, pending } = await startExposedServer(context);
    const bystander = startClient(context, port);
    await bystander.unary(Echo, REQUEST);
    const failed = assert.rejects(startClient(context, port).unary(Hang, REQUEST));
    await until(() => pending.length === 1);
    bug(pending[0]!);
    await failed;
    await until(() => failures.length > 0);
    assert.ok(failures[0] instanceof InvariantError, String(failures[0]));
    assert.ok(pending[0]!.stream.connection.socket.destroyed);
    assert.deepEqual(await bystander.unary(Echo, REQUEST), REQUEST);
  });
}

test("an assertion that fails while frames are processed is reported, and the server continues", async (context) => {
  const admission = {
    isActive: true,
    admit: ({ path }: { readonly path: string }): undefined => {
      if (path === Hang.path) throw new InvariantError("admission is correct");
    },
  };
  const failures: unknown[] = [];
  const { server, port } = await startServer(context, { admission, onHandlerFailure: (error) => failures.push(error) });
  await assert.rejects(startClient(context, port).unary(Hang, REQUEST));
  assert.ok(failures[0] instanceof InvariantError);
  assert.equal(server.connections, 0);
  assert.deepEqual(await startClient(context, port).unary(Echo, REQUEST), REQUEST);
});
