import assert from "node:assert/strict";
import { test } from "node:test";
import { ImageWriter } from "../../storage/image.ts";
import type { Storage } from "../../storage/storage.ts";
import { createMemoryStorage } from "../../storage/memory-storage.ts";
import { entry } from "../../storage/test/fixture.ts";
import { foundingMeta } from "../members/founding.ts";
import { decodeSnapshotAck, decodeSnapshotChunk, encodeSnapshotAck, encodeSnapshotChunk } from "../frames/peer-frames.ts";
import { SnapshotMaker } from "./snapshot-maker.ts";
import { SnapshotReceiver, SnapshotSender } from "./snapshot-transfer.ts";
import { StateStream } from "./state-stream.ts";

const base = foundingMeta([
  { id: "00000000000000aa", name: "a", peerAddress: "", clientAddresses: [], incarnation: "1", promotable: false },
]);
const meta = { ...base, lastIncludedIndex: 50 };

const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

async function foundedStorage(): Promise<Storage> {
  const storage = createMemoryStorage();
  await storage.found(base);
  return storage;
}

test("a receiver builds a state from chunks and installs it once the sink references it", async () => {
  const storage = await foundedStorage();
  const chunks: Uint8Array[] = [];
  const outcomes: string[] = [];
  const receiver = new SnapshotReceiver({
    from: "00000000000000aa",
    begin: { term: 1, transfer: 3, meta },
    sink: new ImageWriter(storage, meta),
    restoring: {
      write: (bytes) => void chunks.push(bytes),
      finish: () => undefined,
    },
    ack: ([frame]) => {
      const { outcome, received } = decodeSnapshotAck(frame!)!;
      outcomes.push(`${outcome} ${received}`);
    },
    onComplete: () => ({ resetLog: true }),
    onInstalled: () => outcomes.push("in place"),
    onGivenUp: (reason) => outcomes.push(reason),
  });
  // The second chunk arrives too early and is resent at the end.
  for (const [offset, length] of [
    [0, 10],
    [20, 0],
    [10, 10],
    [20, 0],
  ] as const)
    receiver.onChunk(Buffer.concat(encodeSnapshotChunk({ transfer: 3, offset, bytes: new Uint8Array(length).fill(offset) })));
  for (let i = 0; i < 10; i++) await turn();
  assert.deepEqual(outcomes, ["receiving 0", "receiving 10", "receiving 20", "in place", "installed 20"]);
  assert.equal(chunks.length, 2);
  assert.equal(storage.store!.header!.pageBytes, 20);
});

test("a sender rewinds to the last acknowledged byte, and aborts if the receiver restarted with nothing", async () => {
  const chunks: string[] = [];
  let left = 6;
  let cancelled = 0;
  const source = { read: () => (left-- > 0 ? new Uint8Array(100) : undefined), cancel: () => void cancelled++ };
  const outcomes: boolean[] = [];
  const sender = new SnapshotSender(
    {
      to: "00000000000000bb",
      term: 1,
      transfer: 3,
      stream: new StateStream({ meta, source, pause: turn }),
      stallMs: 1_000,
      giveUpMs: 10_000,
      send: (_lane, frame) => {
        const chunk = decodeSnapshotChunk(Buffer.concat(frame));
        if (chunk?.transfer === 3) chunks.push(`${chunk.offset}+${chunk.bytes.byteLength}`);
        return true;
      },
      onDone: (installed) => outcomes.push(installed),
    },
    0,
  );
  const ack = (received: number): void =>
    sender.onAck(Buffer.concat(encodeSnapshotAck({ transfer: 3, received, outcome: "receiving" })), 0);
  const sent = async (): Promise<string> => {
    for (let i = 0; i < 20; i++) await turn();
    return chunks.splice(0).join(" ");
  };
  sender.poll(0);
  assert.equal(await sent(), "0+100 100+100 200+100 300+100 400+100 500+100 600+0");
  ack(300);
  sender.poll(1_000);
  assert.equal(await sent(), "300+100 400+100 500+100 600+0");
  ack(600);
  sender.poll(2_000);
  assert.equal(await sent(), "600+0", "the final chunk is resent too");
  ack(0);
  sender.poll(3_000);
  assert.equal(await sent(), "");
  assert.deepEqual([outcomes, cancelled], [[false], 1]);
});

test("the node keeps iterating while a snapshot is written, even if a slice is empty or a write completes immediately", async () => {
  const storage = await foundedStorage();
  await storage.append({ vote: undefined, entries: [entry(2, 1)] });
  let turns = 0;
  let slices = 0;
  const done = new Promise<void>((resolve) => {
    const maker = new SnapshotMaker({
      storage,
      logBytesMin: 0,
      now: () => 0,
      begin: () => ({
        meta: base,
        source: { read: () => (slices++ < 100 ? new Uint8Array(slices % 2) : undefined), cancel: () => {} },
      }),
      isPersisted: () => true,
      discardable: (index) => index,
      onDiscarded: () => {},
      pause: () =>
        new Promise((go) => {
          turns++;
          setImmediate(go);
        }),
      onDone: resolve,
    });
    maker.poll();
  });
  await done;
  assert.equal(turns, 100);
});
