import assert from "node:assert/strict";
import { test } from "node:test";
import { SnapshotStreamWriter } from "../../storage/snapshot-stream.ts";
import type { Storage } from "../../storage/storage.ts";
import { createMemoryStorage } from "../../storage/memory-storage.ts";
import { entry } from "../../storage/test/fixture.ts";
import { createInitialBase } from "../membership/identity/initial-base.ts";
import { decodeSnapshotAck, decodeSnapshotChunk, encodeSnapshotAck, encodeSnapshotChunk } from "../frames/peer-frames.ts";
import { Snapshotter } from "./snapshotter.ts";
import { SnapshotReceiver, SnapshotSender } from "./snapshot-transfer.ts";
import { StateStream } from "./state-stream.ts";

const base = createInitialBase([
  { id: "00000000000000aa", name: "a", peerAddress: "", clientAddresses: [], incarnation: "1", promotable: false },
]);
const meta = { ...base, lastIncludedIndex: 50 };

const nextIteration = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

async function bootstrappedStorage(): Promise<Storage> {
  const storage = createMemoryStorage();
  await storage.bootstrap(base);
  return storage;
}

test("a receiver builds a state from chunks and installs it once the sink references it", async () => {
  const storage = await bootstrappedStorage();
  const chunks: Uint8Array[] = [];
  const outcomes: string[] = [];
  const receiver = new SnapshotReceiver({
    from: "00000000000000aa",
    begin: { term: 1, transfer: 3, storedBytes: 0, meta },
    sink: new SnapshotStreamWriter(storage, meta),
    restorer: {
      write: (bytes) => void chunks.push(bytes),
      buildIndexes: () => true,
      finish: () => undefined,
    },
    ack: ([frame]) => {
      const { outcome, received } = decodeSnapshotAck(frame!)!;
      outcomes.push(`${outcome} ${received}`);
    },
    pause: nextIteration,
    onComplete: () => ({ resetLog: true }),
    onInstalled: () => outcomes.push("in place"),
    onAborted: (reason) => outcomes.push(reason),
  });
  // The second chunk arrives too early and is resent at the end.
  for (const [offset, length] of [
    [0, 10],
    [20, 0],
    [10, 10],
    [20, 0],
  ] as const)
    receiver.onChunk(Buffer.concat(encodeSnapshotChunk({ transfer: 3, offset, bytes: new Uint8Array(length).fill(offset) })));
  for (let i = 0; i < 10; i++) await nextIteration();
  assert.deepEqual(outcomes, ["receiving 0", "receiving 10", "receiving 20", "in place", "installed 20"]);
  assert.equal(chunks.length, 2);
  assert.equal(storage.store!.header!.pageBytes, 20);
});

test("a sender rewinds to the last acknowledged byte, and aborts if the receiver restarted with nothing", async () => {
  const chunks: string[] = [];
  let remaining = 6;
  let cancelled = 0;
  const source = { read: () => (remaining-- > 0 ? new Uint8Array(100) : undefined), cancel: () => void cancelled++ };
  const outcomes: boolean[] = [];
  const sender = new SnapshotSender(
    {
      term: 1,
      transfer: 3,
      storedBytes: 0,
      stream: new StateStream({ meta, source, pause: nextIteration }),
      stallMs: 1_000,
      abortAfterMs: 10_000,
      send: (_lane, frame) => {
        const chunk = decodeSnapshotChunk(Buffer.concat(frame));
        if (chunk?.transfer === 3) chunks.push(`${chunk.offset}+${chunk.bytes.byteLength}`);
        return true;
      },
      pendingBytes: () => 0,
      roundTripMs: () => 0,
      onDone: (installed) => outcomes.push(installed),
    },
    0,
  );
  const ack = (received: number): void =>
    sender.onAck(Buffer.concat(encodeSnapshotAck({ transfer: 3, received, outcome: "receiving" })), 0);
  const drainSent = async (): Promise<string> => {
    for (let i = 0; i < 20; i++) await nextIteration();
    return chunks.splice(0).join(" ");
  };
  sender.poll(0);
  assert.equal(await drainSent(), "0+100 100+100 200+100 300+100 400+100 500+100 600+0");
  ack(300);
  sender.poll(1_000);
  assert.equal(await drainSent(), "300+100 400+100 500+100 600+0");
  ack(600);
  sender.poll(2_000);
  assert.equal(await drainSent(), "600+0", "the final chunk is resent too");
  ack(0);
  sender.poll(3_000);
  assert.equal(await drainSent(), "");
  assert.deepEqual([outcomes, cancelled], [[false], 1]);
});

test("the node keeps iterating while a snapshot is written, even if a slice is empty or a write completes immediately", async () => {
  const storage = await bootstrappedStorage();
  await storage.append({ vote: undefined, entries: [entry(2, 1)] });
  let iterations = 0;
  let slices = 0;
  const done = new Promise<void>((resolve) => {
    const snapshotter = new Snapshotter({
      onFailed: assert.ifError,
      storage,
      minLogBytes: 0,
      now: () => 0,
      begin: () => ({
        meta: base,
        source: { read: () => (slices++ < 100 ? new Uint8Array(slices % 2) : undefined), cancel: () => {} },
      }),
      isPersisted: () => true,
      onCheckpoint: () => Promise.resolve(),
      pause: () =>
        new Promise((resume) => {
          iterations++;
          setImmediate(resume);
        }),
      onDone: resolve,
    });
    snapshotter.poll();
  });
  await done;
  assert.equal(iterations, 100);
});

/** Returns the MiB sent in each round trip of an endless snapshot, of which the link transmits at most `maxMib`. */
async function measureWindows(link: { readonly roundTripMs: number; readonly maxMib: number }): Promise<readonly number[]> {
  const source = { read: (maxBytes: number) => new Uint8Array(maxBytes), cancel: () => {} };
  let [sentBytes, maxBytes] = [0, 0];
  const sender = new SnapshotSender(
    {
      term: 1,
      transfer: 3,
      storedBytes: 0,
      stream: new StateStream({ meta, source, pause: () => Promise.resolve() }),
      stallMs: 1_000,
      abortAfterMs: 10_000,
      send: (_lane, frame) => {
        const chunk = decodeSnapshotChunk(Buffer.concat(frame));
        if (chunk?.transfer === 3) sentBytes += chunk.bytes.length;
        return true;
      },
      pendingBytes: () => Math.max(0, sentBytes - maxBytes),
      roundTripMs: () => link.roundTripMs,
      onDone: () => {},
    },
    0,
  );
  const windows: number[] = [];
  for (let round = 0; round < 4; round++) {
    const now = round * link.roundTripMs;
    const before = sentBytes;
    const received = Math.min(sentBytes, maxBytes);
    maxBytes = received + (link.maxMib << 20);
    if (received > 0) sender.onAck(Buffer.concat(encodeSnapshotAck({ transfer: 3, received, outcome: "receiving" })), now);
    sender.poll(now);
    await nextIteration();
    windows.push((sentBytes - before) / 2 ** 20);
  }
  return windows;
}

test("the window is 32 MiB on a long link, and stays small on a short one", async () => {
  assert.deepEqual(await measureWindows({ roundTripMs: 150, maxMib: 100 }), [32, 32, 32, 32]);
  assert.deepEqual(await measureWindows({ roundTripMs: 1, maxMib: 100 }), [2.5, 2.5, 2.5, 2.5]);
});

test("a sender queues only 2 MiB for a long link that is slow", async () => {
  assert.deepEqual(await measureWindows({ roundTripMs: 150, maxMib: 1 }), [3, 1, 1, 1]);
});

test("a sender repeats nothing while a slow connection is still transmitting", async () => {
  assert.deepEqual(await measureWindows({ roundTripMs: 2_000, maxMib: 0 }), [2, 0, 0, 0]);
});

test("a slice's memory is reused once it is acknowledged, unless a second copy may still be waiting", async () => {
  let filler = 0;
  const source = { read: (maxBytes: number) => new Uint8Array(maxBytes).fill(++filler), cancel: () => {} };
  const stream = new StateStream({ meta, source, pause: () => Promise.resolve() });
  const once = await stream.read(0);
  const twice = await stream.read(once.length);
  await stream.read(once.length);
  stream.onAcked(2 * once.length);
  assert.equal((await stream.read(2 * once.length)).buffer, once.buffer);
  await stream.read(3 * once.length);
  assert.ok(twice.every((byte) => byte === 2));
});
