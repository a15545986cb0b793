/** Tests clients that violate the connect() protocol. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { internalsOf } from "../../engine/engine-internals.ts";
import { BATCH_PREFIX_BYTES } from "../../core/batch.ts";
import { ANONYMOUS } from "../../core/kv/auth/caller.ts";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { packTxn } from "../../core/kv/commands/txn-codec.ts";
import type { TxnCommandOp } from "../../core/kv/commands/txn-command.ts";
import { addCommand, ackAndClaimCommand, registerCommand, ackOf } from "../../features/queues/test/queue-commands.ts";
import { ByteBudget } from "../../host/memory/byte-budget.ts";
import { until } from "../../host/test/until.ts";
import { bytes, startServed } from "../test/wire.ts";
import { SimRandom } from "../../testing/simulated/sim-random.ts";
import { decodeProto, encodeProto } from "../../wire/codec/message-codec.ts";
import type { MessageInit } from "../../wire/schema/messages.ts";
import { CLIENT_SESSION, unpackRemoteResponse, type RemoteResponse } from "../../wire/remote-protocol.ts";
import { REMOTE_STREAM_CALLS_MAX } from "../../wire/limits.ts";
import { RemoteStream } from "./remote-stream.ts";
import { WriteWindow } from "./write-window.ts";
import { QUEUE_COMMAND_SET } from "../../features/queues/commands/queue-codecs.generated.ts";
import { scaled } from "../../../test/support/depth.ts";
import { CHANNEL_BATCH_MESSAGES_MAX } from "../../protocol/channel-batch.ts";

type Request = MessageInit<"d_engine.remote.Request">;

const MUTATIONS = scaled(2_000);
const KEY = bytes("k");
const WORKER = "000000000000000b";
const ALL = { start: KEY, end: undefined };
const READ = { keys: Uint8Array.of(1, 0, 0, 0, ...KEY) };
const DELETE: TxnCommandOp = { kind: "delete", where: KEY, prevKv: true };
const RANGE: TxnCommandOp = {
  kind: "range",
  request: { interval: ALL, limit: 2, order: "ascending", sortBy: "key", keysOnly: false, countOnly: false, revision: undefined },
};

const txnOf = (...success: TxnCommandOp[]): Uint8Array => packTxn({ compare: [], success, failure: [] }, 1_000).slice();

function write(add: (batch: CommandBatch) => unknown, session?: MessageInit<"d_engine.remote.Session">): Request {
  const batch = new CommandBatch(4_096, 2_000_000, 1);
  add(batch);
  return { write: { commands: batch.finish().subarray(BATCH_PREFIX_BYTES), session } };
}

const openSessionRequest = (window: number): Request =>
  write((batch) => [batch.closeSession({ high: 0, low: 1 }), batch.openSession({ ...CLIENT_SESSION, window })]);

async function openStream(context: TestContext) {
  const errors: unknown[] = [];
  const { engine, client } = await startServed(context, {}, { log: (record) => record.level === "error" && errors.push(record) });
  await engine.put("k", "v");
  const stream = client.stream("d_engine.remote.Remote", "Calls");
  const responses = stream[Symbol.asyncIterator]();
  const next = async (): Promise<RemoteResponse> => unpackRemoteResponse((await responses.next()).value!);
  return { engine, stream, next, errors };
}

/** @guarantee remote-clients */
test("a member rejects member-only commands and truncated requests", async (context) => {
  const { engine, stream, next } = await openStream(context);
  const put = (batch: CommandBatch): void => batch.put(KEY, KEY);
  for (const request of [
    write((batch) => [put(batch), batch.limitHistory({ maxRevisions: 1, maxBytes: 1 })]),
    write((batch) => batch.freeHistory(2)),
    write((batch) => batch.openSession(CLIENT_SESSION)),
    write((batch) => batch.closeSession({ high: 0, low: 3 << 16 })),
    write(put, { low: 3 << 16, sequence: 1e9, acked: 1e9 - 1 }),
    write((batch) => Array.from({ length: CLIENT_SESSION.window + 1 }, () => put(batch))),
    write((batch) => batch.put(KEY, new Uint8Array(1_600_000))),
    write((batch) => batch.txn(txnOf(...Array.from({ length: 129 }, () => DELETE)))),
    write(() => {}),
    openSessionRequest(65_536),
    { write: { commands: write(put).write!.commands!.subarray(0, -1) } },
    { read_txn: txnOf(DELETE) },
    { range: { txn: txnOf(DELETE) } },
    { subscribe: { start: KEY, end: bytes("z") } },
    { publish: { batch: Buffer.concat([READ.keys, Buffer.alloc(4 * (CHANNEL_BATCH_MESSAGES_MAX + 1))]) } },
    { read: READ, freshness: { consistency: 7 } },
    { lease: { id: "x" } },
    { change: { what: "add", id: "0000000000000001", peer_address: "" } },
  ]) {
    stream.send({ id: 1, timeout_ms: 5_000, ...request });
    const response = await next();
    assert.equal(response.kind === "failed" && response.error.code, "INVALID_ARGUMENT", JSON.stringify(response));
  }
  assert.equal((await engine.put("k", "w")).revision, 3);
});

/** @guarantee remote-clients */
test("a stream limits its in-flight calls and leaks nothing when it closes", async (context) => {
  const { engine, stream, next } = await openStream(context);
  const { watches } = internalsOf(engine)!;
  for (let id = 1; id <= 4; id++) stream.send({ id, snapshot: 0, etcd_cluster_id: "0123456789abcdef", timeout_ms: 60_000 });
  stream.send({ id: 5, watch: ALL });
  for (let i = 0; i < 5; i++) assert.match((await next()).kind, /snapshot|watchCreated/);
  for (let i = 0; i < 2 * REMOTE_STREAM_CALLS_MAX; i++)
    stream.send({ id: 6 + i, read: READ, freshness: { min_revision: 99 }, timeout_ms: 60_000 });
  const response = await next();
  assert.deepEqual([response.kind === "failed" && response.error.code, watches.count], ["OVERLOADED", 1]);
  stream.cancel();
  await until(() => watches.count === 0);
  for await (const _ of engine.maintenance.snapshot());
});

test("a subscription that was admitted can poll while other clients have exhausted the budget", async (context) => {
  const { engine } = await startServed(context);
  const budget = new ByteBudget(1 << 20);
  const outcomes: string[] = [];
  const stream = new RemoteStream({
    engine: internalsOf(engine)!,
    caller: ANONYMOUS,
    budget,
    writes: new WriteWindow(1 << 20, 1 << 20),
    maxMessageBytes: 1 << 20,
    end: (error) => outcomes.push(String(error)),
    send: (message) => {
      const name = "d_engine.remote.Response";
      const response = unpackRemoteResponse(decodeProto(name, encodeProto(name, message)));
      return outcomes.push(response.kind === "failed" ? response.error.code : response.kind) > 0;
    },
  });
  const send = async (request: Request): Promise<void> => {
    const name = "d_engine.remote.Request";
    const { length } = outcomes;
    stream.receive(decodeProto(name, encodeProto(name, { timeout_ms: 5_000, ...request })));
    await until(() => outcomes.length > length);
  };
  await send({ id: 1, subscribe: { start: bytes("_"), end: bytes("`") } });
  await engine.channel("news").publish(1);
  const taken = budget.freeBytes;
  budget.forceReserve(taken);
  await send({ id: 2, receive: { subscription: 1, max_bytes: 1_000 } });
  await send({ id: 3, receive: { subscription: 9, max_bytes: 1_000 } });
  stream.close();
  assert.deepEqual([outcomes, budget.bytes], [["subscribe", "receive", "OVERLOADED"], taken]);
});

/** @guarantee remote-clients */
test("a member's responses have the documented fields and expose no member secret", async (context) => {
  const { stream, next } = await openStream(context);
  stream.send({ hello: 0, protocol: 1, timeout_ms: 5_000 });
  const hello = await next();
  assert.deepEqual(hello.kind === "hello" && hello.status.members.members.map(({ incarnation }) => incarnation), [""]);
  const fieldsOfNext = async (): Promise<string> => {
    const response = await next();
    return response.kind === "status" ? fieldsOfNext() : `${response.kind}: ${Object.keys(response).sort().join(" ")}`;
  };
  for (const [request, fields] of [
    [write((batch) => batch.put(KEY, KEY)), "written: call kind results"],
    [{ read: READ }, "read: call kind omitted results"],
    [{ range: { txn: txnOf(RANGE) } }, "range: call count kind kvs more returned revision storeRevision"],
    [{ leases: true }, "leases: call count idHigh idLow kind"],
    [{ hash: 0 }, "hash: call compactRevision hash kind revision"],
    [{}, "failed: call error kind"],
    [{ watch: { ...ALL, initial: true } }, "watchCreated: call kind revision"],
    [{ credit: 1 }, "watchUpdate: bytes call compactRevision count kind more reason revision type"],
  ] as const) {
    stream.send({ id: 1, timeout_ms: 5_000, ...request });
    assert.equal(await fieldsOfNext(), fields);
  }
});

/** @guarantee remote-clients */
test("corrupted requests never crash the member", async (context) => {
  const { engine, stream, next, errors } = await openStream(context);
  const random = new SimRandom(1);
  const valid = [
    write((batch) => [
      batch.put(KEY, KEY, { ttlMs: 5 }),
      batch.increment(bytes("n"), 1),
      batch.deleteRange(ALL),
      batch.compact(3),
    ]),
    write((batch) => [
      batch.grantLease("a", 50),
      batch.renewLeases(["a"]),
      batch.put(KEY, KEY, { lease: "a" }),
      batch.revokeLease("a"),
    ]),
    write((batch) => batch.txn(txnOf(RANGE, DELETE)), { low: (5 << 16) + 1, sequence: 2, acked: 1 }),
    write((batch) => {
      batch.grantLease(WORKER, 50);
      const acks = [ackOf({ id: KEY, token: 20 })];
      for (const command of [
        addCommand("k"),
        registerCommand(WORKER),
        ackAndClaimCommand(WORKER, { serial: 1, maxJobs: 2, acks }),
      ])
        batch.record(QUEUE_COMMAND_SET, KEY, command);
    }),
    write((batch) => batch.txn(txnOf({ kind: "record", key: KEY, command: { ...addCommand("t"), settings: { rateMax: 3 } } }))),
    ...[
      { kind: "job", id: "k" },
      { kind: "jobs", lists: [0, 3], after: [0, 0, 1], limit: 9 },
      { kind: "claimable", lease: WORKER, capacity: 1, wantsPoisonJobs: true },
      { kind: "worker", lease: WORKER },
    ].map((query) => ({ lookup: { key: KEY, query: bytes(JSON.stringify(query)), wait_ms: 50 }, timeout_ms: 1_100 })),
    openSessionRequest(4),
    { read: { ...READ, revision: 2 }, freshness: { consistency: 2, min_revision: 1, max_staleness_ms: 5 } },
    { read_txn: txnOf(RANGE, { kind: "get", key: KEY }) },
    { range: { txn: txnOf(RANGE), max_bytes: 10, pin: true, pinned: 3 } },
    { watch: { start: KEY, end: bytes("z"), from_revision: 2, only: 1, reset_on_gap: true, progress_ms: 9, credit_bytes: 99 } },
    ...[
      { credit: 99 },
      { progress: true },
      { hash: 2 },
      { snapshot: 0, etcd_cluster_id: "0123456789abcdef" },
      { snapshot: 3 },
      { lease: { id: "000000000000000a", keys: true } },
    ],
  ].map((request) => encodeProto("d_engine.remote.Request", { timeout_ms: 100, ...request }));
  for (let i = 1; i <= MUTATIONS; i++) {
    const mutated = new Uint8Array(random.pick(valid));
    for (let remaining = random.below(4); remaining > 0; remaining--)
      mutated[random.below(mutated.length)] = random.pick([0, 1, 255, random.below(256)]);
    const id = random.below(200);
    if (random.chance(0.7)) stream.send({ id, cancel: true });
    try {
      // Undecodable bytes would close the stream, as would a handshake that times out.
      stream.send({ ...decodeProto("d_engine.remote.Request", mutated), hello: undefined, id });
    } catch {
      continue;
    }
    if (i % 20 !== 0) continue;
    stream.send({ id: 1_000, members: true, timeout_ms: 30_000 });
    for (let response = await next(); !("call" in response) || response.call !== 1_000;) response = await next();
  }
  assert.ok((await engine.put("k", "after")).revision > 100, "many of the writes were applied");
  assert.deepEqual(errors, []);
});
