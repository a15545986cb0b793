import assert from "node:assert/strict";
import { test } from "node:test";
import { numberedJobs, openCluster, untilCount } from "../test/queue-fixture.ts";

test("a remote worker's results do not exceed the server's limit on requests", async (context) => {
  const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxRequestBytes: 32_768 } } });
  const queue = (await cluster.connect()).queue<number>("q");
  const added = await queue.addBulk(numberedJobs(10));
  let runs = 0;
  queue.work({ concurrency: 10, onError: () => {} }, () => (runs++, "x".repeat(10_000)));
  for (const { id } of added) await queue.waitForResult(id, { timeoutMs: 300_000 });
  assert.equal(runs, 10);
});

test("completed jobs do not use up the limit of their namespace", async (context) => {
  const cluster = await openCluster(context);
  await cluster.engine("n1").auth.setLimits({ prefix: "app/" }, { maxKeys: 50, maxBytes: 100_000 });
  const app = cluster.engine("n1").namespace("app/");
  const queue = app.queue<number>("q");
  queue.work(({ data }) => "x".repeat(data));
  await untilCount(cluster, queue, "workers", 1);
  for (const resultBytes of [1, 9_000]) {
    for (let job = 0; job < 60; job++) await queue.waitForResult((await queue.add(resultBytes)).id);
    await app.put("key", "x".repeat(20_000));
    await using _lock = await app.lock("lock");
  }
});
