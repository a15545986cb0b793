import assert from "node:assert/strict";
import { test } from "node:test";
import { z } from "zod";
import { openCluster, numberedJobs, untilAborted, untilCount, workerLeases } from "../test/queue-fixture.ts";

test("the activity has the backlog over time, even if nothing runs and nobody looks", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue<number>("q");
  await queue.addBulk([...numberedJobs(23), { data: 0, delayMs: 3_600_000 }]);
  const { oldestWaitingAt } = await queue.getCounts();
  await cluster.clock.advance(37_000);
  queue.work(() => {});
  await untilCount(cluster, queue, "completed", 23);
  await cluster.clock.advance(60_000);
  const { backlog } = await queue.getActivity();
  const drained = [0, 1, undefined];
  assert.deepEqual(
    backlog.map((sample) => [sample.waiting, sample.delayed, sample.oldestWaitingAt]),
    [[23, 1, oldestWaitingAt], drained, drained],
  );
  const seconds = backlog.map(({ sampledAt }) => (sampledAt.getTime() - oldestWaitingAt!.getTime()) / 1_000);
  assert.ok(seconds[0]! <= 10 && seconds[1]! >= 37 && seconds[1]! <= 48 && seconds[2]! >= 96, String(seconds));
});

test("each failed attempt names its worker, and an edited retry is validated and starts afresh", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const queue = engine.queue("q", { schema: z.string(), defaults: { maxAttempts: 1 } });
  queue.work({ onError: () => {} }, async ({ data, progress }, { signal, setProgress }) => {
    if (data !== "bad") return [data.length, progress ?? "none"];
    await setProgress(1);
    if (progress === undefined) return await untilAborted(signal);
    throw new Error("no");
  });
  await queue.add("bad", { id: "j" });
  for await (const { progress } of queue.watchJob("j")) if (progress === 1) break;
  const { owner } = (await queue.listWorkers()).workers[0]!;
  await engine.leases.revoke((await workerLeases(engine))[0]!);
  await untilCount(cluster, queue, "failed", 1);
  assert.deepEqual(
    (await queue.get("j"))!.errors.map(({ message, worker }) => [message, worker]),
    [
      ["its worker died or lost its lease", owner],
      ["no", owner],
    ],
  );
  await assert.rejects(queue.retry("j", { data: 1 as never }), { code: "INVALID_VALUE" });
  await assert.rejects(queue.retry("j", { data: "x".repeat(1 << 20) }), { code: "INVALID_ARGUMENT" });
  assert.equal(await queue.retry("j", { data: "x".repeat(2_000) }), true);
  assert.deepEqual(await queue.waitForResult("j"), [2_000, "none"]);
  assert.equal(await queue.retry("j", { data: "late" }), false);
});

test("a job that runs again after a stall is logged without the worker's stack", async (context) => {
  const stacks = new Map<string, unknown>();
  const cluster = await openCluster(context, { engine: { log: ({ message, fields }) => stacks.set(message, fields["stack"]) } });
  const engine = cluster.engine("n1");
  const queue = engine.queue("q");
  let runs = 0;
  queue.work((_, { signal }) => (++runs === 1 ? untilAborted(signal) : undefined));
  await queue.add(1);
  await untilCount(cluster, queue, "active", 1);
  await cluster.clock.advance(100);
  await engine.leases.revoke((await workerLeases(engine))[0]!);
  await untilCount(cluster, queue, "completed", 1);
  assert.deepEqual(
    [...stacks].filter(([message]) => message.includes("so it runs again")).map(([, stack]) => stack),
    [undefined],
  );
});
