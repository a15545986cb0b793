import assert from "node:assert/strict";
import { test } from "node:test";
import type { JobInfo } from "../api.ts";
import type { EngineError } from "../../../errors.ts";
import { numberedJobs, openCluster, until, untilAborted, untilCount, workerLeases } from "../test/queue-fixture.ts";

/** @guarantee jobs */
test("canceling on another member aborts the handler, holds its slot, and discards its writes", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const queue = cluster.engine("n1").queue("q", { globalConcurrency: 1 });
  const other = (await cluster.connect()).queue("q");
  await queue.addBulk([
    { data: 0, id: "a" },
    { data: 1, id: "b" },
  ]);
  const errors: unknown[] = [];
  let reason: EngineError | undefined;
  let finish!: () => void;
  const worker = cluster
    .engine("n2")
    .queue("q")
    .work({ concurrency: 2, onError: (error) => errors.push(error) }, async ({ id }, { signal, stage }) => {
      stage({ success: [{ put: id, value: "" }] });
      if (id === "b") return;
      await untilAborted(signal);
      reason = signal.reason as EngineError;
      await new Promise<void>((resolve) => (finish = resolve));
    });
  await untilCount(cluster, queue, "active", 1);
  assert.equal(await other.cancel("a"), true);
  await cluster.clock.advance(200);
  assert.deepEqual(
    [reason?.code, (await other.get("a"))!.isCanceling, (await other.get("b"))!.state],
    ["ABORTED", true, "waiting"],
  );
  finish();
  await assert.rejects(other.waitForResult("a"), { code: "REJECTED", details: { reason: "jobCanceled" } });
  await other.waitForResult("b");
  assert.deepEqual([await cluster.engine("n1").get("a"), errors, worker.stats.canceled], [undefined, [], 1]);
  assert.deepEqual([await other.cancel("a"), await other.cancel("b"), (await other.getCounts()).canceled], [false, false, 1]);
});

test("a handler that returns before it learns of its cancellation commits nothing", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const queue = engine.queue("q");
  const errors: unknown[] = [];
  queue.work({ onError: (error) => errors.push(error) }, ({ id, data }, { stage }) => {
    if (data === "stages") stage({ success: [{ put: "key", value: "" }] });
    void queue.cancel(id);
    return "done";
  });
  for (const data of ["stages", "plain"]) await queue.add(data);
  await untilCount(cluster, queue, "canceled", 2);
  assert.deepEqual([await engine.get("key"), errors], [undefined, []]);
});

/** @guarantee jobs */
test("a canceled job whose worker dies does not run again, unless it is retried", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const queue = engine.queue("q");
  let runs = 0;
  await queue.add(null, { id: "a" });
  queue.work({ concurrency: 2, onError: () => {} }, () => (++runs === 1 ? new Promise(() => {}) : "done"));
  await until(cluster, () => runs === 1);
  await queue.cancel("a");
  await engine.leases.revoke((await workerLeases(engine))[0]!);
  await cluster.clock.advance(20_000);
  assert.deepEqual([runs, (await queue.get("a"))!.state], [1, "canceled"]);
  assert.equal(await queue.retryAll({ state: "canceled" }), 1);
  assert.equal(await queue.waitForResult("a"), "done");
});

/** @guarantee jobs */
test("progress is followed across a failover until the result, and is the next attempt's checkpoint", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const { name: leader } = await cluster.leader();
  const engine = cluster.engine(["n1", "n2"].find((name) => name !== leader)!);
  const queue = engine.queue("q", { keepCompleted: { maxCount: 0 } });
  const data = "x".repeat(200_000);
  await queue.add(data, { id: "a" });
  const seen: string[] = [];
  const watching = (async () => {
    for await (const job of (await cluster.connect()).queue("q").watchJob("a")) {
      assert.equal(job.data, data);
      seen.push(`${job.state} ${String(job.result ?? job.progress)}`);
    }
  })();
  await until(cluster, () => seen.length > 0);
  queue.work({ onError: () => {} }, async ({ progress, attempt }, { setProgress }) => {
    for (let step = Number(progress ?? 0) + 1; step <= 2 * attempt; step++) {
      await setProgress(step);
      await until(cluster, () => seen.includes(`active ${step}`));
    }
    if (attempt === 2) return "done";
    await cluster.crash(leader);
    throw new Error("failed");
  });
  await watching;
  assert.deepEqual(
    [seen[0], ...new Set(seen.filter((each) => /active \d/.test(each))), seen.at(-1)],
    ["waiting undefined", "active 1", "active 2", "active 3", "active 4", "completed done"],
  );
  await assert.rejects(queue.watchJob("a")[Symbol.asyncIterator]().next(), { code: "NOT_FOUND" });
});

test("careless progress reports are coalesced, the last one is stored, and a late one is harmless", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const queue = engine.queue("q");
  let report!: (progress: unknown) => Promise<void>;
  queue.work((_, { setProgress }) => {
    for (let i = 1; i <= 10_000; i++) void setProgress(i);
    assert.throws(() => setProgress("x".repeat(70_000)), { code: "INVALID_VALUE" });
    report = setProgress;
  });
  const { id } = await queue.add(null);
  await queue.waitForResult(id);
  await report(0);
  assert.equal((await queue.get(id))!.progress, 10_000);
  assert.ok(cluster.inspect("n1")!.commitIndex < 50);
});

test("snoozing uses no attempt, leaves no errors, and discards staged writes", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const queue = engine.queue<null, number>("q");
  let runs = 0;
  queue.work(({ attempt }, { snooze, stage }) => {
    stage({ success: [{ increment: "count" }] });
    return ++runs < 10 ? snooze(60_000) : attempt;
  });
  const { id } = await queue.add(null, { maxAttempts: 1 });
  assert.equal(await queue.waitForResult(id), 1);
  const job = (await queue.get(id))!;
  assert.deepEqual([job.errors, (await engine.get("count"))!.text()], [[], "1"]);
  assert.ok(job.startedAt!.getTime() - job.addedAt.getTime() >= 540_000 && job.durationMs! < 1_000);
});

test("jobs are listed newest first, promoted, and retried and removed in bulk", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue<number>("q", { defaults: { maxAttempts: 1 } });
  await queue.addBulk(numberedJobs(1_100));
  const { addedAt } = (await queue.list({ limit: 1 })).jobs[0]!;
  await cluster.clock.advance(1_000);
  await queue.add(-1, { priority: -1 });
  assert.deepEqual((await queue.getCounts()).oldestWaitingAt, addedAt);
  queue.work({ concurrency: 100, onError: () => {} }, () => Promise.reject(new Error("failed")));
  await untilCount(cluster, queue, "failed", 1_101);
  const page = await queue.list({ state: "failed", order: "newest", limit: 2 });
  const next = await queue.list({ state: "failed", order: "newest", limit: 1, cursor: page.cursor });
  assert.deepEqual(
    [...page.jobs, ...next.jobs].map(({ data }) => data),
    [1_099, 1_098, 1_097],
  );
  assert.equal(await queue.retryAll(), 1_101);
  await untilCount(cluster, queue, "failed", 1_101);
  assert.equal(await queue.removeAll({ state: "failed", where: async ({ data }) => Number(data) >= 100 }), 1_000);
  const { id } = await queue.add(0, { delayMs: 86_400_000 });
  assert.equal(await queue.remove(id, { state: "failed" }), false);
  assert.deepEqual([await queue.promote(id), await queue.promote(id)], [true, false]);
  await untilCount(cluster, queue, "failed", 102);
  const { intervals } = await queue.getActivity();
  assert.equal(
    intervals.reduce((sum, { failed }) => sum + failed, 0),
    2_203,
  );
  for (const options of [undefined, { state: "active" }])
    await assert.rejects(queue.removeAll(options as never), { code: "INVALID_ARGUMENT" });
});

test("a worker's concurrency changes at run time, and is listed", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue("q");
  const ids = (await queue.addBulk(numberedJobs(50))).map(({ id }) => id);
  const worker = queue.work((_, { signal }) => untilAborted(signal));
  const listed = async (): Promise<unknown> => {
    await cluster.clock.advance(500);
    return (await queue.listWorkers()).workers.map(({ active, concurrency }) => [active, concurrency]);
  };
  assert.deepEqual(await listed(), [[1, 1]]);
  worker.setConcurrency(40);
  assert.deepEqual(await listed(), [[40, 40]]);
  worker.setConcurrency(2);
  await Promise.all(ids.slice(0, 39).map((id) => queue.cancel(id)));
  assert.deepEqual(await listed(), [[2, 2]]);
});

test("progress neither outlives a timeout nor requeues a finished job, and a waiting watch can end", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue("q", { defaults: { maxAttempts: 1 } });
  await queue.add(null, { id: "late", attemptTimeoutMs: 100 });
  const watch = queue.watchJob("late")[Symbol.asyncIterator]();
  await watch.next();
  assert.deepEqual(
    (await Promise.all([watch.next(), watch.return!()])).map(({ done }) => done),
    [true, true],
  );
  let report!: (progress: unknown) => Promise<void>;
  const worker = queue.work({ onError: () => {} }, ({ id }, { setProgress }) => {
    report = setProgress;
    if (id === "late") return new Promise(() => {});
    void setProgress(100);
    void cluster.clock.sleep(0).then(() => worker.close({ graceMs: 0 }));
    return "done";
  });
  await untilCount(cluster, queue, "failed", 1);
  await assert.rejects(report(1), { code: "TIMEOUT" });
  assert.equal(await queue.waitForResult((await queue.add(null)).id, { timeoutMs: 10_000 }), "done");
});

test("a watched job shows the large payload that a debounced add has given it", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue("q");
  const debounce = { key: "k", delayMs: 60_000 };
  const { id } = await queue.add("old", { debounce });
  const watch = queue.watchJob(id)[Symbol.asyncIterator]();
  await watch.next();
  const data = "new".repeat(1_000);
  await queue.add(data, { debounce });
  assert.ok(((await watch.next()).value as JobInfo).data === data);
  await watch.return!();
});

test("a watched job that has run before shows the large payload that a debounced add has given it", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue("q");
  const debounce = { key: "k", delayMs: 100 };
  const { id } = await queue.add("old", { debounce });
  const worker = queue.work((_, { snooze }) => snooze(60_000));
  await until(cluster, async () => (await queue.get(id))?.startedAt !== undefined);
  await worker.close();
  const watch = queue.watchJob(id)[Symbol.asyncIterator]();
  await watch.next();
  const data = "new".repeat(1_000);
  assert.equal((await queue.add(data, { debounce })).id, id);
  assert.ok(((await watch.next()).value as JobInfo).data === data);
  await watch.return!();
});

test("retryAll() repeats the retries that did not fit into a log entry", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const [queue, other] = [engine.queue("q"), engine.queue("other")];
  await queue.cancel((await queue.add(null)).id);
  const { id } = await other.add("x".repeat(1_000), { id: "large" });
  let flood: Promise<PromiseSettledResult<boolean>[]> | undefined;
  const where = (): boolean => {
    flood = Promise.allSettled(Array.from({ length: 14_000 }, (_, at) => (at % 2 === 0 ? other.cancel(id) : other.retry(id))));
    return true;
  };
  assert.equal(await queue.retryAll({ state: "canceled", where }), 1);
  assert.ok(
    (await flood!).every(({ status }) => status === "fulfilled"),
    "single calls are repeated too",
  );
});
