import assert from "node:assert/strict";
import { test } from "node:test";
import { MessageChannel } from "node:worker_threads";
import { createMailboxMemory, Mailbox, MAILBOX_FILLED, createWriteReceiver, MAILBOX_BYTES_MAX } from "./mailbox.ts";

function createPair(): readonly [sender: Mailbox, receiver: Mailbox] {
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

test("a mailbox holds one write until it is taken, and a taken write does not change afterward", () => {
  const [sender, receiver] = createPair();
  const other = { ...write, call: 7, record: new Uint8Array(MAILBOX_BYTES_MAX).fill(9), inSessions: true, isRelayed: true };
  assert.equal(sender.putWrite([write]), true);
  assert.equal(sender.putWrite([other]), false);
  const first = receiver.takeWrite();
  assert.equal(sender.putWrite([other]), true);
  const flags = { inSessions: false, isUrgent: false, isAuthChange: false, isWide: false, isRelayed: false };
  assert.deepEqual(receiver.takeWrite(), [{ ...flags, ...other }]);
  assert.deepEqual(first, [{ ...write, ...flags }]);
  assert.ok(first[0]!.record.buffer instanceof ArrayBuffer);
});

test("a mailbox rejects what it could not return intact", () => {
  const [sender] = createPair();
  for (const flag of ["isUrgent", "isAuthChange", "isWide"]) assert.equal(sender.putWrite([{ ...write, [flag]: true }]), false);
  assert.equal(sender.putWrite([{ ...write, record: new Uint8Array(MAILBOX_BYTES_MAX + 1) }]), false);
  assert.equal(sender.putWrite([write, { kind: "cancel", call: 1 }]), false);
  assert.equal(sender.putWrite([{ kind: "cancel", call: 1 }]), false);
  assert.equal(sender.putResponse([{ kind: "closed" }]), false);
});

test("a write's response round-trips", () => {
  const [sender, receiver] = createPair();
  const response = { kind: "written", call: 5, results: Uint8Array.of(0, 4, 5, 6).subarray(1) } as const;
  assert.equal(sender.putResponse([response, { kind: "closed" }]), false);
  assert.equal(sender.putResponse([response]), true);
  assert.deepEqual(receiver.takeResponse(), [response]);
});

test("writes that arrive during every iteration do not starve the event loop", async (context) => {
  const [sender, receiver] = createPair();
  const { port1, port2 } = new MessageChannel();
  context.after(() => port1.close());
  let iterations = 0;
  // Another writer's call arrives while the node is syncing.
  const iterate = (): void => {
    iterations++;
    if (sender.putWrite([write])) port1.postMessage(MAILBOX_FILLED, []);
  };
  const receiveWrite = createWriteReceiver({ receiveImmediately: iterate, receive: () => {} }, receiver);
  await new Promise((resolve) => {
    port2.on("message", () => {
      receiveWrite();
      setImmediate(resolve);
    });
    iterate();
  });
  assert.equal(iterations, 2, "only the first write triggers an immediate iteration");
  iterate();
  receiveWrite();
  assert.equal(iterations, 4, "a lone write triggers an immediate iteration again");
});
