import assert from "node:assert/strict";
import { test } from "node:test";
import { once } from "node:events";
import { inspect } from "node:util";
import { openCluster } from "./queues/test/queue-fixture.ts";

const nothing = (): void => {};

test("a feature that runs in the background throws at the call for the options that lease() rejects", async (context) => {
  const cluster = await openCluster(context);
  const remote = await cluster.connect();
  for (const client of [cluster.engine("n1"), remote.namespace("app/")]) {
    for (const options of [{ leaseTtlMs: 10 }, { leaseTtlMs: Number.MAX_SAFE_INTEGER }, { maxAppLagMs: 5 }]) {
      const expected = { code: "INVALID_ARGUMENT", message: new RegExp(Object.keys(options)[0]!) };
      await assert.rejects(client.lease({ ttlMs: 10_000, ...options }), expected);
      assert.throws(() => client.singleton("s", options, nothing), expected);
      assert.throws(() => client.schedule("s", { everyMs: 1_000 }, options, nothing), expected);
      assert.throws(() => client.distribute("d", ["a"], options, nothing), expected);
      assert.throws(() => client.queue("q").work(options, nothing), expected);
    }
    await assert.rejects(client.queue("q").upsertSchedule("s", { everyMs: 1_000 }, 1n), { code: "INVALID_VALUE" });
  }
  await cluster.clock.advance(2_000);
  assert.equal(await remote.count({ all: true }), 0);
});

test("disposing of a scan, a view or a namespace closes it", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const { revision } = await engine.put("k", "v");
  const scan = engine.scan({ all: true });
  const view = await engine.view({ prefix: "k" });
  const namespace = engine.namespace("app/");
  await namespace.lock("l");
  for (const resource of [scan, view, namespace]) await resource[Symbol.asyncDispose]();
  await assert.rejects(scan[Symbol.asyncIterator]().next(), { code: "CLOSED" });
  await assert.rejects(view.waitForRevision(revision + 100), { code: "CLOSED" });
  assert.equal(await engine.count({ prefix: "app/" }), 0);
});

test("a scan keeps the limit that it was called with", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  for (const key of "abc") await engine.put(key, "");
  const options = { limit: 1 };
  const scan = engine.scan({ all: true }, options);
  options.limit = 3;
  const keys: string[] = [];
  for await (const { key } of scan) keys.push(key);
  assert.deepEqual(keys, ["a"]);
});

test("the console shows the fields of a view's entry and of a key without its value", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  await engine.put("k", "v");
  assert.match(inspect((await engine.view({ prefix: "k" })).get("k")), /key: 'k',.*value: 'v'/s);
  assert.match(inspect((await engine.range({ prefix: "k" }, { keysOnly: true })).kvs[0]), /^KeyMeta .*key: 'k'/s);
});

test("an item's handler sees the time left on its lease, and none once the item is released", async (context) => {
  const cluster = await openCluster(context);
  let remainingMs = (): number => Number.NaN;
  const distributor = cluster.engine("n1").distribute("d", ["a"], { leaseTtlMs: 10_000 }, async (_item, held) => {
    remainingMs = () => held.remainingMs();
    await once(held.signal, "abort");
  });
  await cluster.clock.advance(5_000);
  assert.ok(remainingMs() > 5_000 && remainingMs() <= 10_000);
  await distributor.close();
  assert.equal(remainingMs(), 0);
});
