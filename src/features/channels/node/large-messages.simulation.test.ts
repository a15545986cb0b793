/** Messages that are published in parts. */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { test } from "node:test";
import type { Client } from "../../../client/client.ts";
import { scopeOf } from "../../../client/scope/scope.ts";
import type { EngineError } from "../../../errors.ts";
import { CHANNEL_MESSAGE_BYTES_MAX, packMessagePart } from "../../../protocol/channel-batch.ts";
import type { TestCluster } from "../../../testing/test-cluster.ts";
import { openCluster } from "../../queues/test/queue-fixture.ts";
import { splitMessage, type MessagePart } from "../../../core/message-parts.ts";

const MIB = 1 << 20;
const codec = { encode: (bytes: unknown) => bytes as Uint8Array, decode: (bytes: Uint8Array) => bytes };

/** Returns a function that reads the next message, and fails on a gap. */
async function subscribe(client: Client): Promise<() => Promise<Buffer>> {
  const subscription = client.channel<Buffer>("pages", { codec }).subscribe();
  await subscription.ready();
  const events = subscription[Symbol.asyncIterator]();
  return async () => {
    const { value } = await events.next();
    assert.equal(value.kind, "message");
    return value.data;
  };
}

/** Sends parts as a faulty client would. Resolves with the distinct codes of their errors. */
async function sendParts(
  cluster: TestCluster,
  member: string,
  parts: readonly MessagePart[],
  channel = "pages",
): Promise<string[]> {
  const codes = new Set<string>();
  for (const part of parts) {
    const fields = { batch: packMessagePart(Buffer.from(`__d-engine/channels/${channel}`), part), timeoutMs: 1_000 };
    const { calls } = scopeOf(cluster.engine(member)).internalCalls.context;
    const { reply } = calls.request<"publish">(1_000, (call) => ({ kind: "publish", call, ...fields }), true);
    await Promise.all([reply.catch((error: EngineError) => codes.add(error.code)), cluster.clock.advance(10)]);
  }
  return [...codes];
}

/** @guarantee channels */
test("a message of 16 MiB arrives whole and in order, on members and remote clients", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const remote = await cluster.connect();
  await cluster.clock.advance(5_000);
  const readers = await Promise.all([cluster.engine("n1"), cluster.engine("n2"), remote].map(subscribe));
  const sent = [Buffer.from("before"), randomBytes(CHANNEL_MESSAGE_BYTES_MAX), randomBytes(MIB + 1), Buffer.from("after")];
  for (const client of [cluster.engine("n1"), remote]) {
    await Promise.all(sent.map((message) => client.channel("pages", { codec }).publish(message)));
    for (const read of readers) for (const message of sent) assert.ok(message.equals(await read()));
  }
});

/** @guarantee channels */
test("a message that lacks a part fails its publisher, and reaches nobody", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const read = await subscribe(cluster.engine("n2"));
  const partsOf = (id: string) => splitMessage(id, Buffer.from("abc"), 1) as [MessagePart, MessagePart, MessagePart];
  for (const lost of [0, 1])
    assert.deepEqual(await sendParts(cluster, "n1", partsOf(`lost${lost}`).toSpliced(lost, 1)), ["UNAVAILABLE"]);
  const continuations: Readonly<Record<string, (parts: MessagePart[]) => Promise<string[]>>> = {
    member: (parts) => sendParts(cluster, "n2", parts),
    channel: (parts) => sendParts(cluster, "n1", parts, "other"),
    count: ([part]) => sendParts(cluster, "n1", [{ ...part!, count: 2 }]),
    minute: (parts) => cluster.clock.advance(61_000).then(() => sendParts(cluster, "n1", parts)),
  };
  for (const [another, send] of Object.entries(continuations)) {
    const [first, ...rest] = partsOf(another);
    assert.deepEqual([await sendParts(cluster, "n1", [first]), await send(rest)], [[], ["UNAVAILABLE"]], `another ${another}`);
  }
  assert.deepEqual(await sendParts(cluster, "n1", splitMessage("whole", Buffer.from("whole"), 1)), []);
  assert.equal(String(await read()), "whole");
});

test("a message and the pending ones are bounded", async (context) => {
  const cluster = await openCluster(context, { nodes: 1 });
  const engine = cluster.engine("n1");
  const channel = engine.channel("pages", { codec });
  const largest = new Uint8Array(CHANNEL_MESSAGE_BYTES_MAX);
  const first = channel.publish(largest);
  await assert.rejects(channel.publish(largest), { code: "OVERLOADED", mayHaveApplied: false });
  await first;
  assert.deepEqual(await sendParts(cluster, "n1", splitMessage("id", new Uint8Array(largest.length + 1), MIB)), [
    "INVALID_ARGUMENT",
  ]);
  const endless = splitMessage("endless", new Uint8Array(2 * largest.length), MIB);
  assert.deepEqual(await sendParts(cluster, "n1", endless.slice(0, endless.length / 2 + 1)), ["INVALID_ARGUMENT"]);
});

test("messages that never complete hold up no other, because the oldest is dropped", async (context) => {
  const cluster = await openCluster(context, { nodes: 1 });
  const largest = new Uint8Array(CHANNEL_MESSAGE_BYTES_MAX);
  const [a, b, c] = ["a", "b", "c"].map((id) => splitMessage(id, largest, MIB));
  // The oldest is also the one that has grown last.
  assert.deepEqual(await sendParts(cluster, "n1", [a![0]!, ...b!.slice(0, -1), ...c!.slice(0, -1), ...a!.slice(1, -1)]), []);
  await cluster.engine("n1").channel("pages", { codec }).publish(largest);
  assert.deepEqual(await sendParts(cluster, "n1", a!.slice(-2)), ["OVERLOADED"]);
  assert.deepEqual(await sendParts(cluster, "n1", [b!.at(-1)!, c!.at(-1)!]), []);
});

test("a message in parts counts as one operation", async (context) => {
  const engine = (await openCluster(context, { nodes: 1 })).engine("n1");
  await engine.auth.addRole({ name: "all", permissions: [{ access: "readwrite", target: { all: true } }] });
  await engine.auth.addUser({ name: "ann", roles: ["all"] });
  await engine.auth.setLimits({ user: "ann" }, { maxOperationsPerSecond: 2 });
  const publish = () =>
    engine
      .as("ann")
      .channel("pages", { codec })
      .publish(new Uint8Array(2 * MIB));
  await publish();
  await publish();
  await assert.rejects(publish().then(publish), { code: "OVERLOADED" });
});
