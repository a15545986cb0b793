import assert from "node:assert/strict";
import { test } from "node:test";
import type { AddResult } from "../../../client/transaction.ts";
import { openCluster, until, untilAborted, untilCount } from "../test/queue-fixture.ts";

/** @guarantee jobs */
test("a unique key is taken until its job finishes, and only its own job frees it", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const queue = engine.queue("q", { defaults: { maxAttempts: 1 } });
  const unique = { key: "k" };
  await queue.add(1, { id: "old", unique });
  assert.deepEqual(await queue.add(2, { unique }), { id: "old", added: false });
  const { results } = await engine.txn({ success: [queue.addOp(2, { unique })] });
  assert.deepEqual(results, [{ id: "old", added: false }]);
  const worker = queue.work({ onError: () => {} }, () => Promise.reject(new Error("failed")));
  await untilCount(cluster, queue, "failed", 1);
  await worker.close();
  assert.deepEqual(await queue.add(3, { id: "new", unique }), { id: "new", added: true });
  await assert.rejects(queue.retry("old"), { code: "REJECTED", details: { reason: "superseded" } });
  assert.equal(await queue.retryAll(), 0);
  await queue.remove("old");
  assert.equal((await queue.add(4, { unique })).id, "new");
  await queue.remove("new");
  assert.equal((await queue.add(5, { unique })).added, true);
});

test("an add that is ignored for its ID does not take its key", async (context) => {
  const queue = (await openCluster(context)).engine("n1").queue("q");
  await queue.add(0, { id: "a" });
  for (const options of [{ unique: { key: "k" } }, { throttle: { key: "k", windowMs: 1_000 } }]) {
    assert.equal((await queue.add(1, { id: "a", ...options })).added, false);
    assert.equal((await queue.add(2, options)).added, true);
  }
});

test("each group has its own keys, however long both are", async (context) => {
  const queue = (await openCluster(context)).engine("n1").queue("q");
  const key = "€".repeat(256);
  const add = (group?: string): Promise<AddResult> => queue.add(null, { group, debounce: { key, delayMs: 1_000 } });
  const results = await Promise.all([add(key), add("b"), add(), add(key)]);
  assert.deepEqual(
    results.map(({ added }) => added),
    [true, true, true, false],
  );
  assert.equal((await queue.get(results[0].id))!.key, key);
});

test("a throttle admits one job per window, even after that job has gone", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const queue = engine.queue<number>("q", { keepCompleted: { maxCount: 0 } });
  const runs: number[] = [];
  const worker = queue.work(({ data }) => runs.push(data));
  for (let second = 0; second < 7; second++) {
    await queue.add(second, { throttle: { key: "k", windowMs: 2_500 } });
    await cluster.clock.advance(1_000);
  }
  assert.deepEqual(runs, [0, 3, 6]);
  await worker.close();
  await queue.configure({ keepCompleted: {} });
  await cluster.clock.advance(5_000);
  assert.deepEqual((await engine.inspect.listQueues()).queues, []);
});

test("a debounce replaces the payload whole, and waits at most maxWaitMs", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue<unknown[]>("q", { maxBacklog: 1 });
  const runs: unknown[] = [];
  queue.work(({ data }) => runs.push(data));
  for (let second = 0; second < 8; second++) {
    await queue.add(second % 2 === 0 ? [second, "x".repeat(2_000)] : [second], {
      debounce: { key: "k", delayMs: 1_500, maxWaitMs: 5_500 },
    });
    await cluster.clock.advance(1_000);
  }
  await untilCount(cluster, queue, "completed", 2);
  assert.deepEqual(runs, [[5], [7]]);
});

/** @guarantee jobs */
test("debounced adds during a run leave one successor, which runs last and does not overlap", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue<number>("q");
  const debounce = { key: "k", delayMs: 100 };
  const runs: number[] = [];
  const first = await queue.add(0, { debounce });
  queue.work({ concurrency: 5 }, async ({ data }, { signal }) => {
    if (runs.push(data) === 1) await untilAborted(signal);
  });
  await until(cluster, () => runs.length === 1);
  const successor = await queue.add(1, { debounce });
  assert.deepEqual([successor.added, await queue.add(2, { debounce })], [true, { id: successor.id, added: false }]);
  assert.equal(await queue.promote(successor.id), true);
  await cluster.clock.advance(5_000);
  assert.deepEqual(runs, [0]);
  await queue.cancel(first.id);
  await untilCount(cluster, queue, "completed", 1);
  assert.deepEqual(runs, [0, 2]);
  await assert.rejects(queue.retry(first.id), { code: "REJECTED" });
});

/** @guarantee jobs */
test("a newer payload replaces a debounced job that backs off or snoozes, even if it arrived during the run", async (context) => {
  const cluster = await openCluster(context);
  const debounce = { key: "k", delayMs: 100 };
  for (const ending of ["throws", "snoozes"]) {
    for (const state of ["active", "delayed"] as const) {
      const options = { groupConcurrency: 1, defaults: { backoff: { delayMs: 3_600_000 } } };
      const queue = cluster.engine("n1").queue<number>(ending + state, options);
      const runs: unknown[] = [];
      queue.work({ onError: () => {} }, async ({ data, attempt, progress }, { snooze, setProgress }) => {
        if (runs.push([data, attempt, progress]) > 1) return "done";
        await setProgress(50);
        await cluster.clock.sleep(200);
        return ending === "snoozes" ? snooze(3_600_000) : Promise.reject(new Error("stale"));
      });
      const first = await queue.add(0, { debounce, group: "g" });
      await until(cluster, async () => runs.length === 1 && (await queue.getCounts())[state] === 1);
      const { id } = await queue.add(1, { debounce, group: "g" });
      assert.equal(await queue.waitForResult(id, { timeoutMs: 1_000 }), "done");
      assert.deepEqual(runs[1], [1, 1, undefined]);
      assert.equal((await queue.get(first.id))!.state, state === "active" ? "canceled" : "completed");
    }
  }
});

/** @guarantee jobs */
test("a canceled job deduplicates no new one by its key or ID, even while its handler is ending", async (context) => {
  const cluster = await openCluster(context);
  for (const options of [{ unique: { key: "k" } }, { throttle: { key: "k", windowMs: 3_600_000 } }, { id: "a" }]) {
    const queue = cluster.engine("n1").queue<number>(Object.keys(options)[0]!);
    await queue.cancel((await queue.add(0, options)).id);
    const { id, added } = await queue.add(1, options);
    const ends: string[] = [];
    queue.work({ concurrency: 2 }, async ({ data }, { signal }) => {
      if (data === 1) await untilAborted(signal);
      await cluster.clock.sleep(data === 1 ? 300 : 600);
      ends.push(`${data} ${signal.aborted}`);
      return data;
    });
    await untilCount(cluster, queue, "active", 1);
    const result = assert.rejects(queue.waitForResult(id), { details: { reason: "jobCanceled" } });
    await cluster.clock.advance(50);
    // In one entry, so that the worker cannot learn of the cancellation in between.
    const [, next] = await Promise.all([queue.cancel(id), queue.add(2, options)]);
    assert.deepEqual([added, next.added], [true, true]);
    await untilCount(cluster, queue, "active", 2);
    await result;
    await untilCount(cluster, queue, "active", 1);
    assert.deepEqual(await queue.add(3, options), { id: next.id, added: false });
    assert.deepEqual([await queue.waitForResult(next.id), ends], [2, ["1 true", "2 false"]]);
  }
});

test("a debounced job that has failed can be retried until a newer one is added", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue("q", { defaults: { maxAttempts: 1 } });
  const debounce = { key: "k", delayMs: 0 };
  const { id } = await queue.add(0, { debounce });
  queue.work({ onError: () => {} }, ({ data }) => (data === 0 ? Promise.reject(new Error("failed")) : null));
  await untilCount(cluster, queue, "failed", 1);
  assert.equal(await queue.retry(id), true);
  await untilCount(cluster, queue, "failed", 1);
  await queue.waitForResult((await queue.add(1, { debounce })).id);
  await assert.rejects(queue.retry(id), { code: "REJECTED" });
});

test("invalid groups and keys are rejected by name", async (context) => {
  const queue = (await openCluster(context)).engine("n1").queue("q");
  for (const [options, message] of [
    [{ group: 7 }, /group/],
    [{ unique: "k" }, /unique/],
    [{ unique: null }, /unique/],
    [{ unique: { key: "" } }, /unique\.key/],
    [{ throttle: { key: "k" } }, /throttle\.windowMs/],
    [{ debounce: { key: "k" } }, /debounce\.delayMs/],
    [{ debounce: { key: "k", delayMs: 10, maxWaitMs: 5 } }, /debounce\.maxWaitMs/],
    [{ debounce: { key: "k", delayMs: 10 }, id: "a" }, /cannot be combined/],
    [{ debounce: { key: "k", delayMs: 10 }, delayMs: 5 }, /cannot be combined/],
    [{ debounce: { key: "k", delayMs: 10 }, unique: { key: "k" } }, /cannot be combined/],
  ] as const)
    await assert.rejects(queue.add(null, options as never), { code: "INVALID_ARGUMENT", message });
});
