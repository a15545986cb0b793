/** Tests the limits on unauthenticated connections. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { connect as connectHttp2 } from "node:http2";
import { connect, createServer, type AddressInfo } from "node:net";
import { test } from "node:test";
import { RpcServer } from "../rpc/index.ts";
import { UnauthenticatedConnections } from "./unauthenticated-connections.ts";
import { startWithUsers, fetchAuthToken } from "./test/http-users.ts";
import { bytes, WireClient } from "./test/wire.ts";

const WITH_TIMEOUT = { timeout: 30_000 };

test("idle unauthenticated clients can neither displace users nor lock out a new one", WITH_TIMEOUT, async (context) => {
  const { address, engine } = await startWithUsers(context, { maxConnections: 20 });
  const headers = ["token", await fetchAuthToken(address, "ann")];
  const watch = new WireClient(context, address).stream("etcdserverpb.Watch", "Watch", { headers });
  const responses = watch[Symbol.asyncIterator]();
  watch.send({ create_request: { key: bytes("a/1") } });
  await responses.next();
  const closings: Promise<unknown>[] = [];
  for (let i = 0; i < 40; i++) {
    const socket = connect(Number(address.split(":")[1]), "127.0.0.1").on("error", () => {});
    context.after(() => socket.destroy());
    closings.push(new Promise((resolve) => socket.on("close", resolve)));
    await once(socket, "connect");
    if (i >= 10) await closings[i - 10];
  }
  await new WireClient(context, address).call("etcdserverpb.KV", "Put", { key: bytes("a/1") }, { headers });
  assert.equal((await responses.next()).value?.events.length, 1);
  assert.equal((await engine.get("a/1"))?.version, 1);
});

test(
  "an unauthenticated client is drained and later disconnected, while a user stays connected",
  WITH_TIMEOUT,
  async (context) => {
    // Never respond, so that no client disconnects on its own.
    const rpc = new RpcServer({ onHttpRequest: ({ path, peer }) => path === "/user" && tracker.markAuthenticated(peer) });
    const options = { maxCount: 10, isAuthEnabled: () => true, drain: rpc.drain.bind(rpc) };
    const tracker: UnauthenticatedConnections = new UnauthenticatedConnections(options, {
      drainAfterMs: 700,
      closeAfterMs: 2_200,
      checkIntervalMs: 20,
    });
    const listener = createServer((socket) => {
      rpc.accept(socket);
      tracker.add(socket);
    }).listen(0, "127.0.0.1");
    context.after(() => Promise.all([listener.close(), rpc.close()]));
    await once(listener, "listening");
    const open = async (path: string) => {
      const session = connectHttp2(`http://127.0.0.1:${(listener.address() as AddressInfo).port}`).on("error", () => {});
      context.after(() => session.destroy());
      const stream = session.request({ ":path": path }).on("error", () => {});
      await once(session, "connect");
      return { session, stream };
    };
    const user = await open("/user");
    const unauthenticated = await open("/unauthenticated");
    await once(unauthenticated.session, "goaway");
    assert.equal(unauthenticated.stream.closed, false);
    await new Promise((resolve) => unauthenticated.stream.on("close", resolve));
    assert.deepEqual([user.session.closed, user.stream.closed], [false, false]);
  },
);
