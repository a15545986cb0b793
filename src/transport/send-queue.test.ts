import assert from "node:assert/strict";
import { connect, createServer, type AddressInfo, type Socket } from "node:net";
import { test, type TestContext } from "node:test";
import * as fc from "fast-check";
import { PeerFrameReader, type FrameLane } from "./frame.ts";
import { PeerSendQueue, type LaneLimits } from "./send-queue.ts";
import { eventually } from "./test/test-member.ts";

const TEST_TIMEOUT = { timeout: 20_000 };
const LIMITS: LaneLimits = {
  maxUrgentBytes: 1 << 20,
  maxBulkBytes: 4 << 20,
  maxSnapshotBytes: 1 << 20,
  maxSocketBytes: 64 << 10,
};

interface Pair {
  readonly local: Socket;
  readonly remote: Socket;
  readonly read: { readonly lane: FrameLane; readonly body: Uint8Array }[];
}

/** Returns a socket and the frames that arrive at its other end. */
async function pair(t: TestContext): Promise<Pair> {
  const server = createServer();
  await new Promise<void>((resolve) => server.listen({ host: "127.0.0.1", port: 0 }, resolve));
  const accepted = new Promise<Socket>((resolve) => server.once("connection", resolve));
  const local = connect({ host: "127.0.0.1", port: (server.address() as AddressInfo).port });
  await new Promise<void>((resolve) => local.once("connect", resolve));
  const remote = await accepted;
  const read: Pair["read"] = [];
  const reader = new PeerFrameReader(64 << 20, (lane, body) => read.push({ lane, body: body.slice() }));
  remote.on("data", (chunk: Buffer) => assert.equal(reader.read(chunk), undefined));
  for (const socket of [local, remote]) socket.on("error", () => {});
  t.after(() => {
    local.destroy();
    remote.destroy();
    server.close();
  });
  return { local, remote, read };
}

test("frames with any number of parts arrive intact and in order per lane", TEST_TIMEOUT, async (t) => {
  const { local, read } = await pair(t);
  const queue = new PeerSendQueue(local, LIMITS);
  queue.open();
  const part = fc.oneof(
    fc.uint8Array({ maxLength: 40 }),
    fc.integer({ min: 2000, max: 200_000 }).map((length) => new Uint8Array(length).fill(length)),
  );
  const samples = await fc.sample(
    fc.tuple(fc.constantFrom<FrameLane>("urgent", "bulk"), fc.array(part, { minLength: 1, maxLength: 5 })),
    { numRuns: 100 },
  );
  const expected: Record<string, Buffer[]> = { urgent: [], bulk: [] };
  const written: number[] = [];
  let offered = 0;
  for (const [lane, parts] of samples) {
    const number = offered;
    if (parts.every(({ byteLength }) => byteLength === 0)) continue;
    while (!queue.offer(lane, parts, () => written.push(number))) await new Promise<void>((resolve) => setImmediate(resolve));
    offered += 1;
    expected[lane]?.push(Buffer.concat(parts));
  }
  await eventually(() => read.length === offered && written.length === offered);
  for (const lane of ["urgent", "bulk"] as const) {
    const bodies = read.filter((frame) => frame.lane === lane).map(({ body }) => Buffer.from(body));
    assert.ok(bodies.length === expected[lane]?.length);
    bodies.forEach((body, i) => assert.ok(body.equals(expected[lane]?.[i] as Buffer)));
    assert.equal(queue.pendingBytes(lane), 0);
  }
  assert.deepEqual(
    [...written].sort((a, b) => a - b),
    Array.from({ length: offered }, (_, i) => i),
  );
  assert.equal(queue.isWriting, false);
});

test("a frame completes if its last part is empty and the socket's budget ends just before it", TEST_TIMEOUT, async (t) => {
  const { local, read } = await pair(t);
  const queue = new PeerSendQueue(local, LIMITS);
  queue.open();
  let written = 0;
  const filling = new Uint8Array(LIMITS.maxSocketBytes - 12);
  assert.equal(
    queue.offer("bulk", [filling, new Uint8Array(0)], () => (written += 1)),
    true,
  );
  await eventually(() => written === 1);
  await eventually(() => read.length === 1);
  assert.equal(queue.pendingBytes("bulk"), 0);
});

test("the frames of one iteration are sent in one write", TEST_TIMEOUT, async (t) => {
  const { local, read } = await pair(t);
  const queue = new PeerSendQueue(local, LIMITS);
  queue.open();
  for (let i = 0; i < 200; i += 1) queue.offer("urgent", [new Uint8Array(30).fill(i)]);
  queue.offer("bulk", [new Uint8Array(10_000)]);
  await eventually(() => read.length === 201 && !queue.isWriting);
  assert.equal(queue.completedWrites, 1);
});

test("frames offered before open() are queued, and a closed queue accepts none", TEST_TIMEOUT, async (t) => {
  const { local, read } = await pair(t);
  const queue = new PeerSendQueue(local, LIMITS);
  const order: string[] = [];
  queue.offer("bulk", [Uint8Array.of(1)], () => order.push("bulk"));
  queue.offer("urgent", [Uint8Array.of(2)], () => order.push("urgent"));
  await new Promise<void>((resolve) => setImmediate(resolve));
  assert.equal(read.length, 0);
  queue.open();
  await eventually(() => order.length === 2 && read.length === 2);
  assert.deepEqual(order, ["urgent", "bulk"]);
  local.destroy();
  queue.close();
  assert.equal(
    queue.offer("urgent", [Uint8Array.of(3)], () => order.push("never")),
    false,
  );
  queue.close();
  assert.equal(order.length, 2);
});

/** @guarantee bounded-memory */
test("the overhead of many small frames counts toward the limit", TEST_TIMEOUT, async (t) => {
  const { local } = await pair(t);
  const queue = new PeerSendQueue(local, LIMITS);
  let accepted = 0;
  while (queue.offer("urgent", [Uint8Array.of(1)])) accepted += 1;
  assert.ok(accepted > 1000 && accepted <= LIMITS.maxUrgentBytes / 64, `${accepted} frames`);
});

test("`written` can offer more frames", TEST_TIMEOUT, async (t) => {
  const { local, read } = await pair(t);
  const queue = new PeerSendQueue(local, LIMITS);
  queue.open();
  let remaining = 50;
  const more = (): void => {
    remaining -= 1;
    if (remaining > 0) assert.equal(queue.offer("bulk", [new Uint8Array(100_000)], more), true);
  };
  queue.offer("bulk", [new Uint8Array(100_000)], more);
  await eventually(() => read.length === 50);
});
