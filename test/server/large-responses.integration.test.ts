/** Tests that responses larger than the server's per-response memory limit are still complete. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import type { Engine } from "../../src/index.ts";
import { RpcClient, type Method } from "../../src/rpc/index.ts";
import { decodeProto, encodeProto } from "../../src/wire/codec/message-codec.ts";
import type { MessageInit, MessageName, ProtoMessage } from "../../src/wire/schema/messages.ts";
import { bytes, startServed, text } from "../../src/server/test/wire.ts";

const VALUE_BYTES = 1 << 20;
const KEYS = 66;

type RangeResponse = ProtoMessage<"etcdserverpb.RangeResponse">;

/** Puts keys starting at a000, with values that begin with decreasing numbers. */
async function fill(engine: Engine, keys: number): Promise<void> {
  for (let i = 0; i < keys; i++) {
    const value = Buffer.alloc(VALUE_BYTES, "v");
    value.write(String(keys - i).padStart(3, "0"));
    await engine.put(`a${String(i).padStart(3, "0")}`, value);
  }
}

/** Returns a KV method for a client that accepts messages of any size. */
function createUnaryCall<Q extends MessageName, R extends MessageName>(
  context: TestContext,
  address: string,
  name: string,
  request: Q,
  response: R,
): (message: MessageInit<Q>) => Promise<ProtoMessage<R>> {
  const client = new RpcClient({ endpoints: [address], maxMessageBytes: 512 << 20, maxConnectionMemoryBytes: 1 << 30 } as never);
  context.after(() => client.close());
  const method: Method<MessageInit<Q>, ProtoMessage<R>, "unary"> = {
    path: `/etcdserverpb.KV/${name}`,
    kind: "unary",
    encodeRequest: (message) => encodeProto(request, message),
    decodeRequest: () => assert.fail("a client decodes no requests"),
    encodeResponse: () => assert.fail("a client encodes no responses"),
    decodeResponse: (message) => decodeProto(response, message),
  };
  return (message) => client.unary(method, message, { timeoutMs: 60_000 });
}

const createRangeCall = (
  context: TestContext,
  address: string,
): ((request: MessageInit<"etcdserverpb.RangeRequest">) => Promise<RangeResponse>) =>
  createUnaryCall(context, address, "Range", "etcdserverpb.RangeRequest", "etcdserverpb.RangeResponse");

const keysOf = ({ kvs }: RangeResponse): string[] => kvs.map(({ key }) => text(key));

/** @guarantee bounded-memory */
void test("Range returns more than 64 MiB at one revision, in every sort order", async (context) => {
  const { engine, address } = await startServed(context);
  await fill(engine, KEYS);
  const range = createRangeCall(context, address);
  const all = { key: bytes("a"), range_end: bytes("b") };
  const keys = Array.from({ length: KEYS }, (_, i) => `a${String(i).padStart(3, "0")}`);
  const { revision } = await engine.put("x", "later");

  const plain = await range(all);
  assert.deepEqual(keysOf(plain), keys);
  assert.ok(plain.kvs.every(({ value }) => value.length === VALUE_BYTES));
  assert.deepEqual([plain.count, plain.more, plain.header!.revision], [KEYS, false, revision]);

  const past = await range({ ...all, revision: revision - 10 });
  assert.deepEqual(keysOf(past), keys.slice(0, -9));
  assert.deepEqual([past.count, past.more, past.header!.revision], [KEYS - 9, false, revision]);

  const backwards = await range({ ...all, sort_order: 2, limit: 60 });
  assert.deepEqual(keysOf(backwards), keys.toReversed().slice(0, 60));
  assert.deepEqual([backwards.count, backwards.more], [KEYS, true]);

  const byValue = await range({ ...all, sort_order: 1, sort_target: 4 });
  assert.deepEqual(keysOf(byValue), keys.toReversed());

  // With a limit, the first keys are selected in key order. These and one more are then sorted.
  const limitedByValue = await range({ ...all, sort_target: 4, limit: 50 });
  assert.deepEqual(keysOf(limitedByValue), keys.slice(1, 51).toReversed());
  assert.deepEqual([limitedByValue.count, limitedByValue.more], [KEYS, true]);
});

/** @guarantee bounded-memory */
void test("deletes and puts return all previous values, whatever their total size", async (context) => {
  const { engine, address } = await startServed(context);
  await fill(engine, KEYS);
  const put = createUnaryCall(context, address, "Put", "etcdserverpb.PutRequest", "etcdserverpb.PutResponse");
  const replaced = Array.from({ length: KEYS }, (_, i) =>
    put({ key: bytes(`a${String(i).padStart(3, "0")}`), value: bytes("new"), prev_kv: true }),
  );
  for (const { prev_kv: previous } of await Promise.all(replaced)) assert.equal(previous?.value.length, VALUE_BYTES);
  await fill(engine, KEYS);
  const deleteRange = createUnaryCall(
    context,
    address,
    "DeleteRange",
    "etcdserverpb.DeleteRangeRequest",
    "etcdserverpb.DeleteRangeResponse",
  );
  const response = await deleteRange({ key: bytes("a"), range_end: bytes("b"), prev_kv: true });
  assert.equal(response.deleted, KEYS);
  assert.equal(response.prev_kvs.length, KEYS);
  assert.ok(response.prev_kvs.every(({ value }) => value.length === VALUE_BYTES));
  assert.equal((await engine.range({ all: true })).count, 0);
});

/** @guarantee watches */
void test("a revision of any size is one response, so a disconnected client misses nothing", async (context) => {
  const { engine, address, client } = await startServed(context);
  const keys = 24;
  await fill(engine, keys);
  const watch = (fragment: boolean): AsyncIterator<ProtoMessage<"etcdserverpb.WatchResponse">> => {
    const call = client.stream("etcdserverpb.Watch", "Watch");
    call.send({ create_request: { key: bytes("a"), range_end: bytes("b"), prev_kv: true, fragment } });
    return call[Symbol.asyncIterator]();
  };
  const [whole, fragmented] = [watch(false), watch(true)];
  for (const stream of [whole, fragmented]) assert.equal((await stream.next()).value!.created, true);
  const { revision } = await engine.delete({ prefix: "a" });
  await engine.put("a", "behind it");

  const all = (await whole.next()).value as ProtoMessage<"etcdserverpb.WatchResponse">;
  assert.deepEqual([all.events.length, all.fragment, all.header!.revision], [keys, false, revision]);
  const fragmentKeys: string[] = [];
  for (let hasMore = true; hasMore;) {
    const response = (await fragmented.next()).value as ProtoMessage<"etcdserverpb.WatchResponse">;
    hasMore = response.fragment;
    fragmentKeys.push(...response.events.map(({ kv }) => text(kv!.key)));
    assert.equal(response.header!.revision, revision);
  }
  assert.deepEqual(
    fragmentKeys,
    all.events.map(({ kv }) => text(kv!.key)),
  );

  // Plain HTTP must send the same, with one response per line.
  const body = JSON.stringify({ create_request: { key: "YQ==", range_end: "Yg==", start_revision: revision, prev_kv: true } });
  const reader = (await fetch(`http://${address}/v3/watch`, { method: "POST", body })).body!.getReader();
  const parts: Buffer[] = [];
  for (let remainingLines = 3; remainingLines > 0;) {
    const { value } = (await reader.read()) as { readonly value: Uint8Array };
    parts.push(Buffer.from(value));
    for (const byte of value) if (byte === 10) remainingLines--;
  }
  await reader.cancel();
  const lines = Buffer.concat(parts)
    .toString()
    .trim()
    .split("\n")
    .map((line) => (JSON.parse(line) as { result: { events?: { prev_kv?: { value: string } }[] } }).result);
  assert.deepEqual(
    lines.map(({ events = [] }) => events.length),
    [0, keys, 1],
  );
  assert.ok(lines[1]!.events!.every(({ prev_kv }) => Buffer.from(prev_kv!.value, "base64").length === VALUE_BYTES));
});
