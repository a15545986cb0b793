import assert from "node:assert/strict";
import { once } from "node:events";
import { connect as connectHttp2 } from "node:http2";
import { test } from "node:test";
import { EXIT } from "../../../cli/exit.ts";
import { run } from "../../../cli/test/run-cli.ts";
import { until } from "../../../host/test/until.ts";
import { connect } from "../../../remote/connect.ts";
import { fetchAuthToken, startWithUsers } from "../../../server/test/http-users.ts";
import { startServed } from "../../../server/test/wire.ts";

const TEST_TIMEOUT = { timeout: 120_000 };

test("HTTP clients publish and subscribe until their permission is revoked", TEST_TIMEOUT, async (context) => {
  const { engine, address } = await startWithUsers(context);
  const headers = { authorization: await fetchAuthToken(address, "ann") };
  const url = (name: string): string => `http://${address}/v1/channels/${encodeURIComponent(name)}/messages?namespace=a/`;
  const post = (body: string, extra = {}): Promise<Response> =>
    fetch(url("rooms/1"), { method: "POST", headers: { ...headers, ...extra }, body });
  const stream = await fetch(`${url("rooms/")}&prefix=true`, { headers: { ...headers, "last-event-id": "1" } });
  assert.equal(stream.headers.get("content-type"), "text/event-stream");
  assert.equal(stream.headers.get("x-accel-buffering"), "no");
  const remote = await connect({ endpoints: [address], auth: { username: "ann", password: "ann" }, thread: "inline" });
  context.after(() => remote.close());
  const subscription = remote.namespace("a/").channel("rooms/1").subscribe();
  await subscription.ready();
  const events = subscription[Symbol.asyncIterator]();

  assert.equal((await post('{"data":{"id":\n9007199254740993}}')).status, 200);
  assert.equal((await events.next()).value.kind, "message");
  for (const body of ["{", "{}", `{"data":"${"x".repeat(1 << 20)}"}`]) assert.equal((await post(body)).status, 400);
  assert.equal((await post('{"data":1}', { origin: "https://evil.example" })).status, 403);
  const codec = { encode: () => Buffer.from("1\n\nevent: forged"), decode: () => 0 };
  await engine.namespace("a/").channel("rooms/2", { codec }).publish(0);
  await until(async () => /^d_engine_channel_delivered_total 3$/m.test(await engine.metrics()));
  await engine.auth.revokeRole("ann", "team");
  await engine.namespace("a/").channel("rooms/1").publish("secret");

  const [id, ...received] = (await stream.text()).trim().split("\n\n");
  assert.equal(id, "id: 1");
  assert.deepEqual(received.slice(0, -1), [
    "event: gap\ndata: {}",
    'event: message\ndata: {"channel":"rooms/1","data":{"id": 9007199254740993}}',
    'event: invalid\ndata: {"channel":"rooms/2"}',
    "event: gap\ndata: {}",
  ]);
  assert.match(received.at(-1)!, /^event: error\ndata: .*PERMISSION_DENIED/);
  assert.deepEqual((await events.next()).value, { kind: "gap" });
  await assert.rejects(events.next(), { code: "PERMISSION_DENIED" });
});

test("the CLI publishes and subscribes, and a disconnect ends a subscription", TEST_TIMEOUT, async (context) => {
  const { engine, address } = await startServed(context);
  const cli = (...words: string[]): ReturnType<typeof run> =>
    run(["channel", ...words, "--endpoints", address, "--timeout", "30s"]);
  const untilSubscribed = (count: number): Promise<unknown> =>
    until(async () => (await engine.metrics()).includes(`\nd_engine_channel_subscriptions ${count}\n`));
  const subscribed = cli("subscribe", "rooms/", "--prefix", "--count", "1");
  const stream = await fetch(`http://${address}/v1/channels/x/messages`);
  await untilSubscribed(2);
  assert.equal((await cli("publish", "rooms/1", "text")).code, EXIT.usage);
  assert.equal((await cli("publish", "rooms/1", '{"id":1}')).code, EXIT.ok);
  assert.equal((await subscribed).stdout, 'rooms/1 {"id":1}\n');
  await stream.body!.cancel();
  await untilSubscribed(0);
});

test("a remote client receives a burst on many subscriptions through one congested stream", TEST_TIMEOUT, async (context) => {
  const { engine, address } = await startServed(context);
  const remote = await connect({ endpoints: [address], thread: "inline" });
  context.after(() => remote.close());
  const subscriptions = Array.from({ length: 12 }, () => remote.channel("news").subscribe());
  await Promise.all(subscriptions.map((subscription) => subscription.ready()));
  const kinds = Promise.all(
    subscriptions.map(async (subscription) => (await subscription[Symbol.asyncIterator]().next()).value.kind),
  );
  await remote.listMembers();
  await engine.channel("news").publish("x".repeat(500_000));
  assert.deepEqual(new Set(await kinds), new Set(["message"]));
});

test("a publisher can neither forge a line of the CLI's subscriber nor stop it", TEST_TIMEOUT, async (context) => {
  const { engine, address } = await startServed(context);
  const subscribed = run(["channel", "subscribe", "r", "--prefix", "--count", "2", "--endpoints", address, "--timeout", "30s"]);
  await until(async () => (await engine.metrics()).includes("\nd_engine_channel_subscriptions 1\n"));
  const codec = { encode: () => Buffer.from("[".repeat(50_000) + "]".repeat(50_000)), decode: () => 0 };
  await engine.channel("r\ngap\n").publish(1);
  await engine.channel("r", { codec }).publish(0);
  await engine.channel("r").publish(2);
  const { code, stdout } = await subscribed;
  assert.deepEqual([code, stdout.split("\n")[0]], [EXIT.ok, '"r\\ngap\\n" 1']);
});

/** @guarantee channels */
test("the messages that stalled event streams hold are limited", TEST_TIMEOUT, async (context) => {
  const { engine, address } = await startServed(context);
  const session = connectHttp2(`http://${address}`, { settings: { initialWindowSize: 0 } });
  context.after(() => session.destroy());
  const streams = Array.from({ length: 80 }, () => session.request({ ":path": "/v1/channels/news/messages" }));
  await Promise.all(streams.map((stream) => once(stream, "response")));
  for (const stream of streams) stream.on("error", () => {});
  // Each stream stalls on the first message, and holds the second. Together they exceed the largest budget, of 64 MiB.
  await Promise.all([100_000, 900_000].map((bytes) => engine.channel("news").publish("x".repeat(bytes))));
  await until(async () => Number(/^d_engine_channel_subscriptions (.+)/m.exec(await engine.metrics())![1]) < 80);
});

test("the CLI's subscriber prints large integers unchanged, on one line", TEST_TIMEOUT, async (context) => {
  const { engine, address } = await startServed(context);
  const subscribe = (output: string): ReturnType<typeof run> =>
    run(["channel", "subscribe", "c", "--count", "1", "-o", output, "--endpoints", address, "--timeout", "30s"]);
  const [text, json] = [subscribe("text"), subscribe("json")];
  await until(async () => (await engine.metrics()).includes("\nd_engine_channel_subscriptions 2\n"));
  await fetch(`http://${address}/v1/channels/c/messages`, { method: "POST", body: '{"data":[\n9007199254740993]}' });
  assert.equal((await text).stdout, "c [ 9007199254740993]\n");
  assert.equal((await json).stdout, '{"kind":"message","channel":"c","data":[ 9007199254740993]}\n');
});
