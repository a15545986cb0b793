import assert from "node:assert/strict";
import { test } from "node:test";
import { openCluster, until, untilAborted, untilCount, workerLeases } from "../test/queue-fixture.ts";

const NO_BACKOFF = { delayMs: 0 };

/** @guarantee jobs */
test("groups take turns with each other and with the jobs that have none, and listings include their jobs", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue<string>("q");
  for (const [group, count] of [
    ["a", 4],
    [undefined, 3],
    ["b", 2],
  ] as const)
    await queue.addBulk(Array.from({ length: count }, (_, at) => ({ data: `${group ?? "-"}${at}`, group })));
  await queue.add("urgent", { group: "c", priority: -1 });
  assert.deepEqual([(await queue.getCounts()).waiting, (await queue.list({ state: "waiting" })).jobs.length], [10, 10]);
  const page = await queue.listGroups({ limit: 2 });
  const groups = [...page.groups, ...(await queue.listGroups({ cursor: page.cursor })).groups];
  assert.deepEqual(
    groups.map(({ name, waiting }) => name + waiting),
    ["a4", "b2", "c1"],
  );
  const order: string[] = [];
  queue.work({ concurrency: 3 }, ({ data }) => order.push(data));
  await untilCount(cluster, queue, "completed", 10);
  assert.equal(order.join(" "), "urgent -0 a0 b0 -1 a1 b1 -2 a2 a3");
  assert.deepEqual((await queue.listGroups()).groups, []);
});

/** @guarantee jobs */
test("neither a group with long jobs nor the jobs without a group get more slots than the others", async (context) => {
  const cluster = await openCluster(context);
  for (const [slow, fast] of [
    ["a", "b"],
    [undefined, "b"],
    ["a", undefined],
  ]) {
    const queue = cluster.engine("n1").queue<number>(`${slow}-${fast}`);
    const jobsOf = (data: number, group?: string) => Array.from({ length: 40 }, () => ({ data, group }));
    await queue.addBulk(jobsOf(1_000, slow));
    let short = 0;
    const worker = queue.work({ concurrency: 4 }, async ({ data }) => {
      await cluster.clock.sleep(data);
      if (data === 10) short++;
    });
    await untilCount(cluster, queue, "active", 4);
    await queue.addBulk(jobsOf(10, fast));
    await cluster.clock.advance(1_900);
    assert.deepEqual([short, worker.active], [40, 4]);
    await worker.close();
  }
});

/** @guarantee jobs */
test("one group's backlog leaves space for the others, and its share returns as its jobs end", async (context) => {
  const queue = (await openCluster(context)).engine("n1").queue("q", { maxBacklog: 32 });
  const fill = async (group?: string, delayMs = 0): Promise<number> => {
    const adds = await Promise.allSettled(Array.from({ length: 40 }, () => queue.add(null, { group, delayMs })));
    return adds.filter(({ status }) => status === "fulfilled").length;
  };
  assert.deepEqual([await fill("a", 3_600_000), await fill("b"), await fill("c")], [24, 4, 2]);
  await assert.rejects(queue.add(null, { group: "a" }), { code: "OVERLOADED", message: /this group its share/ });
  assert.equal(await fill(), 2);
  await queue.removeAll({ state: "delayed" });
  assert.equal(await fill("a"), 16);
});

/** @guarantee jobs */
test("a group's concurrency holds across the cluster, does not starve others, and changes at run time", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const queues = ["n1", "n2", "n3"].map((name) => cluster.engine(name).queue("q", { groupConcurrency: 2 }));
  const queue = queues[0]!;
  await queue.addBulk(["a", "b"].flatMap((group) => Array.from({ length: 20 }, () => ({ data: null, group }))));
  for (const each of queues) each.work({ concurrency: 10 }, (_, { signal }) => untilAborted(signal));
  const running = async (): Promise<number[]> => {
    await cluster.clock.advance(1_000);
    return (await queue.listGroups()).groups.map((group) => group.running);
  };
  assert.deepEqual(await running(), [2, 2]);
  await queue.configureGroup("b", { concurrency: 5 });
  assert.deepEqual(await running(), [2, 5]);
  await queue.configure({ groupConcurrency: 3 });
  assert.deepEqual(await running(), [3, 5]);
  assert.equal((await queue.getCounts()).active, 8);
});

/** @guarantee jobs */
test("at concurrency 1, a group is FIFO across retries, snoozes and crashes, and within a transaction", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const queue = engine.queue<string>("q", { groupConcurrency: 1 });
  const names = ["throws", "snoozes", "crashes", "fails", "last"];
  await engine.txn({ success: names.map((name, at) => queue.addOp(name, { group: "g", priority: -at, maxAttempts: 2 })) });
  const runs: string[] = [];
  queue.work({ concurrency: 5, onError: () => {} }, async ({ data }, { snooze, signal }) => {
    const isFirst = !runs.includes(data);
    runs.push(data);
    if (data === "fails" || (isFirst && data === "throws")) throw new Error(data);
    if (isFirst && data === "snoozes") return snooze(5_000);
    if (isFirst && data === "crashes") {
      await engine.leases.revoke((await workerLeases(engine))[0]!);
      await untilAborted(signal);
    }
    return null;
  });
  await untilCount(cluster, queue, "completed", 4);
  assert.deepEqual(
    runs,
    names.flatMap((name) => (name === "last" ? [name] : [name, name])),
  );
});

test("a delayed job joins its group when it is due, and a manual retry respects the group's concurrency", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster
    .engine("n1")
    .queue<string>("q", { groupConcurrency: 1, defaults: { maxAttempts: 1, backoff: NO_BACKOFF } });
  await queue.addBulk(
    [
      { data: "fails", id: "f" },
      { data: "delayed", delayMs: 60_000 },
      { data: "long", id: "l" },
    ].map((job) => ({ ...job, group: "g" })),
  );
  const runs: string[] = [];
  queue.work({ concurrency: 5, onError: () => {} }, async ({ data }, { signal }) => {
    runs.push(data);
    if (data === "fails") throw new Error(data);
    if (data === "long") await untilAborted(signal);
  });
  await until(cluster, () => runs.length === 2);
  await queue.retry("f");
  await cluster.clock.advance(1_000);
  assert.deepEqual(runs, ["fails", "long"]);
  await queue.cancel("l");
  await cluster.clock.advance(1_000);
  assert.deepEqual(runs, ["fails", "long", "fails"]);
  await until(cluster, () => runs.length === 4);
});

test("removing, canceling or replacing a job that holds back its group lets the next one start", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue<string>("q", { groupConcurrency: 1, defaults: { backoff: { delayMs: 3_600_000 } } });
  await queue.addBulk(["removed", "canceled"].map((id) => ({ data: id, id, group: "g" })));
  for (const data of ["replaced", "last"]) await queue.add(data, { group: "g", debounce: { key: "k", delayMs: 0 } });
  const runs: string[] = [];
  queue.work({ onError: () => {} }, ({ data }) => (runs.push(data) < 3 ? Promise.reject(new Error(data)) : null));
  await untilCount(cluster, queue, "delayed", 1);
  await queue.remove("removed");
  await untilCount(cluster, queue, "delayed", 1);
  await queue.cancel("canceled");
  await untilCount(cluster, queue, "completed", 1);
  assert.deepEqual(runs, ["removed", "canceled", "last"]);
});

/** @guarantee jobs */
test("a group's rate limit and pause outlast its jobs, and then it leaves nothing behind", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue("q", { groupRateLimit: { max: 2, windowMs: 10_000 } });
  const starts = new Map<string | undefined, number[]>([
    ["limited", []],
    ["paused", []],
  ]);
  const startedAt = cluster.clock.now().getTime();
  queue.work({ concurrency: 5 }, ({ group }) =>
    starts.get(group)!.push(Math.round((cluster.clock.now().getTime() - startedAt) / 1_000)),
  );
  await queue.pauseGroup("paused", { forMs: 3_000 });
  await queue.add(null, { group: "paused" });
  for (let i = 0; i < 5; i++) await queue.waitForResult((await queue.add(null, { group: "limited" })).id);
  assert.deepEqual([...starts.values()], [[0, 0, 10, 10, 20], [3]]);
  assert.deepEqual(
    (await queue.listGroups()).groups.map(({ name }) => name),
    ["limited"],
  );
  await cluster.clock.advance(11_000);
  assert.deepEqual((await queue.listGroups()).groups, []);
  await queue.pauseGroup("paused");
  await queue.pauseGroup("paused", { forMs: 0 });
  const { id } = await queue.add(null, { group: "paused" });
  await assert.rejects(queue.waitForResult(id, { timeoutMs: 60_000 }), { code: "TIMEOUT" });
  await queue.resumeGroup("paused");
  await queue.waitForResult(id);
});

test("raising the default rate limit reaches more waiting groups than one step of maintenance does", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue("q", { groupRateLimit: { max: 1, windowMs: 86_400_000 } });
  await queue.addBulk(Array.from({ length: 600 }, (_, at) => ({ data: null, group: `g${at % 300}` })));
  queue.work({ concurrency: 100 }, () => {});
  await untilCount(cluster, queue, "completed", 300);
  await queue.configure({ groupRateLimit: { max: 2, windowMs: 86_400_000 } });
  await untilCount(cluster, queue, "completed", 600);
});
