import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import * as fc from "fast-check";
import { encodeFrame, PEER_FRAME_HEADER_BYTES, writeFrameHeader } from "./frame.ts";
import { encodeHello, PING_BODY } from "./control-frames.ts";
import { ManualClock } from "./test/manual-clock.ts";
import { toFrameParts, eventually, createTestHello, RawPeer, TestMember, waitIterations } from "./test/test-member.ts";
import type { TcpTransportOptions } from "./tcp-transport.ts";

const TEST_TIMEOUT = { timeout: 20_000 };

async function open(t: TestContext, number: number, options: Partial<TcpTransportOptions> = {}): Promise<TestMember> {
  const member = await new TestMember(number).open(options);
  t.after(() => member.transport.close());
  return member;
}

async function dial(t: TestContext, member: TestMember): Promise<RawPeer> {
  const peer = await RawPeer.dial(member.address.address);
  t.after(() => peer.socket.destroy());
  return peer;
}

/**
 * @guarantee hostile-input
 *
 * Malformed and malicious input is harmless.
 *
 * Malformed input from an unauthenticated client of a peer listener closes that client's connection and has no
 * other effect. The listener allocates no memory based on a length field until a checksum has been verified.
 * Unauthenticated connections are limited in both number and duration. Any argument that a caller passes is
 * either rejected or handled as specified, and decoding never throws.
 *
 * No request or disconnect, however it is timed, can crash a server or its host application, and a disconnected
 * client leaks no resources. While auth is enabled, unauthenticated requests are confined to a small separate
 * budget, so they can neither block a server thread nor take memory from authenticated users. Idle connections
 * to the peer port cannot displace a member's handshake.
 *
 * Peer and client-facing certificates can be rotated without downtime. The engine reloads the files
 * automatically and keeps existing connections open. If a file is partially written, is mismatched, or would be
 * rejected by others, the old certificate stays in use and the problem is reported.
 */
test("garbage from an unauthenticated client closes only that connection", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1);
  const member = await dial(t, a);
  member.sendHello(createTestHello(2));
  await eventually(() => member.controls.length === 1);
  const huge = new Uint8Array(PEER_FRAME_HEADER_BYTES);
  writeFrameHeader(huge, 0, "control", [new Uint8Array(65 << 10)]);
  const garbage: Uint8Array[] = [
    new TextEncoder().encode("GET / HTTP/1.1\r\nHost: a\r\n\r\n"),
    new TextEncoder().encode("\u0016\u0003\u0001\u0002\u0000\u0001\u0000\u0001\u0000padding padding"),
    new Uint8Array(1000).fill(0xff),
    new Uint8Array(1000),
    huge,
    encodeFrame("urgent", toFrameParts("no hello before")),
    encodeFrame("control", [PING_BODY]),
    encodeFrame("control", [encodeHello(createTestHello(3), "consensus").subarray(0, 20)]),
    encodeFrame("control", [Uint8Array.of(99)]),
    ...(await fc.sample(fc.uint8Array({ minLength: 12, maxLength: 300 }), { numRuns: 30 })),
  ];
  for (const bytes of garbage) {
    const client = await dial(t, a);
    client.socket.write(bytes);
    await eventually(() => client.closed);
    assert.equal(client.frames.length, 0);
  }
  assert.equal(a.transport.connections.handshaking, 0);
  member.send("urgent", toFrameParts("still here")[0] as Uint8Array);
  await a.waitUntil(() => a.received.length === 1);
  assert.equal(member.closed, false);
});

test("a connection that sends no handshake in time is closed", TEST_TIMEOUT, async (t) => {
  const clock = new ManualClock();
  const a = await open(t, 1, { clock });
  const silent = await dial(t, a);
  const slow = await dial(t, a);
  await eventually(() => a.transport.connections.handshaking === 2);
  const hello = encodeFrame("control", [encodeHello(createTestHello(2), "consensus")]);
  for (let i = 0; i < 40; i += 1) {
    slow.socket.write(hello.subarray(i, i + 1));
    clock.advance(100);
    await waitIterations(2);
  }
  assert.equal(a.transport.connections.handshaking, 2);
  clock.advance(1000);
  await eventually(() => silent.closed && slow.closed);
  assert.equal(a.transport.connections.handshaking, 0);
});

/** @guarantee hostile-input */
test("unauthenticated connections are limited and cannot lock out a member", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1, { limits: { maxHandshakes: 8 } });
  const b = await open(t, 2);
  const clients: RawPeer[] = [];
  for (let i = 0; i < 100; i += 1) {
    clients.push(await dial(t, a));
    assert.ok(a.transport.connections.handshaking <= 8);
  }
  await eventually(() => clients.filter(({ closed }) => closed).length >= 92);
  b.transport.setPeers([a.address]);
  await b.waitForReport(`up ${a.id}`);
  assert.ok(a.transport.connections.handshaking <= 8);
});

/** @guarantee hostile-input */
test("idle connections do not displace a member whose handshake is in flight", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1, { clock: new ManualClock(), limits: { maxHandshakes: 8 } });
  const hello = encodeFrame("control", [encodeHello(createTestHello(2), "consensus")]);
  const member = await dial(t, a);
  member.socket.write(hello.subarray(0, 1));
  // The server has read that byte by the time it has rejected a later connection.
  const later = await dial(t, a);
  later.socket.write(new Uint8Array(1_000));
  await eventually(() => later.closed);
  const idle: RawPeer[] = [];
  for (let i = 0; i < 40; i += 1) idle.push(await dial(t, a));
  await eventually(() => idle.filter(({ closed }) => closed).length >= 32);
  member.socket.write(hello.subarray(1));
  await eventually(() => member.closed || member.controls.length > 0);
  assert.equal(member.controls[0]?.kind, "hello");
});

test("connections from accepted members are also limited", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1, { limits: { maxAccepted: 3 } });
  const peers: RawPeer[] = [];
  for (let number = 2; number < 6; number += 1) {
    const peer = await dial(t, a);
    peer.sendHello(createTestHello(number));
    await eventually(() => peer.controls.length === 1);
    peers.push(peer);
  }
  assert.deepEqual(
    peers.map(({ controls }) => controls[0]?.kind),
    ["hello", "hello", "hello", "rejection"],
  );
  assert.equal(a.transport.connections.accepted, 3);
});

test("a rejected connection that the peer does not close is closed after a delay", TEST_TIMEOUT, async (t) => {
  const clock = new ManualClock();
  const a = await open(t, 1, { clock });
  a.admit = () => "no";
  const peer = await RawPeer.dial(a.address.address);
  t.after(() => peer.socket.destroy());
  peer.socket.allowHalfOpen = true;
  peer.sendHello(createTestHello(2));
  await eventually(() => peer.controls[0]?.kind === "rejection");
  peer.socket.write(new Uint8Array(100_000));
  await waitIterations();
  assert.equal(a.transport.connections.handshaking, 1);
  clock.advance(5000);
  assert.equal(a.transport.connections.handshaking, 0);
});

test("a new connection replaces only the older one with the same member and purpose", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1);
  const older = await dial(t, a);
  older.sendHello(createTestHello(2));
  await eventually(() => older.controls.length === 1);
  const snapshots = await dial(t, a);
  snapshots.sendHello(createTestHello(2), "snapshot");
  await eventually(() => snapshots.controls.length === 1);
  const newer = await dial(t, a);
  newer.sendHello(createTestHello(2, { bootId: 8 }));
  await eventually(() => older.closed && newer.controls.length === 1);
  assert.equal(snapshots.closed, false);
  assert.equal(a.transport.connections.accepted, 2);
  newer.send("bulk", Uint8Array.of(65));
  snapshots.send("snapshot", Uint8Array.of(66));
  await a.waitUntil(() => a.received.length === 2);
});

test("a frame on the wrong lane, or a second handshake, closes the connection", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1);
  const violations: readonly (readonly ["consensus" | "snapshot", (peer: RawPeer) => void])[] = [
    ["consensus", (peer) => peer.send("snapshot", Uint8Array.of(1))],
    ["snapshot", (peer) => peer.send("urgent", Uint8Array.of(1))],
    ["snapshot", (peer) => peer.send("bulk", Uint8Array.of(1))],
    ["consensus", (peer) => peer.sendHello(createTestHello(2))],
    ["consensus", (peer) => peer.socket.write(encodeFrame("urgent", toFrameParts("x")).fill(0, 12))],
  ];
  for (const [purpose, send] of violations) {
    const peer = await dial(t, a);
    peer.sendHello(createTestHello(2), purpose);
    await eventually(() => peer.controls.length === 1);
    send(peer);
    await eventually(() => peer.closed);
  }
  assert.equal(a.received.length, 0);
  assert.equal(a.transport.connections.accepted, 0);
});

test("control frames from a later version are ignored", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1);
  const peer = await dial(t, a);
  peer.sendHello(createTestHello(2));
  await eventually(() => peer.controls.length === 1);
  peer.send("control", Uint8Array.of(77, 1, 2));
  peer.send("control", PING_BODY);
  await eventually(() => peer.controls.length === 2);
  assert.equal(peer.controls[1]?.kind, "pong");
});

/** @guarantee hostile-input */
test("a peer that sends pings without reading the replies cannot exhaust memory", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1);
  const peer = await dial(t, a);
  peer.sendHello(createTestHello(2));
  await eventually(() => peer.controls.length === 1);
  peer.socket.pause();
  const pings = Buffer.concat(Array.from({ length: 2000 }, () => encodeFrame("control", [PING_BODY])));
  for (let i = 0; i < 100; i += 1) await new Promise<void>((resolve) => peer.socket.write(pings, () => resolve()));
  peer.send("urgent", Uint8Array.of(65));
  await a.waitUntil(() => a.received.length === 1);
  peer.socket.resume();
  await waitIterations(100);
  // Of the 200,000 pings, those in one iteration share a reply, and at most one reply is queued.
  assert.ok(peer.controls.length < 20_000, `${peer.controls.length} replies`);
});

test("full-size frames are accepted after the handshake, and larger ones are not", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1, { limits: { maxFrameBytes: 1 << 20 } });
  const peer = await dial(t, a);
  peer.sendHello(createTestHello(2));
  await eventually(() => peer.controls.length === 1);
  peer.send("bulk", new Uint8Array(1 << 20));
  await a.waitUntil(() => a.received.length === 1);
  peer.send("bulk", new Uint8Array((1 << 20) + 1));
  await eventually(() => peer.closed);
});

test("no connection stays half open if the admission check changes the peers", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1);
  const b = await open(t, 2);
  a.admit = () => {
    a.transport.setPeers([]);
    return undefined;
  };
  a.transport.setPeers([b.address]);
  await eventually(() => b.transport.connections.accepted === 0 && b.transport.connections.handshaking === 0);
  await waitIterations(50);
  assert.deepEqual(a.reports, []);
  assert.equal(b.transport.connections.accepted, 0);
});
