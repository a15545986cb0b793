/** Channels in a test cluster. test/simulation/channel-scenarios.ts covers faults. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import type { Subscription } from "../api.ts";
import type { EngineError } from "../../../errors.ts";
import { createTestCluster, type TestCluster, type TestClusterOptions } from "../../../testing/test-cluster.ts";
import { CHANNEL_BACKLOGS_BYTES_MAX } from "./backlogs.ts";
import { CHANNEL_SUBSCRIPTIONS_MAX } from "./channel-hub.ts";
import { RELAYED_WAITS_MAX } from "../../../server/remote/remote-stream.ts";
import { scopeOf } from "../../../client/scope/scope.ts";
import { publisherOf } from "../client/publisher.ts";
import { CHANNEL_BATCH_MESSAGES_MAX } from "../../../protocol/channel-batch.ts";

async function open(context: TestContext, options: TestClusterOptions = {}): Promise<TestCluster> {
  const cluster = await createTestCluster({ seed: 1, ...options });
  context.after(() => cluster.close());
  return cluster;
}

/** Resolves once the subscription is ready. Returns a function that reads a message, "gap" or the code of an error. */
async function readerOf(subscription: Subscription): Promise<() => Promise<unknown>> {
  await subscription.ready();
  const events = subscription[Symbol.asyncIterator]();
  return () =>
    events.next().then(
      ({ value }) => (value.kind === "message" ? value.data : value.kind),
      (error: EngineError) => error.code,
    );
}

const metricOf = (text: string, name: string): number => Number(new RegExp(`^d_engine_channel_${name} (.+)`, "m").exec(text)![1]);

/** @guarantee channels */
test("messages flow between connected members and their clients without a leader", async (context) => {
  const cluster = await open(context, { nodes: 5 });
  const client = await cluster.connect();
  for (const name of ["n3", "n4", "n5"]) await cluster.crash(name);
  await cluster.clock.advance(30_000);
  assert.equal(cluster.engine("n1").leader(), undefined);
  const clients = [cluster.engine("n1"), cluster.engine("n2"), client];
  const readers = await Promise.all(clients.map((each) => readerOf(each.channel("news").subscribe())));
  for (const [at, publisher] of clients.entries()) {
    await publisher.channel("news").publish(at);
    for (const read of readers) assert.equal(await read(), at);
  }
});

test("messages go only to members with subscribers, and unused channels send nothing", async (context) => {
  const sentTo: string[] = [];
  const cluster = await open(context, { onMessage: ({ kind, from, to }) => void (kind === "Other" && sentTo.push(from + to)) });
  const leader = await cluster.leader();
  const [publisher, subscriber] = cluster.engines.filter(({ name }) => name !== leader.name);
  const countFrames = async (): Promise<number> => {
    await cluster.clock.advance(100);
    sentTo.length = 0;
    for (let sent = 0; sent < 50; sent++)
      await publisher!
        .channel("news")
        .publish(sent)
        .then(() => cluster.clock.advance(1));
    return sentTo.filter((link) => link === publisher!.name + subscriber!.name).length;
  };
  await using other = subscriber!.channel("other").subscribe();
  assert.ok((await countFrames()) <= 2);
  const subscription = subscriber!.channel("news").subscribe();
  assert.ok((await countFrames()) >= 50);
  await Promise.all([subscription.close(), other.close()]);
  await cluster.clock.advance(1_000);
  await countFrames();
  await cluster.clock.advance(10_000);
  assert.ok(!sentTo.includes(publisher!.name + subscriber!.name) && !sentTo.includes(subscriber!.name + publisher!.name));
});

test("an engine that closes first sends its pending messages", async (context) => {
  const cluster = await open(context);
  const read = await readerOf(cluster.engine("n2").channel("news").subscribe());
  const message = "x".repeat(500_000);
  await Promise.all([cluster.engine("n1").channel("news").publish(message), cluster.engine("n1").close()]);
  assert.deepEqual([await read(), await read()], [message, "gap"]);
});

/** @guarantee channels */
test("a user needs the permissions of a channel's key, and a revocation ends a subscription", async (context) => {
  const cluster = await open(context);
  const [n1, n2] = [cluster.engine("n1"), cluster.engine("n2")];
  const target = { prefix: "__d-engine/channels/rooms/" };
  await n1.auth.addRole({ name: "reader", permissions: [{ access: "read", target }] });
  await n1.auth.addRole({ name: "writer", permissions: [{ access: "write", target }] });
  await n1.auth.addUser({ name: "ann", roles: ["reader"] });
  await n1.auth.addUser({ name: "bob", roles: ["writer"] });
  const [ann, bob] = [n2.as("ann"), n1.as("bob")];
  const denied = { code: "PERMISSION_DENIED", mayHaveApplied: false };
  await assert.rejects(ann.channel("rooms").subscribe({ asPrefix: true }).ready(), denied);
  await assert.rejects(bob.channel("rooms/a").subscribe().ready(), denied);
  const read = await readerOf(ann.channel("rooms/").subscribe({ asPrefix: true }));
  await assert.rejects(ann.channel("rooms/a").publish("forged"), denied);
  await Promise.all([assert.rejects(bob.channel("other").publish(0), denied), bob.channel("rooms/a").publish(1)]);
  assert.equal(await read(), 1);

  const pending = read();
  await n2.auth.revokeRole("ann", "reader");
  await bob.channel("rooms/a").publish("secret");
  assert.deepEqual([await pending, await read()], ["gap", "PERMISSION_DENIED"]);
  assert.equal(metricOf(await n2.metrics(), "subscriptions"), 0);
});

test("a message counts as an operation, and a subscription as a watch", async (context) => {
  const engine = (await open(context, { nodes: 1 })).engine("n1");
  await engine.auth.addRole({ name: "all", permissions: [{ access: "readwrite", target: { all: true } }] });
  await engine.auth.addUser({ name: "ann", roles: ["all"] });
  await engine.auth.setLimits({ user: "ann" }, { maxOperationsPerSecond: 10, maxWatches: 1 });
  const channel = engine.as("ann").channel("news");
  const first = channel.subscribe();
  await first.ready();
  await assert.rejects(channel.subscribe().ready(), { code: "OVERLOADED" });
  await first.close();
  await channel.subscribe().ready();
  await Promise.all(Array.from({ length: 100 }, () => channel.publish(1)));
  await assert.rejects(channel.publish(1), { code: "OVERLOADED", mayHaveApplied: false });
});

/** @guarantee channels */
test("pending messages, the backlogs of all subscribers and their number are bounded", async (context) => {
  const engine = (await open(context, { nodes: 1 })).engine("n1");
  const message = "x".repeat(1_000_000);
  const burst = await Promise.allSettled(Array.from({ length: 10 }, () => engine.channel("news").publish(message)));
  const codes = burst.flatMap((outcome) => (outcome.status === "rejected" ? (outcome.reason as EngineError).code : []));
  assert.deepEqual(codes, ["OVERLOADED", "OVERLOADED"]);

  const readers = await Promise.all([0, 1, 2, 3, 4, 5].map((at) => readerOf(engine.channel(`c${at}`).subscribe())));
  await engine.channel("c5").publish("short");
  for (let sent = 0; sent < 70; sent++) await engine.channel(`c${sent % 5}`).publish(message);
  assert.ok(metricOf(await engine.metrics(), "backlog_bytes") < CHANNEL_BACKLOGS_BYTES_MAX);
  const firsts = await Promise.all(readers.map((read) => read()));
  assert.ok(firsts.includes("gap") && firsts.includes(message) && firsts[5] === "short");
  const metrics = await engine.metrics();
  assert.deepEqual([metricOf(metrics, "published_total"), metricOf(metrics, "gaps_total")], [79, 2]);

  const many = engine.channel("many");
  for (let count = readers.length; count < CHANNEL_SUBSCRIPTIONS_MAX; count++) many.subscribe();
  await assert.rejects(many.subscribe().ready(), { code: "OVERLOADED", message: /subscribe to a prefix/ });
});

test("subscribers receive more than the limit on unread responses", async (context) => {
  const engine = (await open(context, { nodes: 1 })).engine("n1");
  const readers = await Promise.all(Array.from({ length: 70 }, () => readerOf(engine.channel("news").subscribe())));
  const message = "x".repeat(1_000_000);
  const received = Promise.all(readers.map((read) => read()));
  await engine.channel("news").publish(message);
  assert.ok((await received).every((each) => each === message));
});

test("a remote client with as many subscriptions as it may have still receives their messages", async (context) => {
  const client = await (await open(context, { nodes: 1 })).connect();
  const read = await readerOf(client.channel("news").subscribe());
  const idle = client.channel("idle");
  await Promise.all(Array.from({ length: RELAYED_WAITS_MAX - 1 }, () => idle.subscribe().ready()));
  await assert.rejects(idle.subscribe().ready(), { code: "OVERLOADED" });
  await client.channel("news").publish(1);
  assert.equal(await read(), 1);
});

test("a burst of empty messages arrives in full, and its subscriber lets other work run in between", async (context) => {
  const cluster = await open(context, { nodes: 1 });
  const engine = cluster.engine("n1");
  const channel = engine.channel("news", { codec: { encode: () => new Uint8Array(0), decode: () => 0 } });
  const read = await readerOf(channel.subscribe());
  const count = 2 * CHANNEL_BATCH_MESSAGES_MAX + 1;
  await Promise.all(Array.from({ length: count }, () => channel.publish(0)));
  assert.equal(await read(), 0);
  assert.equal(metricOf(await engine.metrics(), "delivered_total"), CHANNEL_BATCH_MESSAGES_MAX);
  for (let received = 1; received < count; received++) assert.equal(await read(), 0);
});

/** @guarantee channels */
test("a subscriber whose poll is rejected as overload tries again, without a gap", async (context) => {
  const cluster = await open(context, { nodes: 1, engine: { limits: { maxPendingCalls: 4 } } });
  const engine = cluster.engine("n1");
  const read = await readerOf(engine.channel("news").subscribe());
  await engine.channel("news").publish(1);
  const blocked = Promise.allSettled([0, 1, 2, 3].map((key) => engine.get(`${key}`, { minRevision: 99, timeoutMs: 3_000 })));
  await assert.rejects(engine.put("k", ""), { code: "OVERLOADED" });
  assert.equal(await read(), 1);
  await blocked;
});

test("a publisher learns how many subscribers there are, and a member that may only be paused still counts", async (context) => {
  const cluster = await open(context);
  const count = async (): Promise<number | undefined> => {
    const counted = publisherOf(scopeOf(cluster.engine("n1"))).addBatch("__d-engine/channels/news", [Buffer.from("0")], 1_000);
    await cluster.clock.advance(10);
    return await counted;
  };
  for (const name of ["n1", "n2", "n3"]) await cluster.engine(name).channel("news").subscribe().ready();
  await cluster.engine("n2").channel("news").subscribe({ asPrefix: true }).ready();
  assert.equal(await count(), 3);
  cluster.pause("n3");
  await cluster.clock.advance(5_000);
  assert.equal(await count(), 3);
  await cluster.clock.advance(15_000);
  assert.equal(await count(), 2);
  await cluster.engine("n2").close();
  await cluster.clock.advance(500);
  assert.equal(await count(), 1);
  cluster.resume("n3");
});
