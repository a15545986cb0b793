import assert from "node:assert/strict";
import { test } from "node:test";
import type { FlowJob } from "../api.ts";
import { openCluster, until, untilCount } from "../test/queue-fixture.ts";

const IGNORE_ERRORS = { onError: () => {} };
const ONE_ATTEMPT = { defaults: { maxAttempts: 1 } };

/** @guarantee jobs */
test("a parent starts after its descendants in any queue, and reads results that their queues do not retain", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const sums = engine.queue<number, number>("sums");
  const leaves = engine.queue<number, number>("leaves", { keepCompleted: { maxCount: 0 } });
  const leaf = (data: number) => ({ data, queue: leaves, delayMs: 1_000 });
  const { id } = await sums.addFlow({ data: 1, children: [leaf(10), { data: 100, children: [leaf(1_000), leaf(10_000)] }] });
  const { state, hasChildren, dueAt } = (await sums.get(id))!;
  assert.deepEqual([state, hasChildren, dueAt], ["delayed", true, undefined]);
  assert.deepEqual((await leaves.get(`${id}.1.0`))?.parent, { queue: "sums", id: `${id}.1` });

  sums.work({ concurrency: 5 }, async (job) =>
    (await sums.listChildren(job.id)).reduce((sum, { result }) => sum + Number(result), job.data),
  );
  leaves.work(({ data }) => data);
  assert.equal(await sums.waitForResult(id), 11_111);
});

test("a failed child fails its ancestors without running them, and retrying them recovers the flow", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue<string>("q", ONE_ATTEMPT);
  const started: string[] = [];
  let isBroken = true;
  queue.work(IGNORE_ERRORS, ({ data }) => {
    started.push(data);
    assert.ok(!isBroken);
  });
  await queue.addFlow({ id: "root", data: "root", children: [{ data: "middle", children: [{ data: "leaf" }] }] });
  await untilCount(cluster, queue, "failed", 3);
  assert.deepEqual(started, ["leaf"]);
  assert.match((await queue.get("root"))!.errors.at(-1)!.message, /root\.0/);

  isBroken = false;
  await queue.pause();
  for (const id of ["root.0.0", "root.0", "root"]) await queue.retry(id);
  await queue.resume();
  await untilCount(cluster, queue, "completed", 3);
  assert.deepEqual(started, ["leaf", "leaf", "middle", "root"]);
});

test("a parent sees the failure of a child that it ignores, and fails if a child is canceled or removed", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue<string>("q", ONE_ATTEMPT);
  queue.work(IGNORE_ERRORS, ({ data }) => assert.equal(data, "parent", "declined"));
  await queue.addFlow({ id: "lenient", data: "parent", children: [{ data: "child", ifFailed: "ignore" }] });
  await queue.waitForResult("lenient");
  const [child] = await queue.listChildren("lenient");
  assert.deepEqual([child?.id, child?.state, child?.error?.message.split("\n")[0]], ["lenient.0", "ignored", "declined"]);

  for (const method of ["cancel", "remove"] as const) {
    await queue.addFlow({ id: method, data: "parent", children: [{ data: "child", delayMs: 3_600_000 }] });
    await queue[method](`${method}.0`);
    await until(cluster, async () => (await queue.get(method))?.state === "failed");
  }
});

/**
 * @guarantee jobs
 *
 * A queued job is never lost, has one owner at a time, and completes once.
 *
 * - A job has one owner at a time, whose fencing token is higher than that of every earlier owner. The owner's
 *   signal aborts before another worker can claim the job.
 * - The writes that a handler passes to `stage` commit with the job's completion, and are therefore applied
 *   exactly once.
 * - A dead worker's jobs are requeued once. After `maxStalls` such deaths, a job fails, and that is reported. A
 *   job that may be their cause runs alone. A blocked event loop does not cost a worker its jobs until
 *   `maxAppLagMs` has passed.
 * - Jobs are claimed by priority, and in commit order within a priority. Delays use the cluster's clock.
 *   `globalConcurrency` and `rateLimit` hold across the cluster.
 * - Groups take turns, and their limits hold across the cluster. At concurrency 1, a group's jobs run in the
 *   order in which they became due.
 * - The newest payload of a debounced key runs last, and never beside an earlier one.
 * - A job that has been canceled neither starts again nor commits its staged writes.
 * - A flow is added atomically, and a parent starts only after its children have ended.
 * - With BullMQ, an add or an outcome is durable when its promise resolves, a failover fails no call, and a
 *   worker that has lost its job cannot complete it. The jobs of a process that exits move within 1.5 s.
 *   Otherwise a job stays with its worker for as long as its lock lasts.
 * - The calls of one BullMQ object take effect in order. Failed jobs are deleted for space only after caches and
 *   completed jobs, and never in silence.
 * - An import from Redis stores each job once, also after a kill and from several processes.
 * - A committed row of an outbox becomes exactly one job, and a rolled-back row none, unless either side is
 *   restored. It does so only in its own deployment.
 * - Jobs create no revisions. Idle workers write nothing but keep-alives, and a new job causes at most one claim
 *   per member.
 * - No queue can exhaust the space of keys, locks or other queues. Workers can drain a queue even when the store
 *   is full. An invalid payload affects only its own job, and an unstorable result does not fail it.
 *
 * Exceptions:
 *
 * - With `thread: "inline"`, a blocked event loop also blocks the keep-alives.
 * - If another client revokes a worker's lease, that worker and the others are notified at about the same time.
 * - Finished jobs are removed before their retention ends if they exceed their minimum and a quarter of the
 *   space that is free.
 * - Handlers that all resume from one promise and then block the thread count as one long block toward
 *   `maxAppLagMs`.
 * - For workers that use HTTP or gRPC, a poison job does not run alone, and a new job can cause one claim per
 *   server thread. Up to 20 claims that expire before their first heartbeat do not count toward `maxStalls`,
 *   unless that is 0.
 * - A poison job waits at most 30 s for the worker's other jobs to end, and keeps new ones out for at most 30 s.
 *   These waits repeat for each poison job, and other jobs wait meanwhile. A write outage can stall healthy jobs
 *   twice, so a queue of long jobs may take minutes to recover.
 */
test("a flow is added whole or not at all, and only once if it has an ID", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const [queue, full] = [engine.queue("q"), engine.queue("full", { maxBacklog: 1 })];
  await full.add(0);
  await assert.rejects(queue.addFlow({ data: 0, children: [{ data: 1 }, { data: 2, queue: full }] }), { code: "OVERLOADED" });
  assert.deepEqual((await queue.list()).jobs, []);

  const flow = { id: "flow", data: 0, children: Array.from({ length: 500 }, (_, data) => ({ data })) };
  await queue.addFlow(flow);
  await queue.addFlow(flow);
  const { waiting, delayed } = await queue.getCounts();
  assert.deepEqual([waiting, delayed], [500, 1]);
  await assert.rejects(queue.addFlow({ data: 0, children: [{ id: "flow.0", data: 0 }] }), { code: "REJECTED" });
});

test("an invalid, endless or oversized flow is rejected with advice", async (context) => {
  const cluster = await openCluster(context, { nodes: 2 });
  const queue = cluster.engine("n1").queue("q");
  const endless = { data: 0, children: [] as FlowJob[] };
  endless.children.push(endless);
  const large = Array.from({ length: 16 }, () => ({ data: "x".repeat(500_000) }));
  for (const [flow, message] of [
    [endless, /id|10000 jobs/],
    [{ data: 0, children: large }, /maxRequestBytes/],
    [{ data: 0, children: {} }, /must be an array/],
    [{ data: 0, children: [{ data: 0, ifFailed: "wait" }] }, /ifFailed/],
    [{ data: 0, children: [{ data: 0, unique: { key: "k" } }] }, /unique/],
    [{ data: 0, children: [{ data: 0, queue: cluster.engine("n2").queue("q") }] }, /same client/],
  ] as const)
    await assert.rejects(queue.addFlow(flow as FlowJob), { code: "INVALID_ARGUMENT", message });
  assert.deepEqual((await queue.list()).jobs, []);
});

test("a flow requires permission on all of its queues", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  await engine.auth.addRole({
    name: "own",
    permissions: [{ access: "readwrite", target: { prefix: engine.queue("own").prefix } }],
  });
  await engine.auth.addUser({ name: "ann", roles: ["own"] });
  const ann = engine.as("ann");
  const [own, other] = [ann.queue("own"), ann.queue("other")];
  await own.addFlow({ data: 0, children: [{ data: 1 }] });
  await assert.rejects(own.addFlow({ data: 0, children: [{ data: 1, queue: other }] }), { code: "PERMISSION_DENIED" });
  await assert.rejects(other.addFlow({ data: 0, children: [{ data: 1, queue: own }] }), { code: "PERMISSION_DENIED" });
});
