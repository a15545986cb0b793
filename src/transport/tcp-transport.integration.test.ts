import assert from "node:assert/strict";
import { createServer, type AddressInfo } from "node:net";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { EngineError } from "../errors.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { encodeRejection } from "./control-frames.ts";
import { PeerResolver } from "./peer-resolver.ts";
import { ManualClock } from "./test/manual-clock.ts";
import { Relay } from "./test/relay.ts";
import { toFrameParts, eventually, createTestHello, RawListener, TestMember, waitIterations } from "./test/test-member.ts";
import type { TcpTransportOptions } from "./tcp-transport.ts";
import type { Hello, PeerTraffic } from "./transport.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";

const TEST_TIMEOUT = { timeout: 20_000 };

async function open(
  t: TestContext,
  number: number,
  options: Partial<TcpTransportOptions> = {},
  overrides: Partial<Hello> = {},
): Promise<TestMember> {
  const member = await new TestMember(number, overrides).open(options);
  t.after(() => member.transport.close());
  return member;
}

async function openRelay(t: TestContext, target: TestMember): Promise<{ readonly relay: Relay; readonly address: string }> {
  const relay = new Relay(target.address.address);
  t.after(() => relay.close());
  return { relay, address: await relay.listen() };
}

function introduce(...members: readonly TestMember[]): void {
  for (const member of members) member.transport.setPeers(members.map(({ address }) => address));
}

test("two members exchange frames on all lanes", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1);
  const b = await open(t, 2);
  introduce(a, b);
  await Promise.all([a.waitForReport(`up ${b.id}`), b.waitForReport(`up ${a.id}`)]);
  assert.deepEqual(a.hellos.get(b.id), b.hello);
  assert.deepEqual(b.hellos.get(a.id), a.hello);
  for (const lane of ["urgent", "bulk", "snapshot"] as const) {
    assert.equal(a.send(b, lane, `a to b, ${lane}`), true);
    assert.equal(b.send(a, lane, `b to a, ${lane}`), true);
  }
  await Promise.all([a.waitUntil(() => a.received.length === 3), b.waitUntil(() => b.received.length === 3)]);
  for (const [member, other, text] of [
    [a, b, "b to a"],
    [b, a, "a to b"],
  ] as const) {
    const sorted = [...member.received].sort((first, second) => first.lane.localeCompare(second.lane));
    assert.deepEqual(
      sorted,
      (["bulk", "snapshot", "urgent"] as const).map((lane) => ({ from: other.id, lane, text: `${text}, ${lane}` })),
    );
  }
});

test("traffic and ping times between two members are measured", TEST_TIMEOUT, async (t) => {
  const startedAt = performance.now();
  const limits = { pingIntervalMs: 20 };
  const a = await open(t, 1, { limits });
  const b = await open(t, 2, { limits });
  introduce(a, b);
  await Promise.all([a.waitForReport(`up ${b.id}`), b.waitForReport(`up ${a.id}`)]);
  const trafficOf = (member: TestMember): PeerTraffic => member.transport.traffic!()[0]!;
  const before = trafficOf(a).sentBytes;
  a.send(b, "bulk", "x".repeat(100_000));
  await b.waitUntil(() => b.received.length === 1);
  await eventually(() => trafficOf(a).roundTrips.count >= 3);
  const { member, isUp, sentBytes, sendFailures, roundTrips } = trafficOf(a);
  assert.deepEqual([member, isUp, sendFailures], [b.id, true, 0]);
  assert.ok(sentBytes >= before + 100_000 && sentBytes < before + 200_000, `${sentBytes - before} bytes`);
  assert.ok(trafficOf(b).receivedBytes >= 100_000);
  assert.ok(roundTrips.sumMs > 0 && roundTrips.sumMs < performance.now() - startedAt, `${roundTrips.sumMs} ms`);

  await b.transport.close();
  await eventually(() => !trafficOf(a).isUp);
  a.send(b, "urgent", "nobody is there");
  assert.equal(trafficOf(a).sendFailures, 1);
  assert.ok(trafficOf(a).sentBytes >= sentBytes, "the sent bytes counter never decreases");
});

test("a member with several addresses is reached at one that responds, which may be a Unix socket", TEST_TIMEOUT, async (t) => {
  const directory = temporaryDirectory();
  const a = await open(t, 1);
  const b = await open(t, 2, { listen: `127.0.0.1:0,unix:${path.join(directory, "b")}` });
  const [address = "", socket = ""] = b.transport.listening?.split(",") ?? [];
  assert.match(address, /^127\.0\.0\.1:[1-9]/);
  for (const addresses of [`127.0.0.1:1,${address}`, `127.0.0.1:1,${socket}`]) {
    a.transport.setPeers([{ id: b.id, address: addresses }]);
    await a.waitForReport(`up ${b.id}`);
    assert.equal(a.transport.traffic?.()[0]?.isUp, true, addresses);
    a.transport.setPeers([]);
    await a.waitForReport(`down ${b.id}`);
    a.reports.length = 0;
  }
});

test("three members preserve each lane's order", TEST_TIMEOUT, async (t) => {
  const members = [await open(t, 1), await open(t, 2), await open(t, 3)];
  introduce(...members);
  for (const member of members)
    await member.waitUntil(() => member.reports.filter((report) => report.startsWith("up")).length === 2);
  const frames = 500;
  for (let i = 0; i < frames; i += 1) {
    // Sizes range from tiny frames, which are coalesced, to frames of several slices.
    const text = `${i} `.padEnd(i % 50 === 0 ? 400_000 : (i * 37) % 6000, "x");
    for (const from of members) {
      for (const to of members) {
        if (from === to) continue;
        while (!from.transport.send(to.id, "bulk", toFrameParts(text))) await waitIterations(1);
      }
    }
  }
  for (const to of members) await to.waitUntil(() => to.received.length === 2 * frames);
  for (const to of members) {
    for (const from of members) {
      if (from !== to)
        assert.deepEqual(
          to.texts(from).map((text) => Number.parseInt(text, 10)),
          Array.from({ length: frames }, (_, i) => i),
        );
    }
  }
  for (const from of members) for (const to of members) await eventually(() => from.transport.pendingBytes(to.id, "bulk") === 0);
});

/** @guarantee bounded-memory */
test("urgent frames overtake queued bulk frames, and queued bytes are limited", TEST_TIMEOUT, async (t) => {
  const listener = new RawListener();
  t.after(() => listener.close());
  listener.onPeer = (peer) => peer.sendHello(createTestHello(2));
  const limits = { maxBulkBytes: 2 << 20, maxUrgentBytes: 64 << 10, maxSocketBytes: 128 << 10 };
  const a = await open(t, 1, { limits });
  const b = createTestHello(2).memberId;
  a.transport.setPeers([{ id: b, address: await listener.listen() }]);
  await a.waitForReport(`up ${b}`);
  const [reader] = listener.peers;
  assert.ok(reader !== undefined);
  reader.socket.pause();
  const frameBytes = 10_000;
  const bulk = [new Uint8Array(frameBytes)];
  let sent = 0;
  // Send until both our buffers and the OS's are full, and nothing has moved for many iterations.
  for (let idleIterations = 0; idleIterations < 50; idleIterations += 1) {
    while (a.transport.send(b, "bulk", bulk)) {
      sent += 1;
      idleIterations = 0;
    }
    await waitIterations(1);
    assert.ok(a.transport.pendingBytes(b, "bulk") <= limits.maxBulkBytes);
  }
  assert.ok(a.transport.pendingBytes(b, "bulk") > limits.maxBulkBytes - 2 * frameBytes);
  assert.equal(a.transport.send(b, "urgent", toFrameParts("first")), true);
  while (a.transport.send(b, "urgent", bulk)) sent += 1;
  reader.socket.resume();
  await eventually(() => reader.frames.length === sent + 1 + 1);
  const frames = reader.frames.filter(({ lane }) => lane !== "control");
  const firstUrgent = frames.findIndex(({ lane }) => lane === "urgent");
  const lastUrgent = frames.findLastIndex(({ lane }) => lane === "urgent");
  assert.equal(new TextDecoder().decode(frames[firstUrgent]?.body), "first");
  assert.ok(frames.slice(firstUrgent, lastUrgent + 1).every(({ lane }) => lane === "urgent"));
  const overtaken = (frames.length - 1 - lastUrgent) * frameBytes;
  assert.ok(overtaken >= limits.maxBulkBytes - limits.maxSocketBytes - 4 * frameBytes, `${overtaken} bytes were overtaken`);
  await eventually(() => a.transport.pendingBytes(b, "bulk") === 0);
});

test("a broken connection drops its queued frames", TEST_TIMEOUT, async (t) => {
  const listener = new RawListener();
  t.after(() => listener.close());
  listener.onPeer = (peer) => peer.sendHello(createTestHello(2));
  const a = await open(t, 1, { limits: { maxBulkBytes: 1 << 20 } });
  const b = createTestHello(2).memberId;
  a.transport.setPeers([{ id: b, address: await listener.listen() }]);
  await a.waitForReport(`up ${b}`);
  listener.peers[0]?.socket.pause();
  for (let idleIterations = 0; idleIterations < 30; idleIterations += 1) {
    while (a.transport.send(b, "bulk", [new Uint8Array(50_000)])) idleIterations = 0;
    await waitIterations(1);
  }
  assert.ok(a.transport.pendingBytes(b, "bulk") > 0);
  listener.peers[0]?.socket.destroy();
  await a.waitForReport(`down ${b}`);
  await waitIterations();
  assert.equal(a.transport.pendingBytes(b, "bulk"), 0);
});

test("a frame is dropped if it is too large, has no peer, or its connection is down", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1, { limits: { maxFrameBytes: 1000 } });
  const b = await open(t, 2);
  assert.equal(a.transport.send(b.id, "urgent", toFrameParts("x")), false);
  a.transport.setPeers([b.address]);
  assert.equal(a.transport.send(b.id, "urgent", toFrameParts("x")), false);
  await a.waitForReport(`up ${b.id}`);
  assert.equal(a.transport.send(b.id, "bulk", [new Uint8Array(1001)]), false);
  assert.equal(a.transport.send(b.id, "bulk", [new Uint8Array(1000)]), true);
});

/** @guarantee availability */
test("connections recover when the peer restarts on the same port", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1);
  const b = await open(t, 2);
  introduce(a, b);
  await a.waitForReport(`up ${b.id}`);
  const { address } = b.address;
  for (let restart = 0; restart < 3; restart += 1) {
    a.reports.length = 0;
    await b.transport.close();
    await a.waitForReport(`down ${b.id}`);
    assert.equal(a.send(b, "urgent", "lost"), false);
    assert.notEqual(a.problems.get(b.id), undefined);
    a.reports.length = 0;
    b.hello = createTestHello(2, { bootId: 100 + restart });
    await b.open({ listen: address });
    b.transport.setPeers([a.address]);
    await a.waitForReport(`up ${b.id}`);
    assert.equal(a.hellos.get(b.id)?.bootId, 100 + restart);
    assert.equal(a.transport.traffic?.()[0]?.isUp, true);
    assert.equal(a.send(b, "bulk", `hello ${restart}`), true);
    await b.waitUntil(() => b.texts(a).includes(`hello ${restart}`));
  }
});

test("a failed redial is reported if the peer is gone, but not if it only closed the connection", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1);
  const b = await open(t, 2);
  introduce(a, b);
  await a.waitForReport(`up ${b.id}`);
  assert.ok(a.transport.roundTripMs(b.id) > 0, "the handshake measures the round-trip time");
  a.reports.length = 0;
  // This closes the connections from a, which b then accepts again.
  b.transport.setPeers([]);
  await a.waitForReport(`up ${b.id}`);
  assert.deepEqual([a.reports, a.redialFailures], [[`down ${b.id}`, `up ${b.id}`], []]);
  await b.transport.close();
  await a.waitUntil(() => a.redialFailures.includes(b.id));
  assert.equal(a.transport.roundTripMs(b.id), 0);
});

test("a connection to a vanished process is closed when the restarted process dials", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1);
  const b = await open(t, 2);
  const { relay, address } = await openRelay(t, b);
  a.transport.setPeers([{ id: b.id, address }]);
  b.transport.setPeers([a.address]);
  await Promise.all([a.waitForReport(`up ${b.id}`), b.waitForReport(`up ${a.id}`)]);
  relay.freeze();
  a.reports.length = 0;
  b.transport.setPeers([]);
  b.hello = createTestHello(2, { bootId: 100 });
  b.transport.setPeers([a.address]);
  // Otherwise, the silence would be noticed only after ten seconds.
  await a.waitForReport(`up ${b.id}`);
  assert.deepEqual(a.reports, [`down ${b.id}`, `up ${b.id}`]);
  assert.equal(a.hellos.get(b.id)?.bootId, 100);
  a.send(b, "urgent", "again");
  await b.waitUntil(() => b.texts(a).includes("again"));
});

/** @guarantee availability */
test(
  "a member that returns with a new address is immediately dialed at the address it connected from",
  TEST_TIMEOUT,
  async (t) => {
    const b = await open(t, 2);
    const port = b.address.address.split(":")[1];
    b.hello = { ...b.hello, peerAddress: `b.test:${port}` };
    // DNS still has the old address, and this side's clock is frozen.
    const clock = new ManualClock();
    const resolver = new PeerResolver({ clock, query: (_name, callback) => callback(["127.0.0.9"], undefined) });
    const a = await open(t, 1, { clock, resolver });
    a.transport.setPeers([{ id: b.id, address: b.hello.peerAddress }]);
    await eventually(() => a.problems.get(b.id) !== undefined);
    b.transport.setPeers([a.address]);
    await a.waitForReport(`up ${b.id}`);
    // A member can also advertise a different address than before.
    const moved = await open(t, 2, {}, { bootId: 8 });
    moved.hello = { ...moved.hello, peerAddress: moved.address.address };
    await b.transport.close();
    moved.transport.setPeers([a.address]);
    await a.waitUntil(() => a.hellos.get(b.id)?.bootId === 8);
  },
);

test("a member that advertises an old IP address is also tried at the address it connected from", TEST_TIMEOUT, async (t) => {
  const b = await open(t, 2);
  b.hello = { ...b.hello, peerAddress: b.address.address.replace("127.0.0.1", "127.0.0.9") };
  const a = await open(t, 1);
  a.transport.setPeers([{ id: b.id, address: b.hello.peerAddress }]);
  b.transport.setPeers([a.address]);
  await a.waitForReport(`up ${b.id}`);
});

test(
  "if another member responds at a peer's source address, the peer's own address is tried immediately",
  TEST_TIMEOUT,
  async (t) => {
    const other = await open(t, 3);
    const b = await open(t, 2);
    // Connections come from an address where another member responds, as they do behind a gateway.
    b.hello = { ...b.hello, peerAddress: other.address.address };
    const a = await open(t, 1);
    const { relay, address } = await openRelay(t, b);
    relay.cut();
    a.transport.setPeers([{ id: b.id, address }]);
    await eventually(() => relay.dials > 0);
    relay.heal();
    const dialedAt = performance.now();
    b.transport.setPeers([a.address]);
    await a.waitForReport(`up ${b.id}`);
    assert.ok(performance.now() - dialedAt < 2_400, "after a rejection, the redial would wait 2.5 to 5 s");
    assert.deepEqual(a.reports, [`up ${b.id}`]);
  },
);

/** @guarantee availability */
test("a member's name is resolved again as soon as a dial fails", TEST_TIMEOUT, async (t) => {
  const b = await open(t, 2);
  let address = "127.0.0.9";
  const resolver = new PeerResolver({ clock: createNodeClock(), query: (_name, callback) => callback([address], undefined) });
  const a = await open(t, 1, { resolver });
  a.transport.setPeers([{ id: b.id, address: `b.test:${b.address.address.split(":")[1]}` }]);
  await eventually(() => a.problems.get(b.id) !== undefined);
  address = "127.0.0.1";
  const changedAt = performance.now();
  await a.waitForReport(`up ${b.id}`);
  assert.ok(performance.now() - changedAt < 5_000, "the next periodic lookup would take 30 s");
});

test("if one direction breaks, the other stays up", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1);
  const b = await open(t, 2);
  const { relay, address } = await openRelay(t, b);
  a.transport.setPeers([{ id: b.id, address }]);
  b.transport.setPeers([a.address]);
  await Promise.all([a.waitForReport(`up ${b.id}`), b.waitForReport(`up ${a.id}`)]);
  relay.cut();
  await a.waitForReport(`down ${b.id}`);
  assert.equal(a.send(b, "urgent", "nothing"), false);
  assert.equal(b.send(a, "urgent", "still here"), true);
  await a.waitUntil(() => a.texts(b).includes("still here"));
  assert.deepEqual(b.reports, [`up ${a.id}`]);
  a.reports.length = 0;
  relay.heal();
  await a.waitForReport(`up ${b.id}`);
  assert.equal(a.send(b, "urgent", "back"), true);
  await b.waitUntil(() => b.texts(a).includes("back"));
});

/** @guarantee wiped-voters */
test("a rejection by the dialed side is reported with its reason", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1);
  const b = await open(t, 2);
  b.admit = (hello) => `no ${hello.name} here`;
  a.transport.setPeers([b.address]);
  await a.waitForReport(`refused ${b.id}: no n1 here`);
  assert.match(a.problems.get(b.id) ?? "", /no n1 here/);
  assert.deepEqual(a.reports, [`refused ${b.id}: no n1 here`]);
  assert.equal(a.send(b, "urgent", "x"), false);
  await eventually(() => b.transport.connections.handshaking === 0);
});

test(
  "the reason for a missing connection ignores other members' replies at addresses tried for the peer",
  TEST_TIMEOUT,
  async (t) => {
    const b = await open(t, 2);
    let dials = 0;
    b.admit = () => {
      dials++;
      return undefined;
    };
    const a = await open(t, 1, { hints: [b.address.address] });
    const down = await open(t, 3);
    const { address } = down;
    await down.transport.close();
    a.transport.setPeers([address]);
    const reasons = new Set<string>();
    await eventually(() => {
      reasons.add(a.problems.get(down.id) ?? "");
      return dials === 4;
    });
    reasons.delete("");
    assert.deepEqual([...reasons], ["connection refused (ECONNREFUSED)"]);
  },
);

test("a broken connection is redialed at the address that worked, before any hint", TEST_TIMEOUT, async (t) => {
  const [b, hinted] = [await open(t, 2), await open(t, 3)];
  let hintDials = 0;
  hinted.admit = () => void hintDials++;
  let dials = 0;
  b.admit = () => void dials++;
  const { relay, address } = await openRelay(t, b);
  const a = await open(t, 1, { hints: [hinted.address.address] });
  a.transport.setPeers([{ id: b.id, address }]);
  await eventually(() => a.transport.traffic!().some(({ isUp }) => isUp));
  relay.cut();
  relay.heal();
  await eventually(() => dials === 2);
  assert.equal(hintDials, 0);
});

test(
  "a rejection by the dialing side is reported with its reason, and a dial from the other side ends the backoff",
  TEST_TIMEOUT,
  async (t) => {
    const a = await open(t, 1);
    const b = await open(t, 2);
    a.admit = () => "wiped: see the manual";
    a.transport.setPeers([b.address]);
    await b.waitForReport(`refused ${a.id}: wiped: see the manual`);
    await a.waitUntil(() => a.problems.has(b.id));
    assert.match(a.problems.get(b.id) ?? "", /rejected by this member: wiped/);
    await eventually(() => b.transport.connections.accepted === 0);
    // Otherwise, `a` would wait seconds before redialing.
    a.admit = () => undefined;
    b.transport.setPeers([a.address]);
    await a.waitForReport(`up ${b.id}`);
  },
);

test("the next dial waits longer after a rejection", TEST_TIMEOUT, async (t) => {
  const clock = new ManualClock();
  const b = await open(t, 2);
  b.admit = () => "no";
  const { relay, address } = await openRelay(t, b);
  const a = await open(t, 1, { clock, random: { uint32: () => 0 } });
  a.transport.setPeers([{ id: b.id, address }]);
  await a.waitForReport(`refused ${b.id}: no`);
  clock.advance(2499);
  await waitIterations();
  assert.equal(relay.dials, 1);
  clock.advance(1);
  await eventually(() => relay.dials === 2);
});

test("a peer that rejects a dial, but keeps its own connection open, is redialed soon", TEST_TIMEOUT, async (t) => {
  const clock = new ManualClock();
  const a = await open(t, 1, { clock, random: { uint32: () => 0 } });
  const b = await open(t, 2);
  b.transport.setPeers([a.address]);
  await b.waitForReport(`up ${a.id}`);
  b.admit = () => "not yet";
  a.transport.setPeers([b.address]);
  await a.waitUntil(() => a.problems.has(b.id));
  b.admit = () => undefined;
  clock.advance(50);
  await a.waitForReport(`up ${b.id}`);
});

test("failed dials back off exponentially from 50 ms to 2 s", TEST_TIMEOUT, async (t) => {
  const clock = new ManualClock();
  const b = await open(t, 2);
  const { relay, address } = await openRelay(t, b);
  relay.cut();
  // With no beats, the redial timer is the first one due.
  const a = await open(t, 1, { clock, random: { uint32: () => 0xffff_ffff }, limits: { pingIntervalMs: 1e9 } });
  a.transport.setPeers([{ id: b.id, address }]);
  for (const [dials, waitMs] of [50, 100, 200, 400, 800, 1600, 2000, 2000].entries()) {
    await eventually(() => relay.dials === dials + 1 && clock.nextDueInMs <= waitMs);
    clock.advance(waitMs - 1);
    await waitIterations();
    assert.equal(relay.dials, dials + 1);
    clock.advance(1);
  }
  relay.heal();
  clock.advance(2000);
  await a.waitForReport(`up ${b.id}`);
});

test(
  "a connection is rejected if there is no common version, or if the wrong member or this one responds",
  TEST_TIMEOUT,
  async (t) => {
    const a = await open(t, 1, {}, { minProtocol: 2, maxProtocol: 3 });
    const b = await open(t, 2, {}, { minProtocol: 1, maxProtocol: 1 });
    a.transport.setPeers([b.address]);
    await a.waitForReport(
      /^refused .*: no common protocol version: n2 supports 1 to 1, n1 supports 2 to 3; run the same version/,
    );
    const c = await open(t, 3);
    const d = await open(t, 4);
    c.transport.setPeers([{ id: "f".repeat(16), address: d.address.address }]);
    await c.waitForReport(/^refused f{16}: found member 0{15}4 \(n4\) at the address of member f{16}$/);
    const twin = await open(t, 4);
    twin.transport.setPeers([{ id: "e".repeat(16), address: d.address.address }]);
    await twin.waitForReport(/^refused e{16}: a process with the same member ID dialed n4$/);
  },
);

test("a dial that reaches the wrong member does not disturb the connections to that member", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1);
  const b = await open(t, 2);
  a.transport.setPeers([b.address]);
  await a.waitForReport(`up ${b.id}`);
  const absentId = "f".repeat(16);
  a.transport.setPeers([b.address, { id: absentId, address: b.address.address }]);
  await a.waitForReport(/^refused f/);
  a.send(b, "urgent", "still there");
  await b.waitUntil(() => b.texts(a).includes("still there"));
  assert.deepEqual(a.reports, [
    `up ${b.id}`,
    `refused ${absentId}: found member ${b.id} (n2) at the address of member ${absentId}`,
  ]);
});

test("a member that does not know the caller does not respond on behalf of another", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1);
  const b = await open(t, 2);
  b.admit = () => "unknown: n1 is not a member";
  const absentId = "f".repeat(16);
  a.transport.setPeers([b.address, { id: absentId, address: b.address.address }]);
  await a.waitForReport(`refused ${b.id}: unknown: n1 is not a member`);
  await a.waitForReport(`refused ${absentId}: found member ${b.id} (n2) at the address of member ${absentId}`);
});

test("members with overlapping protocol versions can communicate", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1, {}, { minProtocol: 1, maxProtocol: 3 });
  const b = await open(t, 2, {}, { minProtocol: 2, maxProtocol: 9 });
  introduce(a, b);
  await Promise.all([a.waitForReport(`up ${b.id}`), b.waitForReport(`up ${a.id}`)]);
});

test("removing a peer closes both directions, and changing its address redials", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1);
  const b = await open(t, 2);
  const c = await open(t, 2, {}, { name: "moved" });
  introduce(a, b);
  await Promise.all([a.waitForReport(`up ${b.id}`), b.waitForReport(`up ${a.id}`)]);
  a.transport.setPeers([c.address]);
  assert.deepEqual(a.reports, [`up ${b.id}`, `down ${b.id}`]);
  await a.waitUntil(() => a.reports.length === 3);
  assert.equal(a.hellos.get(b.id)?.name, "moved");
  b.admit = () => "you are no peer";
  a.admit = b.admit;
  a.transport.setPeers([]);
  assert.deepEqual(a.reports.slice(3), [`down ${b.id}`]);
  await b.waitForReport(`down ${a.id}`);
  assert.equal(a.transport.connections.accepted, 0);
  assert.equal(a.transport.pendingBytes(b.id, "bulk"), 0);
  assert.ok(a.transport.traffic?.().every(({ member }) => member !== b.id));
});

test("setPeers() disconnects a member that was admitted, but never became a peer", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1);
  const b = await open(t, 2);
  b.transport.setPeers([a.address]);
  await b.waitForReport(`up ${a.id}`);
  a.admit = () => "you are no peer";
  a.transport.setPeers([]);
  assert.equal(a.transport.connections.accepted, 0);
  await b.waitForReport(`down ${a.id}`);
});

test("a snapshot connection is dialed on demand and closed when idle, without onUp or onDown", TEST_TIMEOUT, async (t) => {
  const clock = new ManualClock();
  const a = await open(t, 1, { clock, limits: { maxIdleIntervals: 3 } });
  const b = await open(t, 2);
  a.transport.setPeers([b.address]);
  await a.waitForReport(`up ${b.id}`);
  assert.equal(b.transport.connections.accepted, 1);
  for (let round = 0; round < 3; round += 1) {
    assert.equal(a.send(b, "snapshot", `chunk ${round}`), true);
    await b.waitUntil(() => b.texts(a).includes(`chunk ${round}`));
    assert.equal(b.transport.connections.accepted, 2);
    await eventually(() => a.transport.pendingBytes(b.id, "snapshot") === 0);
    for (let beat = 0; beat < 5; beat += 1) {
      clock.advance(2000);
      await waitIterations();
    }
    await eventually(() => b.transport.connections.accepted === 1);
  }
  assert.deepEqual(a.reports, [`up ${b.id}`]);
});

test("a snapshot connection can be dialed in advance, and a failure of that delays no frame", TEST_TIMEOUT, async (t) => {
  let isAdmitting = false;
  let rejections = 0;
  const a = await open(t, 1, { clock: new ManualClock() });
  const b = await open(t, 2);
  b.admit = () => (isAdmitting ? undefined : `not yet, ${++rejections}`);
  a.transport.setPeers([b.address]);
  a.transport.preconnectSnapshot(b.id);
  await eventually(() => rejections === 2 && b.transport.connections.handshaking === 0);
  isAdmitting = true;
  // The clock stands still, so a backoff would never end.
  await eventually(() => {
    a.transport.preconnectSnapshot(b.id);
    return b.transport.connections.accepted === 1;
  });
  assert.equal(a.send(b, "snapshot", "chunk"), true);
  await b.waitUntil(() => b.texts(a).includes("chunk"));
  assert.equal(b.transport.connections.accepted, 1);
});

test("a silent connection to a vanished peer is closed", TEST_TIMEOUT, async (t) => {
  const clock = new ManualClock();
  const a = await open(t, 1, { clock });
  const b = await open(t, 2, { clock });
  const c = await open(t, 3, { clock });
  const { relay, address } = await openRelay(t, b);
  a.transport.setPeers([{ id: b.id, address }, c.address]);
  await Promise.all([a.waitForReport(`up ${b.id}`), a.waitForReport(`up ${c.id}`)]);
  for (let beat = 0; beat < 40; beat += 1) {
    clock.advance(2000);
    await waitIterations();
  }
  assert.equal(a.reports.length, 2);
  relay.freeze();
  for (let beat = 0; beat < 5; beat += 1) {
    clock.advance(2000);
    await waitIterations();
  }
  assert.equal(a.reports.length, 2);
  clock.advance(2000);
  assert.deepEqual(a.reports.slice(2), [`down ${b.id}`]);
  assert.match(a.problems.get(b.id) ?? "", /keepalive timed out/);
  // The accepting side closes the connection later, on its own.
  assert.equal(b.transport.connections.accepted, 1);
  for (let beat = 0; beat < 12; beat += 1) {
    clock.advance(2000);
    await waitIterations();
  }
  assert.equal(b.transport.connections.accepted <= 1, true);
  assert.ok(a.reports.every((report) => !report.includes(c.id) || report.startsWith("up")));
});

test("a setPeers() call from onDown supersedes the call that triggered it", TEST_TIMEOUT, async (t) => {
  const members = [await open(t, 2), await open(t, 3), await open(t, 4)] as const;
  const [b, c, d] = members;
  let downs = 0;
  const a = new TestMember(1);
  await a.open({
    events: {
      admit: () => undefined,
      onFrame: () => {},
      onUp: (peer) => a.reports.push(`up ${peer}`),
      onDown: () => {
        downs += 1;
        a.transport.setPeers([d.address]);
      },
      onRejected: () => {},
    },
  });
  t.after(() => a.transport.close());
  a.transport.setPeers([b.address, c.address]);
  await eventually(() => a.reports.length === 2);
  a.transport.setPeers([]);
  await eventually(() => a.reports.length === 3);
  assert.equal(downs, 2);
  assert.equal(a.reports[2], `up ${d.id}`);
  assert.ok(a.transport.traffic?.().every(({ member }) => member !== b.id));
  assert.ok(a.transport.traffic?.().every(({ member }) => member !== c.id));
});

test("an unanswered dial ends after the handshake timeout", TEST_TIMEOUT, async (t) => {
  const clock = new ManualClock();
  const silent = createServer(() => {});
  await new Promise<void>((resolve) => silent.listen({ host: "127.0.0.1", port: 0 }, resolve));
  t.after(() => silent.close());
  const sockets: { destroy(): void }[] = [];
  let accepted = 0;
  silent.on("connection", (socket) => {
    accepted += 1;
    sockets.push(socket);
    socket.on("error", () => {});
  });
  t.after(() => sockets.forEach((socket) => socket.destroy()));
  const a = await open(t, 1, { clock });
  const b = "b".repeat(16);
  a.transport.setPeers([{ id: b, address: `127.0.0.1:${(silent.address() as AddressInfo).port}` }]);
  await eventually(() => accepted === 1);
  clock.advance(4999);
  assert.equal(a.problems.get(b), undefined);
  clock.advance(1);
  assert.match(a.problems.get(b) ?? "", /handshake timed out after 5000 ms/);
});

test("a connection is closed if its first frame is not a handshake", TEST_TIMEOUT, async (t) => {
  const responses: readonly (readonly Uint8Array[])[] = [
    [new TextEncoder().encode("SSH-2.0-OpenSSH_9.6\r\n")],
    [new Uint8Array(100_000)],
  ];
  for (const response of responses) {
    const listener = new RawListener();
    const a = await open(t, 1);
    listener.onPeer = (peer) => response.forEach((bytes) => peer.socket.write(bytes));
    a.transport.setPeers([{ id: "b".repeat(16), address: await listener.listen() }]);
    await eventually(() => a.problems.get("b".repeat(16)) !== undefined);
    assert.deepEqual(a.reports, []);
    await a.transport.close();
    await listener.close();
  }
});

test("a member that rejects and then dials is redialed immediately, even if its dial arrives first", TEST_TIMEOUT, async (t) => {
  const listener = new RawListener();
  t.after(() => listener.close());
  const a = await open(t, 1);
  const b = await open(t, 2);
  b.hello = { ...b.hello, peerAddress: await listener.listen() };
  a.transport.setPeers([{ id: b.id, address: b.hello.peerAddress }]);
  await eventually(() => listener.peers.length === 1);
  b.transport.setPeers([a.address]);
  await eventually(() => a.hellos.has(b.id) || b.reports.includes(`up ${a.id}`));
  const rejectedAt = performance.now();
  listener.peers[0]!.send("control", encodeRejection("joining: not yet"));
  await eventually(() => listener.peers.length === 2);
  assert.ok(performance.now() - rejectedAt < 2_400, "without the peer's dial, the redial would wait at least 2.5 s");
});

test("a rejection's reason is always shown as one line", TEST_TIMEOUT, async (t) => {
  const listener = new RawListener();
  t.after(() => listener.close());
  listener.onPeer = (peer) => peer.send("control", encodeRejection("a\nb\u0007"));
  const a = await open(t, 1);
  a.transport.setPeers([{ id: "b".repeat(16), address: await listener.listen() }]);
  await a.waitForReport(`refused ${"b".repeat(16)}: a b `);
});

test("a port in use fails with IN_USE, and an invalid or non-local address with INVALID_ARGUMENT", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1);
  const at = a.address.address;
  await assert.rejects(new TestMember(2).open({ listen: at }), (error) => {
    assert.ok(EngineError.is(error, "IN_USE"));
    assert.deepEqual(error.details, { resource: "port", location: at });
    return true;
  });
  await assert.rejects(new TestMember(2).open({ listen: "192.0.2.1:2380" }), {
    message:
      /^peer\.listen: cannot listen on 192\.0\.2\.1:2380: not an address of this machine \(available: .*127\.0\.0\.1.*\); if the member has moved/,
  });
  for (const listen of ["nonsense", "127.0.0.1"]) {
    await assert.rejects(new TestMember(2).open({ listen }), (error) => EngineError.is(error, "INVALID_ARGUMENT"), listen);
  }
});

test("a member can listen on a host name, on IPv6, or not at all", TEST_TIMEOUT, async (t) => {
  const named = await open(t, 1, { listen: "localhost:0" });
  assert.match(named.address.address, /^localhost:\d+$/);
  const dialOnly = await new TestMember(3).open({ listen: undefined as never });
  t.after(() => dialOnly.transport.close());
  assert.equal(dialOnly.transport.listening, undefined);
  dialOnly.transport.setPeers([named.address]);
  await dialOnly.waitForReport(`up ${named.id}`);
  dialOnly.send(named, "urgent", "by name");
  await named.waitUntil(() => named.received.length === 1);
  named.transport.setPeers([{ id: dialOnly.id, address: "" }]);
  assert.equal(named.send(dialOnly, "urgent", "on its own connection"), true);
  let ipv6: TestMember;
  try {
    ipv6 = await open(t, 6, { listen: "[::1]:0" });
  } catch (error) {
    assert.ok(EngineError.is(error, "INVALID_ARGUMENT"));
    t.diagnostic("no IPv6 on this machine");
    return;
  }
  assert.match(ipv6.address.address, /^\[::1\]:\d+$/);
  dialOnly.transport.setPeers([ipv6.address]);
  await dialOnly.waitForReport(`up ${ipv6.id}`);
});

test("close() completes immediately, is idempotent, and nothing is reported after it", TEST_TIMEOUT, async (t) => {
  const a = await open(t, 1);
  const b = await open(t, 2);
  introduce(a, b);
  await Promise.all([a.waitForReport(`up ${b.id}`), b.waitForReport(`up ${a.id}`)]);
  for (let i = 0; i < 10; i += 1) a.transport.send(b.id, "bulk", [new Uint8Array(1 << 20)]);
  const closing = a.transport.close();
  assert.equal(a.transport.close(), closing);
  assert.equal(a.transport.listening, undefined);
  await closing;
  assert.deepEqual(a.reports, [`up ${b.id}`]);
  a.transport.setPeers([b.address]);
  assert.equal(a.send(b, "urgent", "x"), false);
  await b.waitForReport(`down ${a.id}`);
});

test("a closed transport leaves no timer behind", TEST_TIMEOUT, async () => {
  const clock = new ManualClock();
  const a = await new TestMember(1).open({ clock });
  const b = await new TestMember(2).open({ clock });
  introduce(a, b);
  await a.waitForReport(`up ${b.id}`);
  a.send(b, "snapshot", "x");
  await Promise.all([a.transport.close(), b.transport.close()]);
  await waitIterations();
  assert.equal(clock.pendingTimers, 0);
});

test("a member that listens on a name waits for the name to resolve", TEST_TIMEOUT, async (t) => {
  const resolver = new PeerResolver({
    clock: createNodeClock(),
    query: (_name, callback) => void setImmediate(callback, ["127.0.0.1"], undefined),
  });
  const [a, b] = [await open(t, 1, { resolver, listen: "a.test:0" }), await open(t, 2)];
  b.transport.setPeers([{ id: a.id, address: `127.0.0.1:${a.address.address.split(":")[1]}` }]);
  await b.waitForReport(`up ${a.id}`);
});
