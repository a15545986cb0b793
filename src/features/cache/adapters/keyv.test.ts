import assert from "node:assert/strict";
import { once } from "node:events";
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

test("a value that cannot be cached causes a warning, and does not leave the old one to be served", async (context) => {
  const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: 1 << 20 } } });
  const store = createKeyvStore(cluster.engine("n1"));
  for (const [bytes, reason] of [
    [CACHE_VALUE_BYTES_MAX + 1, /exceeds 8 MiB/],
    [500_000, /too little space/],
  ] as const) {
    await store.set("page", "old");
    const [[warning]] = await Promise.all([once(process, "warning"), store.set("page", "x".repeat(bytes))]);
    assert.match(String(warning), reason);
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
