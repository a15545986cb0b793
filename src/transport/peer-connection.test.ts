import assert from "node:assert/strict";
import { connect, createServer, type AddressInfo, type Socket } from "node:net";
import { test, type TestContext } from "node:test";
import { PeerConnection } from "./peer-connection.ts";
import { encodeFrame } from "./frame.ts";
import { PONG_BODY } from "./control-frames.ts";
import { TRANSPORT_LIMITS } from "./limits.ts";
import { eventually } from "./test/test-member.ts";

const TEST_TIMEOUT = { timeout: 20_000 };

interface ConnectionPair {
  readonly connection: PeerConnection;
  readonly remote: Socket;
  readonly received: string[];
  readonly closed: string[];
}

/** Opens a connection and returns it with the raw socket at its other end. */
async function openConnection(t: TestContext): Promise<ConnectionPair> {
  const server = createServer();
  await new Promise<void>((resolve) => server.listen({ host: "127.0.0.1", port: 0 }, resolve));
  const accepted = new Promise<Socket>((resolve) => server.once("connection", resolve));
  const local = connect({ host: "127.0.0.1", port: (server.address() as AddressInfo).port });
  await new Promise<void>((resolve) => local.once("connect", resolve));
  const remote = await accepted;
  remote.on("error", () => {});
  t.after(() => {
    local.destroy();
    remote.destroy();
    server.close();
  });
  const received: string[] = [];
  const closed: string[] = [];
  const connection = new PeerConnection(local, TRANSPORT_LIMITS, {
    onFrame: (lane) => received.push(lane),
    onClosed: (reason) => closed.push(reason),
  });
  connection.open();
  return { connection, remote, received, closed };
}

test("a connection is closed if the peer reads nothing for several beats, even if it still sends", TEST_TIMEOUT, async (t) => {
  const { connection, remote, received, closed } = await openConnection(t);
  remote.pause();
  let written = 0;
  let offered = 0;
  for (let idleIterations = 0; idleIterations < 30; idleIterations += 1) {
    while (connection.queue.offer("bulk", [new Uint8Array(500_000)], () => (written += 1))) {
      offered += 1;
      idleIterations = 0;
    }
    await new Promise<void>((resolve) => setImmediate(resolve));
  }
  for (let beat = 1; closed.length === 0; beat += 1) {
    assert.ok(beat <= TRANSPORT_LIMITS.maxSilentIntervals + 2, "the connection must have been closed by now");
    remote.write(encodeFrame("control", [PONG_BODY]));
    await eventually(() => received.length === beat);
    connection.beat(TRANSPORT_LIMITS.maxSilentIntervals, { sendsPings: true });
  }
  assert.deepEqual(closed, ["peer is not reading"]);
  assert.equal(written, offered);
  connection.close("again");
  assert.equal(closed.length, 1);
});

test("a connection stays open while the peer reads, however slowly", TEST_TIMEOUT, async (t) => {
  const { connection, remote, received, closed } = await openConnection(t);
  remote.pause();
  for (let idleIterations = 0; idleIterations < 30; idleIterations += 1) {
    while (connection.queue.offer("bulk", [new Uint8Array(500_000)])) idleIterations = 0;
    await new Promise<void>((resolve) => setImmediate(resolve));
  }
  for (let beat = 1; beat <= 3 * TRANSPORT_LIMITS.maxSilentIntervals; beat += 1) {
    const writesBefore = connection.queue.completedWrites;
    remote.resume();
    await eventually(() => connection.queue.completedWrites > writesBefore || !connection.queue.isWriting);
    remote.pause();
    remote.write(encodeFrame("control", [PONG_BODY]));
    await eventually(() => received.length === beat);
    connection.beat(TRANSPORT_LIMITS.maxSilentIntervals, { sendsPings: true });
  }
  assert.deepEqual(closed, []);
});

test("a connection is closed if the peer sends nothing for several beats", TEST_TIMEOUT, async (t) => {
  const { connection, remote, received, closed } = await openConnection(t);
  remote.resume();
  for (let beat = 1; beat <= 20; beat += 1) {
    connection.beat(TRANSPORT_LIMITS.maxSilentIntervals, { sendsPings: true });
    remote.write(encodeFrame("control", [PONG_BODY]));
    await eventually(() => received.length === beat);
  }
  for (let beat = 0; beat < TRANSPORT_LIMITS.maxSilentIntervals; beat += 1)
    connection.beat(TRANSPORT_LIMITS.maxSilentIntervals, { sendsPings: true });
  assert.deepEqual(closed, []);
  connection.beat(TRANSPORT_LIMITS.maxSilentIntervals, { sendsPings: true });
  assert.deepEqual(closed, ["keepalive timed out"]);
});
