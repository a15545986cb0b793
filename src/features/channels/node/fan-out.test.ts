/** A hub with many subscribers, driven one flush at a time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { singleKeyInterval } from "../../../core/bytes.ts";
import type { FromNode } from "../../../protocol/messages.ts";
import type { NodeContext } from "../../../node/context/node-context.ts";
import { UnreadResponses } from "../../../node/data/unread-responses.ts";
import { ChannelHub } from "./channel-hub.ts";
import { CHANNEL_POLL_MS } from "../limits.ts";
import { splitMessage } from "../../../core/message-parts.ts";
import { CHANNEL_LARGE_BATCH_BYTES_MAX, CHANNEL_MESSAGE_BYTES_MAX, packMessagePart } from "../../../protocol/channel-batch.ts";

const MIB = 1 << 20;

function open(subscribers: number, maxUnreadBytes: number) {
  const unread = new UnreadResponses(maxUnreadBytes);
  const posted: FromNode[] = [];
  let isAwake = false;
  const context = { state: { unread }, post: (message: FromNode) => void posted.push(message), wake: () => (isAwake = true) };
  const hub = new ChannelHub(context as unknown as NodeContext);
  for (let call = 1; call <= subscribers; call++)
    hub.subscribe({ kind: "subscribe", call, interval: singleKeyInterval(Uint8Array.of(7)), timeoutMs: 1 });
  const publish = (message: Uint8Array): void => {
    const batch = Buffer.concat([Uint8Array.of(1, 0, 0, 0, 7, 0, 0, 0, 0), message]);
    batch.writeUInt32LE(message.length, 5);
    hub.publish({ kind: "publish", call: 0, batch, timeoutMs: 1 });
  };
  const poll = (subscription: number): void =>
    hub.receive({ kind: "receive", call: subscribers + subscription, subscription, maxBytes: MIB, timeoutMs: 1 }, 0);
  /** Flushes until the hub is idle, and returns the batches that each flush has sent. */
  const run = (now = 0): Uint8Array[][] => {
    const flushes: Uint8Array[][] = [];
    do {
      isAwake = false;
      hub.flush(now);
      flushes.push(posted.splice(0).flatMap((message) => (message.kind === "receive" ? message.batches : [])));
    } while (isAwake);
    return flushes;
  };
  return { hub, unread, publish, poll, run };
}

test("a burst for many subscribers is spread over iterations, in order", () => {
  const { publish, poll, run, hub } = open(2_000, 64 * MIB);
  const sent = Array.from({ length: 200 }, (_, at) => at);
  for (const at of sent) publish(Uint8Array.of(at));
  const bytesAtOnce = hub.inspect().channels.backlogBytes;
  run();
  assert.ok(bytesAtOnce < hub.inspect().channels.backlogBytes / 4);
  poll(2_000);
  assert.deepEqual(
    run().flatMap((batches) => batches.map((batch) => batch.at(-1))),
    sent,
  );
});

test("deliveries that fall too far behind are replaced by a gap", () => {
  const { publish, poll, run } = open(2_000, 64 * MIB);
  for (let sent = 0; sent < 100; sent++) publish(Uint8Array.of(1));
  for (let sent = 0; sent < 16; sent++) publish(new Uint8Array(MIB));
  publish(Uint8Array.of(2));
  run();
  poll(1);
  assert.deepEqual(
    run()
      .flat()
      .slice(-3)
      .map((batch) => batch.at(-1)),
    [1, undefined, 2],
  );
});

test("a large message for many subscribers is sent only as fast as their thread consumes it", () => {
  const { publish, poll, run, unread } = open(50, 32 * MIB);
  for (let subscription = 1; subscription <= 50; subscription++) poll(subscription);
  publish(new Uint8Array(MIB));
  assert.deepEqual(
    run().map(({ length }) => length),
    [16, 16, 0],
  );
  assert.deepEqual(run(CHANNEL_POLL_MS), [[]]);
  unread.onConsumed(1, 32 * MIB);
  assert.equal(run(CHANNEL_POLL_MS).flat().length, 18);
});

test("the largest message reaches a local subscriber in one response, so that none holds a part of it", () => {
  const { run, hub } = open(1, 32 * MIB);
  for (const part of splitMessage("id", new Uint8Array(CHANNEL_MESSAGE_BYTES_MAX), MIB))
    hub.publish({ kind: "publish", call: 0, batch: packMessagePart(Uint8Array.of(7), part), timeoutMs: 1 });
  hub.receive({ kind: "receive", call: 2, subscription: 1, maxBytes: CHANNEL_LARGE_BATCH_BYTES_MAX, timeoutMs: 1 }, 0);
  run();
  assert.equal(hub.inspect().channels.deliveredMessages, 1);
});
