import assert from "node:assert/strict";
import { test } from "node:test";
import { shortened } from "../../../client/scope/record-names.ts";
import { openCluster } from "../../queues/test/queue-fixture.ts";
import { CACHE_VALUE_BYTES_MAX } from "../limits.ts";
import { createKeyvStore } from "./keyv.ts";

test("no key collides with the hash of a long one, and the iterator yields all keys as they were written", async (context) => {
  const store = createKeyvStore((await openCluster(context)).engine("n1"));
  const long = "x".repeat(2_000);
  // The last is too long only once it is escaped.
  const keys = [long, shortened(long), `#${shortened(long)}`, "#", "#general", "#".repeat(1_023)];
  for (const [at, key] of keys.entries()) await store.set(key, at);
  assert.deepEqual(await store.getMany(keys), [0, 1, 2, 3, 4, 5]);
  const listed: string[] = [];
  for await (const [key, at] of store.iterator<number>()) listed[at] = key;
  assert.deepEqual(listed, keys);
});

test("a value that cannot be cached is rejected, and does not leave the old one to be served", async (context) => {
  const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: 1 << 20 } } });
  const store = createKeyvStore(cluster.engine("n1"));
  for (const [bytes, reason] of [
    [CACHE_VALUE_BYTES_MAX + 1, /exceeds 8 MiB/],
    [600_000, /too little space/],
  ] as const) {
    await store.set("page", "old");
    await assert.rejects(store.set("page", "x".repeat(bytes)), reason);
    assert.equal(await store.get("page"), undefined);
  }
});

test("a bulk call with more keys than may be pending finishes before later calls", async (context) => {
  const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxPendingCalls: 2_100 } } });
  const store = createKeyvStore(cluster.engine("n1"));
  const keys = Array.from({ length: 5_000 }, (_, at) => String(at));
  const calls = [store.set("4998", 1), store.deleteMany(keys), store.set("4999", 2), store.getMany(["4998", "4999"])];
  assert.deepEqual(await Promise.all(calls), [true, true, true, [undefined, 2]]);
});

test("a failed read emits one error, and a failed bulk call rejects", async (context) => {
  const cluster = await openCluster(context, { nodes: 2 });
  let errors = 0;
  const store = createKeyvStore(cluster.engine("n1")).on("error", () => errors++);
  await cluster.crash("n2");
  await cluster.clock.advance(10_000);
  const calls = [store.get("a"), store.getMany(["a", "b"]), store.has("a"), store.iterator().next(), store.deleteMany(["a"])];
  await Promise.all(calls.map((call) => assert.rejects(call, { code: /TIMEOUT|UNAVAILABLE/ })));
  assert.equal(errors, 4);
});

test("during an outage, the calls that wait their turn fail within a few timeouts", async (context) => {
  const cluster = await openCluster(context, { nodes: 2 });
  const store = createKeyvStore(cluster.engine("n1"), { timeoutMs: 1_000 });
  await cluster.crash("n2");
  const [page, startedAt] = ["x".repeat(1 << 20), cluster.clock.now()];
  await Promise.all(Array.from({ length: 30 }, (_, at) => assert.rejects(store.set(String(at), page))));
  assert.ok(cluster.clock.now().getTime() - startedAt.getTime() < 3_000);
});

test("of many entries that are read together, the later ones are not evicted before the earlier", async (context) => {
  const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: 1 << 20 } } });
  const store = createKeyvStore(cluster.engine("n1"));
  const [pages = [], tags = []] = ["page", "tags"].map((kind) => Array.from({ length: 300 }, (_, at) => `${kind}${at}`));
  await store.setMany([...pages, ...tags].map((key) => ({ key, value: "x".repeat(700) })));
  await cluster.clock.advance(100);
  await store.getMany([...pages, ...tags]);
  await cluster.clock.advance(3_000);
  for (let at = 0; at < 20; at++) await store.set(`filler${at}`, "x".repeat(20_000));
  const [hasPage, hasTags] = [await store.hasMany(pages), await store.hasMany(tags)];
  assert.ok(hasPage.includes(false) && hasPage.includes(true));
  assert.ok(!hasTags.includes(false));
});
