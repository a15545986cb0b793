/**
 * Tests service behavior that the comparisons with etcd do not cover: ordering, waiting,
 * cancellation and rejections.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { LogRecord } from "../../src/index.ts";
import type { ProtoMessage, MessageInit } from "../../src/wire/schema/messages.ts";
import { decodeProto } from "../../src/wire/codec/message-codec.ts";
import { PROTO_FILES } from "../../src/wire/schema/tables.generated.ts";
import type { ClientCall } from "../../src/rpc/index.ts";
import { bytes, startServed, text, type WireClient } from "../../src/server/test/wire.ts";
import { until } from "../../src/host/test/until.ts";

type WatchResponse = ProtoMessage<"etcdserverpb.WatchResponse">;
type WatchCall = ClientCall<MessageInit<"etcdserverpb.WatchRequest">, WatchResponse>;

const NO_WATCH = "ffffffffffffffff";
const id = (n: number): string => n.toString(16).padStart(16, "0");

function put(client: WireClient, key: string, value: string): Promise<ProtoMessage<"etcdserverpb.PutResponse">> {
  return client.call("etcdserverpb.KV", "Put", { key: bytes(key), value: bytes(value) });
}

/** Reads `count` responses. */
async function take<T>(iterator: AsyncIterator<T>, count: number): Promise<T[]> {
  const items: T[] = [];
  while (items.length < count) {
    const { value, done } = await iterator.next();
    if (done === true) throw new Error("the stream ended early");
    items.push(value);
  }
  return items;
}

function openWatch(client: WireClient): { readonly call: WatchCall; readonly responses: AsyncIterator<WatchResponse> } {
  const call = client.stream("etcdserverpb.Watch", "Watch");
  return { call, responses: call[Symbol.asyncIterator]() };
}

void test("watch requests on a stream get responses in request order, including rejected ones", async (context) => {
  const { client } = await startServed(context);
  const { call, responses } = openWatch(client);
  for (const create_request of [
    { key: bytes("a") },
    { key: bytes("b"), range_end: bytes("a") },
    { key: bytes("c"), watch_id: id(7) },
    { key: bytes("d"), watch_id: id(7) },
    { key: bytes("e") },
    { key: bytes("f"), start_revision: -1 },
  ]) {
    call.send({ create_request });
  }
  const created = await take(responses, 6);
  assert.ok(created.every((response) => response.created));
  assert.deepEqual(
    created.map((response) => response.watch_id),
    [id(0), NO_WATCH, id(7), NO_WATCH, id(1), NO_WATCH],
  );
  assert.deepEqual(
    created.map((response) => response.cancel_reason),
    [
      "",
      "mvcc: watcher range is empty",
      "",
      "mvcc: duplicate watch ID provided on the WatchStream",
      "",
      "etcdserver: mvcc: required revision has been compacted",
    ],
  );
  call.cancel();
});

void test("a canceled watch gets one last response and its ID can be reused, while canceling an unknown watch gets none", async (context) => {
  const { client } = await startServed(context);
  const { call, responses } = openWatch(client);
  call.send({ create_request: { key: bytes("a") } });
  call.send({ cancel_request: { watch_id: id(5) } });
  call.send({ cancel_request: { watch_id: id(0) } });
  call.send({ cancel_request: { watch_id: id(0) } });
  call.send({ create_request: { key: bytes("a"), watch_id: id(0) } });
  const [created, cancelled, again] = await take(responses, 3);
  assert.deepEqual([created!.created, created!.canceled], [true, false]);
  assert.deepEqual([cancelled!.created, cancelled!.canceled, cancelled!.watch_id], [false, true, id(0)]);
  assert.equal(again!.created, true);
  await put(client, "a", "1");
  const [event] = await take(responses, 1);
  assert.equal(event!.watch_id, again!.watch_id);
  call.cancel();
});

void test("a watch on compacted history is created, then canceled with the oldest readable revision", async (context) => {
  const { client } = await startServed(context);
  for (const value of ["1", "2", "3"]) await put(client, "a", value);
  await client.call("etcdserverpb.KV", "Compact", { revision: 3 });
  const { call, responses } = openWatch(client);
  call.send({ create_request: { key: bytes("a"), start_revision: 2 } });
  const [created, cancelled] = await take(responses, 2);
  assert.equal(created!.created, true);
  assert.deepEqual([cancelled!.canceled, cancelled!.compact_revision, cancelled!.cancel_reason], [true, 3, ""]);
  assert.equal(cancelled!.header!.revision, 0);
  // Clients also cancel such a watch themselves, and must get a response.
  call.send({ cancel_request: { watch_id: id(0) } });
  const [response] = await take(responses, 1);
  assert.equal(response!.canceled, true);
  call.send({ create_request: { key: bytes("a"), start_revision: 3 } });
  const [, first] = await take(responses, 2);
  assert.equal(first!.events[0]!.kv!.mod_revision, 3);
  call.cancel();
});

void test("progress is sent after all events up to its revision, and only on a stream with watches", async (context) => {
  const { client } = await startServed(context);
  const { call, responses } = openWatch(client);
  call.send({ progress_request: {} });
  call.send({ create_request: { key: bytes("a") } });
  call.send({ create_request: { key: bytes("b") } });
  assert.ok((await take(responses, 2)).every((response) => response.created));
  for (let i = 0; i < 20; i++) void put(client, "a", String(i));
  const { header } = await put(client, "b", "last");
  call.send({ progress_request: {} });
  let eventCount = 0;
  for (;;) {
    const [response] = await take(responses, 1);
    if (response!.watch_id === NO_WATCH) {
      assert.ok(response!.header!.revision >= header!.revision);
      break;
    }
    eventCount += response!.events.length;
  }
  assert.equal(eventCount, 21);
  call.cancel();
});

/** @guarantee etcd-clients */
void test("progress does not overtake the old events of a watch created just after the progress request", async (context) => {
  const { client } = await startServed(context);
  for (let i = 0; i < 50; i++) await put(client, "k", String(i));
  const { call, responses } = openWatch(client);
  call.send({ create_request: { key: bytes("other") } });
  await take(responses, 1);
  call.send({ progress_request: {} });
  call.send({ create_request: { key: bytes("k"), start_revision: 2 } });
  const revisions: number[] = [];
  for (;;) {
    const [response] = await take(responses, 1);
    if (response!.watch_id === NO_WATCH) {
      assert.equal(response!.header!.revision, 51);
      break;
    }
    revisions.push(...response!.events.map((event) => event.kv!.mod_revision));
  }
  assert.deepEqual(
    revisions,
    Array.from({ length: 50 }, (_, i) => i + 2),
  );
  call.cancel();
});

void test("a watch above the limit is rejected, and the others on its stream continue", async (context) => {
  const warnings: string[] = [];
  const log = ({ level, message }: LogRecord): void => void (level === "warn" && warnings.push(message));
  const { client } = await startServed(context, {}, { limits: { maxWatches: 2 }, log });
  const { call, responses } = openWatch(client);
  for (const key of ["a", "b", "c", "d"]) call.send({ create_request: { key: bytes(key) } });
  const created = await take(responses, 4);
  assert.deepEqual(
    created.map(({ canceled, watch_id }) => [canceled, watch_id]),
    [
      [false, id(0)],
      [false, id(1)],
      [true, NO_WATCH],
      [true, NO_WATCH],
    ],
  );
  await put(client, "b", "1");
  assert.equal((await take(responses, 1))[0]!.watch_id, id(1));
  assert.deepEqual(warnings, ["watch count on this thread is approaching its limit", "approaching the watch limit"]);
  call.cancel();
});

void test("an immediately canceled watch is first reported as created, in request order", async (context) => {
  const { client } = await startServed(context);
  const { call, responses } = openWatch(client);
  call.send({ create_request: { key: bytes("a"), watch_id: id(1) } });
  call.send({ create_request: { key: bytes("b"), watch_id: id(2) } });
  call.send({ cancel_request: { watch_id: id(2) } });
  call.send({ create_request: { key: bytes("c"), watch_id: id(3) } });
  const received = await take(responses, 4);
  assert.deepEqual(
    received.map(({ watch_id, created, canceled }) => [watch_id, created, canceled]),
    [
      [id(1), true, false],
      [id(2), true, false],
      [id(2), false, true],
      [id(3), true, false],
    ],
  );
  call.cancel();
});

void test(
  "thousands of watches on one stream are created, receive their own keys' events, and are canceled",
  { timeout: 30_000 },
  async (context) => {
    const { client } = await startServed(context);
    const { call, responses } = openWatch(client);
    const count = 3_000;
    for (let i = 0; i < count; i++) call.send({ create_request: { key: bytes(`k${i}`) } });
    const created = await take(responses, count);
    assert.deepEqual(
      created.map(({ watch_id }) => watch_id),
      Array.from({ length: count }, (_, i) => id(i)),
    );
    for (const i of [2_999, 7, 1_500]) await put(client, `k${i}`, "x");
    assert.deepEqual(
      (await take(responses, 3)).map(({ watch_id }) => watch_id),
      [id(2_999), id(7), id(1_500)],
    );
    for (let i = 0; i < count; i++) call.send({ cancel_request: { watch_id: id(i) } });
    assert.ok((await take(responses, count)).every(({ canceled }) => canceled));
    call.cancel();
  },
);

/** @guarantee etcd-clients */
void test("a stalled client's watch resumes from history and loses no event", { timeout: 30_000 }, async (context) => {
  const { client } = await startServed(context);
  const { call, responses } = openWatch(client);
  call.send({ create_request: { key: bytes("k") } });
  await take(responses, 1);
  const value = "x".repeat(10_000);
  const writes = 400;
  for (let i = 0; i < writes; i++) await put(client, "k", `${i}${value}`);
  const events = [];
  while (events.length < writes) {
    const [response] = await take(responses, 1);
    events.push(...response!.events);
  }
  assert.deepEqual(
    events.map((event) => Number.parseInt(text(event.kv!.value), 10)),
    Array.from({ length: writes }, (_, i) => i),
  );
  call.cancel();
});

void test("renewals on a stream get responses in order, even for missing leases, and the stream ends after the client half-closes", async (context) => {
  const { client } = await startServed(context);
  const { ID } = await client.call("etcdserverpb.Lease", "LeaseGrant", { TTL: 100 });
  const call = client.stream("etcdserverpb.Lease", "LeaseKeepAlive");
  // A client multiplexes all its leases, possibly many, on one stream.
  const leaseIds = [ID, id(1), ID, id(0), ID, ...Array.from({ length: 20_000 }, () => ID)];
  for (const leaseId of leaseIds) call.send({ ID: leaseId });
  call.end();
  const responses = [];
  for await (const response of call) responses.push([response.ID, response.TTL]);
  assert.deepEqual(
    responses,
    leaseIds.map((leaseId) => [leaseId, leaseId === ID ? 100 : 0]),
  );
});

void test("a lease has a TTL of 2 to 9,000,000,000 seconds, and a 63-bit ID if the client gives none", async (context) => {
  const { client } = await startServed(context);
  const grant = (
    request: MessageInit<"etcdserverpb.LeaseGrantRequest">,
  ): Promise<ProtoMessage<"etcdserverpb.LeaseGrantResponse">> => client.call("etcdserverpb.Lease", "LeaseGrant", request);
  for (const TTL of [-5, 0, 1, 2]) assert.equal((await grant({ TTL })).TTL, 2);
  const ids = await Promise.all(Array.from({ length: 50 }, async () => (await grant({ TTL: 100 })).ID));
  assert.equal(new Set(ids).size, 50);
  assert.ok(ids.every((leaseId) => leaseId < "8"));
  assert.equal((await grant({ TTL: 9_000_000_000 })).TTL, 9_000_000_000);
  await assert.rejects(grant({ TTL: 9_000_000_001 }), { code: 11, message: "etcdserver: too large lease TTL" });
  const missing = await client.call("etcdserverpb.Lease", "LeaseTimeToLive", { ID: id(5), keys: true });
  assert.deepEqual([missing.ID, missing.TTL, missing.grantedTTL], [id(5), -1, 0]);
  assert.equal((await client.call("etcdserverpb.Lease", "LeaseLeases", {})).leases.length, 55);
});

void test("leases are listed in expiry order", async (context) => {
  const { client } = await startServed(context);
  const ids = [id(3), "ffffffffffffffff", id(1), "0123456789abcdef", "8000000000000000", id(200)];
  for (const [index, ID] of ids.entries()) await client.call("etcdserverpb.Lease", "LeaseGrant", { ID, TTL: 600 + index });
  const { leases, header } = await client.call("etcdserverpb.Lease", "LeaseLeases", {});
  assert.deepEqual(
    leases.map(({ ID }) => ID),
    ids,
  );
  assert.equal(header!.revision, 1);
});

void test("a streamed range has all of the range's kvs, with the other fields at the end", async (context) => {
  const { client } = await startServed(context);
  const value = "v".repeat(3_000);
  for (let i = 0; i < 400; i++) await put(client, `k${String(i).padStart(4, "0")}`, value);
  const request = { key: bytes("k"), range_end: bytes("l") };
  const whole = await client.call("etcdserverpb.KV", "Range", request);
  const parts = [];
  for await (const part of client.serverStream("etcdserverpb.KV", "RangeStream", request)) parts.push(part.range_response!);
  assert.ok(parts.length > 2);
  const last = parts.at(-1)!;
  assert.deepEqual([last.header!.revision, last.count, last.more], [whole.header!.revision, 400, false]);
  assert.ok(parts.slice(0, -1).every(({ header, count }) => header === undefined && count === 0));
  assert.deepEqual(
    parts.flatMap(({ kvs }) => kvs.map(({ key }) => text(key))),
    whole.kvs.map(({ key }) => text(key)),
  );
  const limited = [];
  for await (const part of client.serverStream("etcdserverpb.KV", "RangeStream", { ...request, limit: 150 }))
    limited.push(part.range_response!);
  assert.equal(limited.flatMap(({ kvs }) => kvs).length, 150);
  assert.deepEqual([limited.at(-1)!.more, limited.at(-1)!.count], [true, 400]);
  const sorted = client.serverStream("etcdserverpb.KV", "RangeStream", { ...request, sort_order: 2 })[Symbol.asyncIterator]();
  await assert.rejects(sorted.next(), { code: 12 });
});

/** @guarantee etcd-clients */
void test("a lock passes between clients in request order, and a client that aborts leaves no key", async (context) => {
  const { client } = await startServed(context);
  const lease = async (): Promise<string> => (await client.call("etcdserverpb.Lease", "LeaseGrant", { TTL: 600 })).ID;
  const name = bytes("L");
  const keys = async (): Promise<number> =>
    (await client.call("etcdserverpb.KV", "Range", { key: bytes("L/"), range_end: bytes("L0") })).count;
  const first = await client.call("v3lockpb.Lock", "Lock", { name, lease: await lease() });
  // A holder that locks again gets the same key.
  const again = await client.call("v3lockpb.Lock", "Lock", {
    name,
    lease: Buffer.from(first.key).toString().slice(2).padStart(16, "0"),
  });
  assert.deepEqual(again.key, first.key);
  const order: string[] = [];
  const second = client.call("v3lockpb.Lock", "Lock", { name, lease: await lease() }).then((lock) => {
    order.push("second");
    return lock;
  });
  await until(async () => (await keys()) === 2);
  const third = client.call("v3lockpb.Lock", "Lock", { name, lease: await lease() }).then((lock) => {
    order.push("third");
    return lock;
  });
  await until(async () => (await keys()) === 3);
  const controller = new AbortController();
  const lockRequest = client.call("v3lockpb.Lock", "Lock", { name, lease: await lease() }, { signal: controller.signal });
  const aborted = assert.rejects(lockRequest, { code: 1 });
  await until(async () => (await keys()) === 4);
  controller.abort();
  await aborted;
  await until(async () => (await keys()) === 3);
  await client.call("v3lockpb.Lock", "Unlock", { key: first.key });
  await client.call("v3lockpb.Lock", "Unlock", { key: (await second).key });
  await third;
  assert.deepEqual(order, ["second", "third"]);
  await assert.rejects(client.call("v3lockpb.Lock", "Lock", { name, lease: id(77) }), {
    code: 2,
    message: "etcdserver: requested lease not found",
  });
});

void test("a client waiting for a lock or election is rejected as soon as its lease ends, even if the holder remains", async (context) => {
  const { client } = await startServed(context);
  const lock = async (lease?: string): Promise<unknown> =>
    client.call("v3lockpb.Lock", "Lock", { name: bytes("L"), ...(lease === undefined ? {} : { lease }) });
  const campaign = async (lease?: string): Promise<unknown> =>
    client.call("v3electionpb.Election", "Campaign", {
      name: bytes("L"),
      value: bytes("v"),
      ...(lease === undefined ? {} : { lease }),
    });
  const candidates = async (): Promise<readonly ProtoMessage<"mvccpb.KeyValue">[]> =>
    (await client.call("etcdserverpb.KV", "Range", { key: bytes("L/"), range_end: bytes("L0") })).kvs;
  for (const [wait, message] of [
    [lock, "mutex: session is expired"],
    [campaign, "election: not leader"],
  ] as const) {
    const holder = (await wait()) as { readonly key?: Uint8Array; readonly leader?: { readonly key: Uint8Array } };
    for (const cause of ["revoked", "expired", "deleted"]) {
      const { ID } = await client.call("etcdserverpb.Lease", "LeaseGrant", { TTL: cause === "expired" ? 2 : 600 });
      const rejected = assert.rejects(wait(ID), { code: 2, message });
      await until(async () => (await candidates()).length === 2);
      if (cause === "revoked") await client.call("etcdserverpb.Lease", "LeaseRevoke", { ID });
      if (cause === "deleted")
        await client.call("etcdserverpb.KV", "DeleteRange", { key: (await candidates()).find(({ lease }) => lease === ID)!.key });
      await rejected;
      assert.equal((await candidates()).length, 1, "only the holder's key must remain");
    }
    await client.call("v3lockpb.Lock", "Unlock", { key: holder.key ?? holder.leader!.key });
  }
});

void test("an election has one leader, and observers see its latest value and then the next leader", async (context) => {
  const { client } = await startServed(context);
  const name = bytes("E");
  await assert.rejects(client.call("v3electionpb.Election", "Leader", { name }), { code: 2, message: "election: no leader" });
  const observed = client.serverStream("v3electionpb.Election", "Observe", { name })[Symbol.asyncIterator]();
  const first = await client.call("v3electionpb.Election", "Campaign", { name, value: bytes("one") });
  const second = client.call("v3electionpb.Election", "Campaign", { name, value: bytes("two") });
  assert.equal(text((await take(observed, 1))[0]!.kv!.value), "one");
  await client.call("v3electionpb.Election", "Proclaim", { leader: first.leader, value: bytes("uno") });
  assert.equal(text((await take(observed, 1))[0]!.kv!.value), "uno");
  await client.call("v3electionpb.Election", "Resign", { leader: first.leader });
  assert.equal(text((await take(observed, 1))[0]!.kv!.value), "two");
  assert.equal(text((await client.call("v3electionpb.Election", "Leader", { name })).kv!.value), "two");
  const { leader } = await second;
  assert.ok(leader !== undefined);
  const staleProclaim = { leader: first.leader, value: bytes("x") };
  await assert.rejects(client.call("v3electionpb.Election", "Proclaim", staleProclaim), {
    code: 2,
    message: "election: not leader",
  });
  // Resigning again is a no-op, not an error.
  await client.call("v3electionpb.Election", "Resign", { leader: first.leader });
  await observed.return?.();
});

void test("a stream's headers are sent as soon as the client cannot miss anything, even with no event", async (context) => {
  const { client } = await startServed(context);
  const opened = await Promise.all([
    client.openStream("etcdserverpb.Watch", "Watch"),
    client.openStream("etcdserverpb.Lease", "LeaseKeepAlive"),
    client.openStream("grpc.reflection.v1.ServerReflection", "ServerReflectionInfo"),
    client.openStream("v3electionpb.Election", "Observe", { name: bytes("nobody stands") }),
    client.openStream("d_engine.client.RaftClientService", "Watch", { key: bytes("quiet") }),
    client.openStream("d_engine.client.RaftClientService", "WatchMembership", {}),
    client.openStream("grpc.health.v1.Health", "Watch", {}),
  ]);
  for (const call of opened) call.cancel();
});

void test("d-engine's own protocol writes, reads, scans and watches, with a numeric code for each error", async (context) => {
  const { client } = await startServed(context);
  const service = "d_engine.client.RaftClientService";
  const write = (command: MessageInit<"d_engine.client.WriteCommand">): Promise<ProtoMessage<"d_engine.client.ClientResponse">> =>
    client.call(service, "HandleClientWrite", { client_id: 1, command });
  const watched = (await client.openStream(service, "Watch", { key: bytes("/a/"), prefix: true, prev_kv: true }))[
    Symbol.asyncIterator
  ]();
  await write({ insert: { key: bytes("/a/b"), value: bytes("v0") } });
  const [event] = await take(watched, 1);
  const members = client.serverStream(service, "WatchMembership", {})[Symbol.asyncIterator]();
  assert.equal((await take(members, 1))[0]!.members.length, 1);
  await members.return?.();
  assert.equal(text(event!.key), "/a/b");
  assert.equal((await write({ compare_and_swap: { key: bytes("/a/c"), new_value: bytes("1") } })).write_result?.succeeded, true);
  assert.equal((await write({ compare_and_swap: { key: bytes("/a/c"), new_value: bytes("2") } })).write_result?.succeeded, false);
  assert.equal(
    (await write({ compare_and_swap: { key: bytes("/a/c"), expected_value: bytes("1"), new_value: bytes("2") } })).write_result
      ?.succeeded,
    true,
  );
  for (const consistency_policy of [undefined, 0, 1, 2]) {
    const { read_data } = await client.call(service, "HandleClientRead", {
      keys: [bytes("/a/c"), bytes("/none")],
      consistency_policy,
    });
    assert.deepEqual(
      read_data?.results.map(({ key, value }) => [text(key), text(value)]),
      [["/a/c", "2"]],
    );
  }
  const scanned = await client.call(service, "HandleClientScan", { prefix: bytes("/a/") });
  assert.deepEqual(
    scanned.entries.map(({ key }) => text(key)),
    ["/a/b", "/a/c"],
  );
  assert.deepEqual((await client.call(service, "HandleClientScan", {})).entries, []);
  await write({ delete: { key: bytes("/a/b") } });
  assert.equal((await write({ insert: { key: new Uint8Array(0), value: bytes("x") } })).error, 4003);
  assert.equal((await write({})).error, 4003);
  const invalidWatch = client.serverStream(service, "Watch", { key: bytes("a"), prefix: true });
  const responses = invalidWatch[Symbol.asyncIterator]();
  await assert.rejects(responses.next(), { code: 3 });
  const cluster = await client.call("d_engine.server.cluster.ClusterManagementService", "GetClusterMetadata", {});
  assert.deepEqual([cluster.nodes.length, cluster.nodes[0]!.role, cluster.nodes[0]!.status], [1, 3, 3]);
  assert.equal(cluster.current_leader_id, cluster.nodes[0]!.id);
  await watched.return?.();
});

void test("the data hash is tied to a revision and comes with the first revision of history", async (context) => {
  const { client } = await startServed(context);
  const hash = (revision: number): Promise<ProtoMessage<"etcdserverpb.HashKVResponse">> =>
    client.call("etcdserverpb.Maintenance", "HashKV", { revision });
  const empty = await hash(0);
  assert.deepEqual([empty.hash_revision, empty.compact_revision], [1, -1]);
  for (let i = 0; i < 30; i++) await put(client, `k${i % 7}`, "v".repeat(50_000));
  const at20 = await hash(20);
  const latest = await hash(0);
  assert.deepEqual([at20.hash_revision, latest.hash_revision, latest.header!.revision], [20, 31, 31]);
  assert.notEqual(at20.hash, latest.hash);
  assert.equal((await client.call("etcdserverpb.Maintenance", "Hash", {})).hash, latest.hash);
  await client.call("etcdserverpb.KV", "Compact", { revision: 20 });
  const again = await hash(20);
  assert.deepEqual([again.hash, again.compact_revision], [at20.hash, 20]);
  await assert.rejects(hash(19), { code: 11, message: "etcdserver: mvcc: required revision has been compacted" });
  await assert.rejects(hash(99), { code: 11, message: "etcdserver: mvcc: required revision is a future revision" });
});

void test("health and reflection respond as tools expect", async (context) => {
  const { client } = await startServed(context);
  assert.equal((await client.call("grpc.health.v1.Health", "Check", {})).status, 1);
  await assert.rejects(client.call("grpc.health.v1.Health", "Check", { service: "x" }), { code: 5, message: "unknown service" });
  const health = client.serverStream("grpc.health.v1.Health", "Watch", { service: "x" })[Symbol.asyncIterator]();
  assert.equal((await take(health, 1))[0]!.status, 3);
  await health.return?.();
  const call = client.stream("grpc.reflection.v1.ServerReflection", "ServerReflectionInfo");
  const responses = call[Symbol.asyncIterator]();
  call.send({ list_services: "" });
  for (const file_containing_symbol of ["etcdserverpb.KV", "etcdserverpb.KV.Put", "mvccpb.Event.EventType", "no.such"]) {
    call.send({ file_containing_symbol });
  }
  call.send({ file_by_filename: "kv.proto" });
  const [services, ...files] = await take(responses, 6);
  assert.ok(services!.list_services_response!.service.some(({ name }) => name === "etcdserverpb.Watch"));
  const names = files.map(({ file_descriptor_response, error_response }) =>
    file_descriptor_response === undefined
      ? error_response?.error_code
      : file_descriptor_response.file_descriptor_proto
          .map((file) => decodeProto("google.protobuf.FileDescriptorProto", file).name)
          .join(),
  );
  assert.deepEqual(names, ["rpc.proto,kv.proto,auth.proto", "rpc.proto,kv.proto,auth.proto", "kv.proto", 5, "kv.proto"]);
  assert.ok(PROTO_FILES.length > 0);
  call.cancel();
});

void test("a malformed message is rejected with etcd's error, and an unknown method is unimplemented", async (context) => {
  const { client } = await startServed(context);
  const raw = (path: string, request: Uint8Array): Promise<Uint8Array> => {
    const identity = (message: Uint8Array): Uint8Array => message;
    return client.rpc.unary(
      {
        path,
        kind: "unary",
        encodeRequest: identity,
        decodeRequest: identity,
        encodeResponse: identity,
        decodeResponse: identity,
      },
      request,
    );
  };
  await assert.rejects(raw("/etcdserverpb.KV/Put", Uint8Array.of(0x0a, 200)), {
    code: 13,
    message: /^grpc: error unmarshalling request: proto: /,
  });
  await assert.rejects(raw("/etcdserverpb.KV/Nothing", new Uint8Array(0)), { code: 12 });
  await assert.rejects(raw("/etcdserverpb.KV/Put", new Uint8Array(2_097_153)), {
    code: 8,
    message: "grpc: received message larger than max (2097153 vs. 2097152)",
  });
  const large = { key: bytes("k"), value: new Uint8Array(1_600_000) };
  await assert.rejects(client.call("etcdserverpb.KV", "Put", large), { code: 3, message: "etcdserver: request is too large" });
  await assert.rejects(client.call("etcdserverpb.KV", "Range", { key: bytes("k"), sort_order: 9 }), {
    code: 3,
    message: "etcdserver: invalid sort option",
  });
});

void test("the engine's limit on operations per transaction also applies to clients", async (context) => {
  const { client } = await startServed(context, {}, { limits: { maxTxnOps: 300 } });
  const txn = (count: number): Promise<ProtoMessage<"etcdserverpb.TxnResponse">> =>
    client.call("etcdserverpb.KV", "Txn", {
      success: Array.from({ length: count }, (_, i) => ({ request_put: { key: bytes(`k${i}`), value: bytes("v") } })),
    });
  assert.equal((await txn(300)).responses.length, 300);
  await assert.rejects(txn(301), /too many operations in txn request/);
});

void test("a server that stops ends health watches, and fails the watches of d-engine's own protocol", async (context) => {
  const { client, server } = await startServed(context);
  const health = client.serverStream("grpc.health.v1.Health", "Watch", {})[Symbol.asyncIterator]();
  await take(health, 1);
  const watch = await client.openStream("d_engine.client.RaftClientService", "Watch", { key: bytes("k") });
  const failed = assert.rejects(watch[Symbol.asyncIterator]().next(), { message: /server stopped/ });
  await Promise.all([server.close(), failed]);
  assert.equal((await health.next()).done, true);
});
