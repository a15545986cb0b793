import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { EngineError } from "../errors.ts";
import { readCaches } from "../features/cache/client/named-cache.ts";
import { openCluster } from "../features/queues/test/queue-fixture.ts";
import { openStore, session, TTL_MS } from "../features/web-sessions/test/store-fixture.ts";
import { HOLDERS_MAX } from "../node/data/client-leases.ts";
import { decodeLeasedResult, HOLDER_BYTES_MAX, HOLDER_IDLE_MS, type LeasedResult } from "../protocol/leased-lookup.ts";
import type { Client } from "./client.ts";
import { Lister, parseListOptions } from "./listings/lister.ts";
import { COPIES_BYTES_MAX } from "./record-copies.ts";
import { scopeOf } from "./scope/scope.ts";

const PREFIX = Buffer.from("__d-engine/caches/c/");

const namesOf = (round: number): string[] => Array.from({ length: 128 }, (_, at) => `${round} ${at}`.padEnd(1_024));

function lookUp(client: Client, fields: object, names: readonly string[] = []): Promise<LeasedResult> {
  const holder = { id: "a", epoch: 0, version: 0, wantsLease: true, released: [], ...fields };
  return scopeOf(client).internalCalls.lookUpLeased(PREFIX, { kind: "leased", table: "evictable", names, holder }, {});
}

test("a client's copies are bounded, and an idle client frees them and sends nothing", async (context) => {
  const cluster = await openCluster(context);
  const client = await cluster.connect();
  const {
    copies,
    context: { calls },
  } = scopeOf(client).internalCalls;
  const cache = client.cache("c");
  for (let at = 0; at < 12; at++) {
    await cache.set(String(at), new Uint8Array(1_000_000));
    for (const key of ["0", String(at)]) await cache.get(key);
  }
  assert.ok(copies!.bytes > COPIES_BYTES_MAX / 2 && copies!.bytes <= COPIES_BYTES_MAX);
  await cluster.clock.advance(15_000);
  const nextId = (): number => calls.members(1_000).call;
  const lastId = nextId();
  await cluster.clock.advance(HOLDER_IDLE_MS);
  assert.deepEqual([copies!.bytes, nextId()], [0, lastId + 1]);
  await cluster.clock.advance(10);
});

test("reads of a copy count as hits, and keep its entry from being evicted", async (context) => {
  const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: 1 << 20 } } });
  const engine = cluster.engine("n1");
  const [cache, copies] = [engine.cache("c"), (await cluster.connect()).cache("c")];
  await Promise.all([cache.set("read", 1), cache.set("unread", 1)]);
  for (let at = 0; at < 200; at++) {
    await cache.set(String(at), "x".repeat(5_000));
    assert.equal(await copies.get("read"), 1);
    await cluster.clock.advance(50);
  }
  await cluster.clock.advance(3_000);
  const { caches } = await readCaches(new Lister(scopeOf(engine), ""), parseListOptions("caches"));
  assert.deepEqual([caches[0]!.hits, await cache.get("unread")], [200, undefined]);
});

test("a member bounds its holders and their names, and forgets idle ones", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  let rounds = 0;
  while ((await lookUp(engine, {}, namesOf(rounds))).resetVersion === 0) assert.ok(++rounds <= HOLDER_BYTES_MAX / 128 / 1_024);
  await Promise.all(Array.from({ length: HOLDERS_MAX - 1 }, (_, id) => lookUp(engine, { id: String(id) }, ["a"])));
  assert.equal((await lookUp(engine, { id: "late" }, ["a"])).records[0]!.isTracked, false);
  await cluster.clock.advance(HOLDER_IDLE_MS + 6_000);
  assert.equal((await lookUp(engine, { id: "late" }, ["a"])).records[0]!.isTracked, true);
});

test("one user cannot take all holders, and none with lookups that are exempt from rate limits", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  for (const name of ["ann", "eve"]) await engine.auth.addUser({ name, roles: ["root"] });
  const eve = engine.as("eve");
  assert.equal((await lookUp(eve, {})).epoch, 0);
  await Promise.all(Array.from({ length: HOLDERS_MAX }, (_, id) => lookUp(eve, { id: String(id) }, ["a"])));
  assert.equal((await lookUp(engine.as("ann"), {}, ["a"])).records[0]!.isTracked, true);
});

test("once its member can track no more, a client releases its cold copies and keeps its hot ones", async (context) => {
  const cluster = await openCluster(context, { nodes: 1 });
  const engine = cluster.engine("n1");
  const client = await cluster.connect();
  const cache = client.cache("c");
  const isTracked = async (round: number): Promise<boolean> =>
    (await lookUp(engine, { id: String(round) }, namesOf(round))).records[0]!.isTracked;
  await cache.getMany(["hot", ...namesOf(0)]);
  for (let round = 0; await isTracked(round);) round++;
  for (let reads = 0; reads < 20; reads++) {
    await cache.get("hot");
    await cluster.clock.advance(50);
  }
  const { bytes } = scopeOf(client).internalCalls.copies!;
  assert.ok(bytes > 0 && bytes < 1_024, `${bytes} bytes of copies`);
  assert.ok(await isTracked(-1));
});

test("requests that read the copy of a session extend its idle timeout", async (context) => {
  const cluster = await openCluster(context, { nodes: 1 });
  const client = await cluster.connect();
  const [store, owner] = [openStore(client), openStore(cluster.engine("n1"))];
  const nextId = (): number => scopeOf(client).internalCalls.context.calls.members(1_000).call;
  await store.set("s", session({ user: "ann" }));
  for (let request = 0; request < 4; request++) {
    await cluster.clock.advance(0.4 * TTL_MS);
    for (let reads = 0; reads < 4; reads++) await store.get("s");
    const lastId = nextId();
    const loaded = await store.get("s");
    assert.equal(nextId(), lastId + 1, "the read was local");
    await store.touch("s", loaded);
  }
  assert.equal((await owner.get("s"))?.["user"], "ann");
  await cluster.clock.advance(TTL_MS);
  assert.equal(await store.get("s"), null);
});

test("a late release, or another user's, leaves a newer copy tracked", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  await engine.auth.addUser({ name: "eve", roles: ["root"] });
  const { epoch, version } = await lookUp(engine, {}, ["a"]);
  await lookUp(engine, { epoch, version }, ["a"]);
  await lookUp(engine, { epoch, version, released: ["a"] });
  await lookUp(engine.as("eve"), { epoch, version: version + 1, released: ["a"] });
  await engine.cache("c").set("a", 1);
  assert.equal((await lookUp(engine, { epoch, version })).invalidations[0]?.name, "a");
});

test("damaged lookups and results are rejected or harmless", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const names = fc.array(fc.string({ unit: "binary" }));
  const field = fc.constantFrom("id", "epoch", "version", "wantsLease", "released");
  const property = fc.property(field, fc.oneof(fc.jsonValue(), names, fc.nat()), names, async (name, value, read) => {
    await lookUp(engine, { [name]: value }, read).catch((error: unknown) => assert.ok(EngineError.is(error, "INVALID_ARGUMENT")));
  });
  await fc.assert(property);
  await fc.assert(fc.property(fc.uint8Array({ maxLength: 200, size: "max" }), (bytes) => void decodeLeasedResult(bytes)));
});
