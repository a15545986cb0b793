import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { MessageChannel, receiveMessageOnPort, Worker } from "node:worker_threads";
import * as fc from "fast-check";
import { createRingMemory, packReply, RequestReceiver, RequestSender, unpackReply, type DiskMessage } from "./request-ring.ts";
import type { DiskReply, DiskRequest } from "./disk-protocol.ts";
import { repoUrl } from "../../../test/support/paths.ts";

/** Each buffer is filled with its own number, so that a mix-up is visible. */
const buffers: Uint8Array[] = [1, 2, 3].map((number) => new Uint8Array(new SharedArrayBuffer(64)).fill(number));
buffers.push(new Uint8Array(64).fill(4));

function connect() {
  const { port1, port2 } = new MessageChannel();
  const memory = createRingMemory();
  const received: DiskRequest[] = [];
  const messages: DiskMessage[] = [];
  const sender = new RequestSender(memory, (message) => {
    messages.push(message);
    port1.postMessage(message);
  });
  const receiver = new RequestReceiver({
    memory,
    nextMessage: () => receiveMessageOnPort(port2)!.message as DiskMessage,
    onRequest: (request) => received.push(request),
  });
  /** Delivers one message, as the event loop would. Returns false if there is none. */
  const deliver = (): boolean => {
    const delivery = receiveMessageOnPort(port2);
    if (delivery !== undefined) receiver.onMessage(delivery.message as DiskMessage);
    return delivery !== undefined;
  };
  return { sender, receiver, received, messages, deliver, close: () => port1.close() };
}

test("requests arrive once and in order, whether the thread is waiting on the futex or in its event loop", async () => {
  const step = fc.oneof(
    {
      weight: 4,
      arbitrary: fc.record({ buffer: fc.constantFrom(0, 0, 0, 1, 1, 2, 3), from: fc.constantFrom(0, 0, 0, 8), to: fc.nat(64) }),
    },
    { weight: 1, arbitrary: fc.constantFrom("other", "receive", "leave", "deliver") },
  );
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 80, size: "max" }), (steps) => {
      const { sender, receiver, received, deliver, close } = connect();
      const sent: DiskRequest[] = [];
      let isInEventLoop = true;
      for (const action of steps) {
        const id = 2 ** 40 + sent.length;
        if (action === "deliver") deliver();
        else if (action === "leave" && !isInEventLoop) while (!(isInEventLoop = receiver.tryStopWaiting())) receiver.receive();
        else if (action === "receive" || action === "leave") {
          receiver.receive();
          isInEventLoop = false;
        } else {
          if (action === "other") sent.push({ id, kind: "restoreReserve" });
          else sent.push({ id, kind: "append", records: buffers[action.buffer]!.subarray(action.from, action.to) });
          sender.send(sent.at(-1)!);
        }
      }
      // A thread that has stopped waiting on the futex sees only messages.
      if (isInEventLoop) while (deliver());
      else receiver.receive();
      close();
      assert.deepEqual(received, sent);
    }),
    { numRuns: 300 },
  );
});

test("appends from a known buffer need no message while the thread is waiting on the futex", () => {
  const { sender, receiver, received, messages, close } = connect();
  for (let id = 1; id <= 100; id++) {
    sender.send({ id, kind: "append", records: buffers[id % 2]!.subarray(0, 40) });
    receiver.receive();
  }
  close();
  assert.equal(received.length, 100);
  assert.equal(messages.length, 2);
});

test("a thread that leaves the futex after each request misses none", async () => {
  const memory = createRingMemory();
  const program = `
    const { parentPort, receiveMessageOnPort, workerData } = require("node:worker_threads");
    import(workerData.url).then(({ RequestReceiver }) => {
      const receiver = new RequestReceiver({
        memory: workerData.memory,
        nextMessage: () => receiveMessageOnPort(parentPort).message,
        onRequest: ({ id }) => parentPort.postMessage(id),
      });
      parentPort.on("message", (message) => {
        receiver.onMessage(message);
        do receiver.receive();
        while (!receiver.tryStopWaiting());
      });
    });`;
  const worker = new Worker(program, {
    eval: true,
    workerData: { memory, url: repoUrl("src/storage/thread/request-ring.ts").href },
  });
  const sender = new RequestSender(memory, (message) => worker.postMessage(message, []));
  try {
    for (let id = 1; id <= 1_000; id++) {
      sender.send({ id, kind: "append", records: buffers[0]! });
      assert.deepEqual(await once(worker, "message", { signal: AbortSignal.timeout(20_000) }), [id]);
    }
  } finally {
    await worker.terminate();
  }
});

test("a reply round-trips through packing", () => {
  const times = { syncs: 5, syncMs: 6.5, commits: 7, commitMs: 8.5 };
  const gauges = {
    firstIndex: 1,
    logBytes: 2,
    oldLogBytes: 3,
    diskBytes: 2 ** 40,
    syncMs: 0.25,
    times,
    full: true,
    reserveBytes: 9,
  };
  const replies: DiskReply[] = [
    { id: 11 },
    { id: 12, gauges },
    { id: 0, gauges: { ...gauges, full: false } },
    { id: 13, value: 0, gauges },
  ];
  for (const reply of replies) assert.deepEqual(unpackReply(structuredClone(packReply(reply))), reply);
});
