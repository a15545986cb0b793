import assert from "node:assert/strict";
import { test } from "node:test";
import type { Hello, Transport } from "../../transport/transport.ts";
import { HEALTHY_LINK } from "./sim-network.ts";
import { SimMachine, SimProcess } from "./sim-process.ts";
import { SimRandom } from "./sim-random.ts";
import { SimScheduler } from "./sim-scheduler.ts";
import { FaultyNetwork } from "../test/faulty-network.ts";

interface TestEndpoint {
  readonly name: string;
  process: SimProcess;
  transport: Transport;
  readonly events: string[];
  rejection: string | undefined;
}

const hello = (memberId: string, bootId: number): Hello => ({
  clusterId: "c",
  memberId,
  incarnation: memberId,
  name: memberId,
  bootId,
  minProtocol: 1,
  maxProtocol: 1,
  featureLevel: 1,
  peerAddress: `${memberId}:1`,
  electionTimeoutMs: 1000,
});

const createNetwork = (
  seed = 1,
): { readonly scheduler: SimScheduler; readonly network: FaultyNetwork; open(name: string): TestEndpoint } => {
  const scheduler = new SimScheduler();
  const network = new FaultyNetwork({ scheduler, random: new SimRandom(seed) });
  let boots = 0;
  const open = (name: string): TestEndpoint => {
    const process = new SimProcess(new SimMachine({ name, scheduler }));
    const endpoint: { -readonly [P in keyof TestEndpoint]: TestEndpoint[P] } = {
      name,
      process,
      events: [],
      rejection: undefined,
      transport: undefined as never,
    };
    const bootId = ++boots;
    endpoint.transport = network.open({
      process,
      address: `${name}:1`,
      hello: () => hello(name, bootId),
      events: {
        admit: () => endpoint.rejection,
        onFrame: (from, lane, frame) => endpoint.events.push(`${from} ${lane} ${Buffer.from(frame).toString()}`),
        onUp: (peer) => endpoint.events.push(`up ${peer}`),
        onDown: (peer) => endpoint.events.push(`down ${peer}`),
        onRejected: (peer, reason) => endpoint.events.push(`refused ${peer}: ${reason}`),
      },
    });
    return endpoint;
  };
  return { scheduler, network, open };
};

const text = (content: string): readonly Uint8Array[] => [Buffer.from(content)];

test("frames arrive intact and in order per lane, and the receiver owns them", async () => {
  const { scheduler, open } = createNetwork();
  const a = open("a");
  const b = open("b");
  a.transport.setPeers([{ id: "b", address: "b:1" }]);
  assert.equal(a.transport.send("b", "bulk", text("too early")), false);
  await scheduler.advance(100);
  assert.deepEqual(a.events, ["up b"]);
  const bytes = Buffer.from("0");
  for (let count = 0; count < 20; count++) a.transport.send("b", "bulk", [Buffer.from(`${count}`)]);
  a.transport.send("b", "urgent", [bytes, Buffer.from("1")]);
  await scheduler.advance(10);
  assert.deepEqual(
    b.events.filter((line) => line.includes("bulk")),
    Array.from({ length: 20 }, (_, count) => `a bulk ${count}`),
  );
  assert.ok(b.events.includes("a urgent 01"));
  assert.equal(a.transport.pendingBytes("b", "bulk"), 0);
});

test("a cut affects one direction, a partition affects both, and healing ends both", async () => {
  const { scheduler, network, open } = createNetwork();
  const a = open("a");
  const b = open("b");
  a.transport.setPeers([{ id: "b", address: "b:1" }]);
  b.transport.setPeers([{ id: "a", address: "a:1" }]);
  await scheduler.advance(100);
  network.setLinkFaults("a", "b", { ...HEALTHY_LINK, cut: true });
  a.transport.send("b", "bulk", text("lost"));
  b.transport.send("a", "bulk", text("arrives"));
  await scheduler.advance(10);
  assert.deepEqual(b.events, ["up a"]);
  assert.deepEqual(a.events, ["up b", "b bulk arrives"]);
  network.partition(["a", "b"], [["a"], ["b"]]);
  b.transport.send("a", "bulk", text("lost"));
  await scheduler.advance(10);
  network.heal();
  a.transport.send("b", "bulk", text("healed"));
  await scheduler.advance(10);
  assert.deepEqual(b.events, ["up a", "a bulk healed"]);
  assert.equal(a.events.length, 2);
});

test("frames are lost, duplicated and reordered at about the configured rates", async () => {
  const { scheduler, network, open } = createNetwork(3);
  const a = open("a");
  const b = open("b");
  a.transport.setPeers([{ id: "b", address: "b:1" }]);
  await scheduler.advance(100);
  network.setFaults({ ...HEALTHY_LINK, lossRate: 0.2, duplicateRate: 0.1, reorderRate: 0.1, reorderMs: 5 });
  for (let count = 0; count < 2_000; count++) a.transport.send("b", "bulk", text(`${count}`));
  await scheduler.advance(100);
  const numbers = b.events.map((line) => Number(line.split(" ")[2]));
  assert.ok(numbers.length > 1_650 && numbers.length < 1_900, `${numbers.length} arrived`);
  assert.ok(numbers.some((number, i) => i > 0 && number < (numbers[i - 1] as number)));
});

test("a connection to a dead process goes down and loses its frames, and the next process at that address is reached", async () => {
  const { scheduler, open } = createNetwork();
  const a = open("a");
  const b = open("b");
  a.transport.setPeers([{ id: "b", address: "b:1" }]);
  await scheduler.advance(100);
  b.process.kill();
  a.transport.send("b", "bulk", text("nobody there"));
  await scheduler.advance(11_000);
  assert.deepEqual(a.events, ["up b", "down b"]);
  const restarted = open("b");
  await scheduler.advance(3_000);
  assert.deepEqual(a.events, ["up b", "down b", "up b"]);
  a.transport.send("b", "bulk", text("hello"));
  await scheduler.advance(10);
  assert.deepEqual(restarted.events, ["a bulk hello"]);
});

test("a returning member is dialed as soon as it dials, even if its absence went unnoticed", async () => {
  for (let seed = 1; seed <= 20; seed++) {
    for (const awayMs of [0, 60_000]) {
      const { scheduler, open } = createNetwork(seed);
      const a = open("a");
      const b = open("b");
      a.transport.setPeers([{ id: "b", address: "b:1" }]);
      await scheduler.advance(100);
      b.process.kill();
      await scheduler.advance(awayMs);
      open("b").transport.setPeers([{ id: "a", address: "a:1" }]);
      await scheduler.advance(5);
      assert.deepEqual(a.events, ["up b", "down b", "up b"]);
      await scheduler.advance(20_000);
      assert.deepEqual(a.events, ["up b", "down b", "up b"]);
    }
  }
});

test("either side can reject the other, which receives the reason", async () => {
  const { scheduler, open } = createNetwork();
  const a = open("a");
  const b = open("b");
  b.rejection = "not you";
  a.transport.setPeers([{ id: "b", address: "b:1" }]);
  await scheduler.advance(100);
  assert.deepEqual(a.events, ["refused b: not you"]);
  b.rejection = undefined;
  a.rejection = "nor you";
  await scheduler.advance(5_100);
  assert.deepEqual(b.events, ["refused a: nor you"]);
});

test("frames wait for a stopped receiver, and a reset loses in-flight frames", async () => {
  const { scheduler, network, open } = createNetwork();
  const a = open("a");
  const b = open("b");
  a.transport.setPeers([{ id: "b", address: "b:1" }]);
  await scheduler.advance(100);
  b.process.pause();
  a.transport.send("b", "bulk", text("waits"));
  await scheduler.advance(50);
  b.process.resume();
  await scheduler.advance(1);
  assert.deepEqual(b.events, ["a bulk waits"]);
  network.reset("a", "b");
  await scheduler.advance(200);
  assert.deepEqual(a.events, ["up b", "down b", "up b"]);
});

test("setPeers() disconnects an admitted member that is no peer, even during its handshake", async () => {
  for (const isEstablished of [false, true]) {
    const { scheduler, open } = createNetwork();
    const a = open("a");
    const b = open("b");
    let isAdmitted = false;
    Object.defineProperty(b, "rejection", { get: () => (isAdmitted ? "no peer" : void (isAdmitted = true)) });
    a.transport.setPeers([{ id: "b", address: "b:1" }]);
    for (let step = 0; step < 1_000; step++) if (!isAdmitted || isEstablished) await scheduler.advance(0.01);
    b.transport.setPeers([]);
    await scheduler.advance(1_000);
    assert.deepEqual(a.events, [...(isEstablished ? ["up b", "down b"] : []), "refused b: no peer"]);
  }
});
