import assert from "node:assert/strict";
import { test } from "node:test";
import { openCluster } from "./test/queue-fixture.ts";

const nothing = (): void => {};

test("a recipe that runs in the background throws at the call for the options that lease() rejects", async (context) => {
  const cluster = await openCluster(context);
  const remote = await cluster.connect();
  for (const client of [cluster.engine("n1"), remote.namespace("app/")]) {
    for (const options of [{ ttlMs: 10 }, { ttlMs: Number.MAX_SAFE_INTEGER }, { maxAppLagMs: 5 }]) {
      const expected = { code: "INVALID_ARGUMENT", message: new RegExp(Object.keys(options)[0]!) };
      await assert.rejects(client.lease({ ttlMs: 10_000, ...options }), expected);
      assert.throws(() => client.singleton("s", options, nothing), expected);
      assert.throws(() => client.schedule("s", { everyMs: 1_000, ...options }, nothing), expected);
      assert.throws(() => client.distribute("d", ["a"], options, nothing), expected);
      assert.throws(() => client.queue("q").work(options, nothing), expected);
      assert.throws(() => client.queue("q").schedule("s", { everyMs: 1_000, ...options }, null), expected);
    }
    assert.throws(() => client.queue("q").schedule("s", { everyMs: 1_000 }, 1n), { code: "INVALID_VALUE" });
  }
  await cluster.clock.advance(2_000);
  assert.equal(await remote.count({ all: true }), 0);
});
