/** Tests that floods of unauthenticated requests displace only each other. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { connect } from "node:net";
import { test, type TestContext } from "node:test";
import { encodeProto } from "../wire/codec/message-codec.ts";
import { AUTH, logIn, outcomeOf, AUTH_FAILED } from "./auth/test/auth-server.ts";
import { until } from "../host/test/until.ts";
import { CLIENT_PREFACE, FrameType } from "../rpc/http2/protocol.ts";
import { frame, grpcMessage, RawPeer, settingsPayload } from "../rpc/test/raw-peer.ts";
import { startWithUsers } from "./test/http-users.ts";
import { bytes, WireClient } from "./test/wire.ts";

const TEST_TIMEOUT = { timeout: 120_000 };
const END_STREAM = 1;
const END_HEADERS = 4;
const INITIAL_WINDOW_SIZE = 4;

/** Opens an HTTP/2 connection that accepts no response data. */
async function dial(context: TestContext, address: string): Promise<RawPeer> {
  const peer = new RawPeer(connect(Number(address.split(":")[1]), "127.0.0.1"));
  context.after(() => peer.destroy());
  await once(peer.socket, "connect");
  peer.send(CLIENT_PREFACE, frame(FrameType.settings, 0, 0, settingsPayload(INITIAL_WINDOW_SIZE, 0)));
  await peer.next(({ type }) => type === FrameType.settings);
  peer.send(frame(FrameType.settings, 1, 0));
  return peer;
}

async function getEvictionCount(address: string): Promise<number> {
  const metrics = await (await fetch(`http://${address}/metrics`)).text();
  return Number(/^d_engine_unauthenticated_evictions_total (\d+)/m.exec(metrics)![1]);
}

const FLOODS: Readonly<Record<string, (peer: RawPeer, id: number) => Buffer>> = {
  "open streams": (peer, id) => frame(FrameType.headers, END_HEADERS, id, peer.request("/etcdserverpb.Watch/Watch")),
  "unread responses": (peer, id) =>
    frame(
      FrameType.headers,
      END_HEADERS | END_STREAM,
      id,
      peer.block(":method", "GET", ":scheme", "http", ":path", "/metrics", ":authority", "localhost"),
    ),
};

for (const [name, createRequest] of Object.entries(FLOODS)) {
  test(
    `unauthenticated ${name} are evicted, while users keep their streams and can authenticate`,
    TEST_TIMEOUT,
    async (context) => {
      const { address, client } = await startWithUsers(context);
      const watch = client.stream("etcdserverpb.Watch", "Watch", { headers: ["token", await logIn(client, "ann")] });
      const responses = watch[Symbol.asyncIterator]();
      watch.send({ create_request: { key: bytes("a/1") } });
      await responses.next();
      for (let connections = 0; connections < 5; connections++) {
        const peer = await dial(context, address);
        peer.send(...Array.from({ length: 800 }, (_, index) => createRequest(peer, 2 * index + 1)));
        await peer.sync();
      }
      await until(async () => (await getEvictionCount(address)) > 0, 60_000);
      // The server has not seen this token yet, so the large request waits for its verification.
      const newClient = new WireClient(context, address);
      const headers = ["token", await logIn(newClient, "ann")];
      await newClient.call("etcdserverpb.KV", "Put", { key: bytes("a/1"), value: new Uint8Array(1_000_000) }, { headers });
      assert.equal((await responses.next()).value?.events.length, 1);
    },
  );
}

test(
  "a burst of unauthenticated requests is read a few at a time, so another client is served first",
  TEST_TIMEOUT,
  async (context) => {
    const { address } = await startWithUsers(context);
    const [flood, probe] = [await dial(context, address), await dial(context, address)];
    const check = (peer: RawPeer, id: number): Buffer[] => [
      frame(FrameType.headers, END_HEADERS, id, peer.request("/grpc.health.v1.Health/Check")),
      frame(FrameType.data, END_STREAM, id, grpcMessage(Buffer.alloc(0))),
    ];
    flood.send(...Array.from({ length: 900 }, (_, index) => check(flood, 2 * index + 1)).flat());
    probe.send(...check(probe, 1));
    await probe.next(({ type }) => type === FrameType.headers);
    const served = (): number => flood.frames.filter(({ type }) => type === FrameType.headers).length;
    assert.ok(served() < 100, `${served()} requests of the burst were served first`);
    await until(() => served() === 900, 60_000);
  },
);

test("a connection that pipelines unauthenticated requests is closed", TEST_TIMEOUT, async (context) => {
  const { address } = await startWithUsers(context);
  const socket = connect(Number(address.split(":")[1]), "127.0.0.1").on("error", () => {});
  context.after(() => socket.destroy());
  socket.resume().write("GET /version HTTP/1.1\r\nhost: localhost\r\n\r\n".repeat(20));
  await new Promise((resolve) => socket.on("close", resolve));
  assert.equal(socket.bytesRead, 0);
  assert.equal((await fetch(`http://${address}/version`)).status, 200);
});

/** @guarantee hostile-input */
test("a valid login overtakes the failed logins that its own address has queued", TEST_TIMEOUT, async (context) => {
  const { address } = await startWithUsers(context, { auth: { bcryptCost: 8 } });
  const guesser = await dial(context, address);
  const count = 300;
  const guess = (index: number): Buffer[] => [
    frame(FrameType.headers, END_HEADERS, 2 * index + 1, guesser.request(`/${AUTH}/Authenticate`)),
    frame(
      FrameType.data,
      END_STREAM,
      2 * index + 1,
      grpcMessage(encodeProto("etcdserverpb.AuthenticateRequest", { name: `u${index}`, password: "x" })),
    ),
  ];
  guesser.send(...Array.from({ length: count }, (_, index) => guess(index)).flat());
  await guesser.sync();
  await logIn(new WireClient(context, address), "ann");
  const failed = guesser.frames.filter(({ type }) => type === FrameType.headers).length;
  assert.ok(failed < count / 2, `${failed} guesses were checked first`);
  guesser.destroy();
  assert.equal(await outcomeOf(logIn(new WireClient(context, address), "ann", "wrong")), AUTH_FAILED);
});
