/**
 * Compares every response path with etcd 3.7 while other clients write. Concurrent requests have no
 * predictable order, so the test records them first, and takes their order from the revisions in the
 * response headers. It then replays them on a new etcd, one at a time. A response whose header does not
 * match its contents differs from etcd's, and a client that watches from that header would miss events.
 */
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { messageToJson } from "../../src/wire/codec/json-codec.ts";
import type { MessageInit } from "../../src/wire/schema/messages.ts";
import { Servers } from "../../src/server/test/servers.ts";
import { bytes, comparable, ETCDS, skipWithout, WireClient } from "../../src/server/test/wire.ts";

const KV = "etcdserverpb.KV";
const SLOW = { timeoutMs: 120_000 };
/** These values of 1 MiB take a range past the 16 MiB above which a response is sent page by page. */
const LARGE_VALUES = 18;
const SETUP_REVISION = 1 + LARGE_VALUES;
/** The keys that the writers change. They sort before, between and after the large values. */
const HOT_KEYS = ["a/hot/1", "a/hot/2", "a/hot/3", "a/large/5-hot", "a/z"];
const HOT = { key: bytes("a/hot/"), range_end: bytes("a/hot0") };
const ALL = { key: bytes("a/"), range_end: bytes("a0") };
/** More than one page of RangeStream, and less than 16 MiB. */
const MEDIUM = { key: bytes("a/"), range_end: bytes("a/large/10") };

interface Endpoint {
  readonly address: string;
  readonly client: WireClient;
  readonly isEtcd: boolean;
}

/** A response in the JSON of the gateway. */
interface Reply {
  readonly header: { readonly revision: string };
  readonly deleted?: string;
}

type Request = (endpoint: Endpoint) => Promise<unknown>;
type RangeInit = MessageInit<"etcdserverpb.RangeRequest">;
type TxnInit = MessageInit<"etcdserverpb.TxnRequest">;

const range =
  (request: RangeInit): Request =>
  async ({ client }) =>
    messageToJson("etcdserverpb.RangeResponse", await client.call(KV, "Range", request, SLOW));

const txn =
  (request: TxnInit): Request =>
  async ({ client }) =>
    messageToJson("etcdserverpb.TxnResponse", await client.call(KV, "Txn", request, SLOW));

/** Merges the parts, because each server chooses where to split them. */
const rangeStream =
  (request: RangeInit): Request =>
  async ({ client }) => {
    const parts = [];
    for await (const { range_response: part } of client.serverStream(KV, "RangeStream", request)) parts.push(part!);
    return messageToJson("etcdserverpb.RangeResponse", { ...parts.at(-1)!, kvs: parts.flatMap(({ kvs }) => kvs) });
  };

const gateway =
  (path: string, body: object): Request =>
  async ({ address }) => {
    const text = JSON.stringify(body, (_, value: unknown) =>
      value instanceof Uint8Array ? Buffer.from(value).toString("base64") : value,
    );
    return (await fetch(`http://${address}/v3/kv/${path}`, { method: "POST", body: text })).json();
  };

/** etcd has no GET /kv, so a Range stands in for it. */
const httpList =
  (prefix: string, interval: RangeInit): Request =>
  async ({ address, client, isEtcd }) => {
    if (isEtcd) {
      const { header, kvs } = await client.call(KV, "Range", interval, SLOW);
      return { header: { revision: String(header!.revision) }, revisions: kvs.map((kv) => kv.mod_revision) };
    }
    const response = await fetch(`http://${address}/kv/${prefix}?prefix`);
    const { revision, kvs } = (await response.json()) as { revision: number; kvs: { modRevision: number }[] };
    return { header: { revision: String(revision) }, revisions: kvs.map((kv) => kv.modRevision) };
  };

const rangeOps = (...ranges: readonly RangeInit[]): TxnInit["success"] => ranges.map((request) => ({ request_range: request }));
const POINT = { key: bytes(HOT_KEYS[0]!) };

const SMALL_READS: Readonly<Record<string, Request>> = {
  "Range of one key": range(POINT),
  "serializable Range of one key": range({ ...POINT, serializable: true }),
  "Range of a prefix": range(HOT),
  "serializable Range of a prefix": range({ ...HOT, serializable: true }),
  "Range with a limit": range({ ...ALL, limit: 1, keys_only: true }),
  "Range of keys only": range({ ...ALL, keys_only: true }),
  "Range of the count only": range({ ...ALL, count_only: true }),
  "sorted Range": range({ ...HOT, sort_target: 3, sort_order: 2 }),
  "Range with a sort target and no order": range({ ...HOT, sort_target: 3 }),
  "filtered Range": range({ ...ALL, min_mod_revision: SETUP_REVISION + 1 }),
  "Range of a past revision": range({ ...ALL, keys_only: true, revision: SETUP_REVISION }),
  RangeStream: rangeStream(HOT),
  "serializable RangeStream": rangeStream({ ...HOT, serializable: true }),
  "RangeStream of a past revision": rangeStream({ ...ALL, keys_only: true, revision: SETUP_REVISION }),
  "read-only Txn": txn({ success: rangeOps(POINT, HOT) }),
  "serializable Txn": txn({ success: rangeOps({ ...HOT, serializable: true }) }),
  "read-only Txn with a comparison": txn({
    compare: [{ ...POINT, target: 0, version: 0 }],
    success: rangeOps(HOT),
    failure: rangeOps(POINT),
  }),
  "gateway Range": gateway("range", HOT),
  "gateway Txn": gateway("txn", { success: rangeOps(POINT, HOT) }),
  "GET /kv": httpList("a/hot/", HOT),
};

const LARGE_READS: Readonly<Record<string, Request>> = {
  "Range above 16 MiB": range(ALL),
  "serializable Range above 16 MiB": range({ ...ALL, serializable: true }),
  "sorted Range above 16 MiB": range({ ...ALL, sort_target: 3, sort_order: 2 }),
  "Range above 16 MiB with a sort target and no order": range({ ...ALL, sort_target: 3 }),
  "RangeStream of several pages": rangeStream(MEDIUM),
  "RangeStream above 16 MiB": rangeStream(ALL),
  "Txn above 16 MiB": txn({ success: rangeOps(ALL) }),
  "gateway Range above 16 MiB": gateway("range", ALL),
  "GET /kv of several pages": httpList("a/", ALL),
};

/** Each request creates a revision, except for a deletion that finds nothing. */
const WRITES: Readonly<Record<string, (key: Uint8Array, value: Uint8Array) => Request>> = {
  Put:
    (key, value) =>
    async ({ client }) =>
      messageToJson("etcdserverpb.PutResponse", await client.call(KV, "Put", { key, value, prev_kv: true }, SLOW)),
  DeleteRange:
    (key) =>
    async ({ client }) =>
      messageToJson("etcdserverpb.DeleteRangeResponse", await client.call(KV, "DeleteRange", { key, prev_kv: true }, SLOW)),
  "Txn that reads around its put": (key, value) =>
    txn({ success: [...rangeOps(HOT)!, { request_put: { key, value } }, ...rangeOps(HOT)!] }),
  "nested Txn": (key, value) =>
    txn({ success: [{ request_put: { key, value, prev_kv: true } }, { request_txn: { success: rangeOps(HOT) } }] }),
  "gateway Put": (key, value) => gateway("put", { key, value, prev_kv: true }),
};

interface RecordedCall {
  readonly name: string;
  readonly request: Request;
  readonly revision: number;
  readonly hasWritten: boolean;
  readonly reply: unknown;
}

/** Drops what differs between servers, and replaces large values by their digests. */
function summarize(reply: unknown): unknown {
  const text = JSON.stringify(reply, (_, value: unknown) =>
    typeof value === "string" && value.length > 1_000 ? createHash("sha1").update(value).digest("hex") : value,
  );
  return comparable(JSON.parse(text));
}

async function start(context: TestContext, program: string, members: number): Promise<readonly Endpoint[]> {
  const { addresses } = await Servers.start(context, program, members, { flags: () => ["--unsafe-no-fsync"] });
  const endpoints = addresses.map((address) => ({
    address,
    client: new WireClient(context, address),
    isEtcd: program !== "ours",
  }));
  for (let i = 0; i < LARGE_VALUES; i++)
    await endpoints[0]!.client.call(KV, "Put", { key: bytes(`a/large/${i}`), value: new Uint8Array(1 << 20).fill(65 + i) }, SLOW);
  // Serializable reads of SETUP_REVISION need it on every member.
  await Promise.all(endpoints.map(range(POINT)));
  return endpoints;
}

/** Runs every read while four clients write, and returns all requests in the order of their revisions. */
async function record(endpoints: readonly Endpoint[]): Promise<readonly RecordedCall[]> {
  const history: RecordedCall[] = [];
  let sent = 0;
  const send = async (name: string, request: Request): Promise<void> => {
    const reply = (await request(endpoints[sent++ % endpoints.length]!)) as Reply;
    assert.ok(reply.header !== undefined, `${name}: ${JSON.stringify(reply).slice(0, 500)}`);
    const hasWritten = name === "DeleteRange" ? reply.deleted !== undefined : name in WRITES;
    history.push({ name, request, revision: Number(reply.header.revision), hasWritten, reply: summarize(reply) });
  };
  const reads = new AbortController();
  const write = async (writer: number): Promise<void> => {
    const writes = Object.entries(WRITES);
    for (let i = writer; !reads.signal.aborted; i++) {
      const [name, create] = writes[i % writes.length]!;
      await send(name, create(bytes(HOT_KEYS[Math.floor(i / 3) % HOT_KEYS.length]!), bytes(`${writer}/${i}`)));
      await sleep(1);
    }
  };
  const read = async (requests: Readonly<Record<string, Request>>, times: number): Promise<void> => {
    for (const [name, request] of Object.entries(requests)) for (let i = 0; i < times; i++) await send(name, request);
  };
  const reader = Promise.all([read(SMALL_READS, 30), read(LARGE_READS, 2)]).finally(() => reads.abort());
  await Promise.all([reader, ...[0, 1, 2, 3].map(write)]);
  return history.toSorted((a, b) => a.revision - b.revision || Number(b.hasWritten) - Number(a.hasWritten));
}

const etcd = ETCDS.find(({ version }) => version === "3.7")?.program ?? "";
// etcd is also compared with itself, which shows that the test demands no more than etcd provides.
for (const [title, program, members] of [
  ["one member", "ours", 1],
  ["three members", "ours", 3],
  ["etcd itself", etcd, 1],
] as const) {
  const options = { skip: skipWithout("3.7"), timeout: 600_000 };
  /** @guarantee etcd-clients */
  void test(
    `Under concurrent writes, each response equals etcd's at the revision in its header: ${title}`,
    options,
    async (context) => {
      const history = await record(await start(context, program, members));
      const [reference] = await start(context, etcd, 1);
      for (const { name, request, revision, reply } of history)
        assert.deepEqual({ name, revision, reply }, { name, revision, reply: summarize(await request(reference!)) });
      const revisions = new Set(history.filter(({ hasWritten }) => !hasWritten).map(({ revision }) => revision));
      assert.ok(revisions.size > 20, "the reads ran between writes");
      context.diagnostic(`${history.length} responses, with reads at ${revisions.size} revisions`);
    },
  );
}
