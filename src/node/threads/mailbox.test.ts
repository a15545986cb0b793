import assert from "node:assert/strict";
import { test } from "node:test";
import { MessageChannel, receiveMessageOnPort } from "node:worker_threads";
import type { FromNode, ToNode } from "../../protocol/messages.ts";
import { createMailboxMemory, Mailbox, MAILBOX_BYTES_MAX } from "./mailbox.ts";

function createPair<Message extends ToNode | FromNode>(): readonly [sender: Mailbox<Message>, receiver: Mailbox<Message>] {
  const memory = createMailboxMemory();
  return [new Mailbox(memory), new Mailbox(memory)];
}

const write = {
  kind: "write",
  call: 2 ** 45,
  record: Uint8Array.of(1, 2, 3),
  commands: 2,
  timeoutMs: 2 ** 53 - 1,
  issuedAt: 0.5,
} as const;
const read = {
  kind: "read",
  call: 3,
  reads: Uint8Array.of(1, 0, 0, 0, 97),
  count: 1,
  revision: 9,
  consistency: "eventual",
  minRevision: 8,
  maxStalenessMs: 0,
  timeoutMs: 100,
  issuedAt: undefined,
  modRevisions: undefined,
} as const;
const events = {
  kind: "watchUpdate",
  call: 4,
  type: "events",
  revision: 12,
  bytes: Uint8Array.of(8, 9),
  count: 2,
  reason: undefined,
  compactRevision: 0,
  more: true,
} as const;
const WRITE_FLAGS = { inSessions: false, isUrgent: false, isAuthChange: false, isWide: false, isRelayed: false };

test("a mailbox holds one batch until it is taken, and a taken batch does not change afterward", () => {
  const [sender, receiver] = createPair<ToNode>();
  const other = { ...write, call: 7, record: new Uint8Array(MAILBOX_BYTES_MAX - 64).fill(9), inSessions: true, isRelayed: true };
  assert.equal(sender.put([write]), true);
  assert.equal(sender.put([other]), false);
  const first = receiver.take();
  assert.equal(sender.put([other]), true);
  assert.deepEqual(receiver.take(), [{ ...WRITE_FLAGS, ...other }]);
  assert.deepEqual(first, [{ ...write, ...WRITE_FLAGS }]);
});

test("a mailbox rejects what it could not return intact, and stays empty", () => {
  const [sender] = createPair<ToNode | FromNode>();
  const bytes = new Uint8Array(1);
  assert.equal(sender.put([{ ...write, record: new Uint8Array(MAILBOX_BYTES_MAX) }]), false);
  assert.equal(sender.put([write, { kind: "cancel", call: 1 }]), false);
  assert.equal(sender.put([{ ...read, modRevisions: [1] }]), false);
  assert.equal(sender.put([{ kind: "read", call: 1, results: bytes, omitted: bytes }]), false);
  assert.equal(sender.put([{ ...events, type: "reset" }]), false);
  assert.equal(sender.put([]), false);
  assert.equal(sender.put([write]), true);
});

test("calls and responses round-trip in order, and refer to no shared memory", () => {
  const [sender, receiver] = createPair<ToNode | FromNode>();
  const results = new Uint8Array(MAILBOX_BYTES_MAX - 512).fill(4).subarray(1);
  const messages = [
    read,
    { ...write, ...WRITE_FLAGS, isUrgent: true, isAuthChange: true, isWide: true },
    { kind: "written", call: 5, results },
    { kind: "read", call: 6, results: Uint8Array.of(7) },
    events,
  ] as const;
  assert.equal(sender.put(messages), true);
  const taken = receiver.take();
  assert.deepEqual(taken, messages);
  for (const value of taken.flatMap((message) => Object.values(message) as unknown[]))
    if (value instanceof Uint8Array) assert.ok(value.buffer instanceof ArrayBuffer);
});

test("a burst of watches and of their responses is posted as one buffer, and arrives intact", (context) => {
  const [sender, receiver] = createPair<ToNode | FromNode>();
  const { port1, port2 } = new MessageChannel();
  context.after(() => port1.close());
  const ends = [undefined, new Uint8Array(0), Uint8Array.of(9, 9)];
  const messages = Array.from({ length: 240 }, (_, call): readonly (ToNode | FromNode)[] => [
    {
      kind: "watch",
      call,
      interval: { start: new Uint8Array(call % 4).fill(1), end: ends[(call >> 4) % 3] },
      fromRevision: call % 5 === 0 ? undefined : 2 ** 52 + call,
      initial: (call & 1) === 0,
      prevKv: (call & 2) === 0,
      ifCompacted: (call & 4) === 0 ? "throw" : "reset",
      only: ([undefined, "puts", "deletes"] as const)[call % 3],
      progressMs: (call & 8) === 0 ? 0.5 : Infinity,
      creditBytes: 100 - call,
    },
    { kind: "watchCreated", call, revision: 7 },
  ]).flat();
  assert.equal(sender.post(port1, [...messages, { kind: "cancel", call: 1 }]), false);
  assert.equal(sender.post(port1, messages), true);
  const posted: unknown = receiveMessageOnPort(port2)?.message;
  assert.ok(posted instanceof ArrayBuffer);
  assert.deepEqual(receiver.receive(posted), messages);
});
